"""A node and a proxy of the last release in a fleet of two `up`s: mixed.py WARDKEEP EARLIER_WARDKEEP"""

import itertools
import os
import sys

import grpc
from lan import PATIENCE_SECONDS, machines, notes, serves_from, visit
from rig.checks import step, until
from site_and_callers import FILE

# The old proxy has the certificate of a client, and calls this ward.
PRIVATE_WARD = """
[[ward]]
name = "orders"
command = ["python3", "current/shop.py"]
serve = { protocol = "http" }
hosts = ["orders"]
allow = ["client/*"]
"""
PROJECT = PRIVATE_WARD + FILE.replace("services = [", 'services = ["orders", ')
PROJECT = PROJECT.replace("sticky = true", 'sticky = true\nallow = ["client/*"]')
WHOLE_FLEET = "3 nodes, 12 wards"
# The machine of the old proxy has two more for the ward with sessions: an old one and a new one.
CART_PORTS = (8081, 8082)


def install(machine, wardkeep):
    machine.run(f"ln -sfn {wardkeep} /srv/bin/wardkeep")


def calls_reach(entrance, names):
    """Waits until gRPC calls at this entrance have reached exactly these machines. None may fail."""
    seen = set()
    with grpc.insecure_channel(f"{entrance.address}:8080") as channel:
        read = channel.unary_unary("/shop.Api/Read")

        def have_reached_all():
            seen.update(read(b"", timeout=PATIENCE_SECONDS)[2:].decode().split()[0] for _ in range(30))
            return seen == set(names)

        until(have_reached_all, lambda: f"at {entrance.name}: {seen}", 60)


def no_request_fails(*entrances):
    for entrance in entrances:
        for _ in range(20):
            status, why, _ = visit(entrance)
            log = "proxy" if "proxy" in entrance.units else "up"
            assert status == 200, f"at {entrance.name}: {status} {why}\n{entrance.log(log)[-10_000:]}"


def set_up(a, b, old_node, old_proxy, wardkeep):
    step("the old node and the old proxy join")
    for machine in a, b, old_node:
        machine.add_release(1)
        (machine.project / "wardkeep.toml").write_text(PROJECT)
    a.run(f"wardkeep tls init --name {a.address}")
    a.start("up", "wardkeep up")
    a.until_well("1 node, 4 wards")
    b.start("up", a.run("wardkeep tls token --up").strip())

    (old_node.project / "node.toml").write_text(PROJECT.partition("[proxy]")[0])
    old_node.run(f"wardkeep join {a.run('wardkeep tls token -o name').strip()} --name c")
    old_node.start("node", "wardkeep serve node --config node.toml")
    a.until_well(WHOLE_FLEET)

    old_proxy.run(f"wardkeep join {a.run('wardkeep tls token --role client -o name').strip()}")
    old_proxy.start("proxy", "wardkeep proxy --protocol http --service orders --listen 0.0.0.0:8080")
    for port, command in zip(CART_PORTS, ("wardkeep", wardkeep), strict=True):
        old_proxy.start(f"carts-{port}", f"{command} proxy --protocol http --service cart --listen 0.0.0.0:{port}")


def serve(a, b, old_proxy):
    step("each entrance reaches each node")
    serves_from(a, "abc")
    serves_from(old_proxy, "abc")
    serves_from(b, "abc")
    calls_reach(a, "abc")
    calls_reach(b, "abc")
    assert {visit(entrance, host="orders")[0] for entrance in (a, b) for _ in range(10)} == {403}

    step("a job of a machine that has joined has that machine's rights")
    b.run("wardkeep job add shop.Api/Write '{}' --wait")

    step("commands reach the old node")
    a.run("wardkeep ward stop c/orders -y")
    serves_from(old_proxy, "ab")
    a.run("wardkeep ward start c/orders -y")
    serves_from(old_proxy, "abc")


def begin_sessions(proxies):
    """Begins a session through each proxy with each machine. Returns the copy of each cookie."""
    sessions = {}

    def have_all_begun():
        for port in CART_PORTS:
            status, copy, cookie = visit(proxies, port, "cart")
            if status == 200:
                sessions[port, copy.split()[0]] = cookie, copy
        return sessions.keys() == set(itertools.product(CART_PORTS, "abc"))

    until(have_all_begun, lambda: f"only these sessions have begun: {sessions}", 60)
    return dict(sessions.values())


def sessions_stay(sessions, proxies):
    step("each session reaches its copy through the old proxy and the new one")
    for (cookie, copy), port in itertools.product(sessions.items(), CART_PORTS):
        for _ in range(5):
            reply = visit(proxies, port, "cart", cookie=cookie)
            assert reply[:2] == (200, copy), f"at port {port}, a session of {copy} got {reply}"


def send_fatal_requests(a, old_proxy):
    step("a request that kills reaches two copies, whichever release sends it or gets it")
    for entrance, ward in (a, "web"), (old_proxy, "orders"):
        killed = set()
        for name in "abcdefghijkl":
            path = f"/fatal-{entrance.name}-{name}"
            reply = visit(entrance, path=path)
            assert reply[0] in (502, 503), f"{path} got {reply}"
            a.until_status_says("ward unblock")
            a.run(f"wardkeep ward unblock {ward} --all -y")
            a.until_well(WHOLE_FLEET)
            victims = [machine for machine, *words in notes(a) if words == [path]]
            assert len(victims) == 2, f"{path} has killed copies on {victims}"
            killed.update(victims)
            serves_from(entrance, "abc")
            if "c" in killed and len(killed) > 1:
                break
        assert "c" in killed and len(killed) > 1, f"from {entrance.name}, only {killed} got such a request"


def lose_machines(a, b, old_node, old_proxy):
    for victim in a, b, old_node:
        step(f"{victim.name} loses its power")
        victim.power_off()
        no_request_fails(*(entrance for entrance in (old_proxy, a, b) if entrance.is_on))
        victim.power_on()
        a.until_well(WHOLE_FLEET)
        serves_from(old_proxy, "abc")


def upgrade(a, b, old_node, old_proxy, wardkeep):
    step("after an upgrade in place, each entrance reaches each node")
    install(old_node, wardkeep)
    a.run("wardkeep upgrade -y")
    for entrance in a, b, old_proxy:
        serves_from(entrance, "abc")
    a.until_well(WHOLE_FLEET)


def main():
    wardkeep, earlier = map(os.path.abspath, sys.argv[1:])
    with machines(wardkeep, "a", "b", "c", "db") as (a, b, old_node, old_proxy):
        install(old_node, earlier)
        install(old_proxy, earlier)
        set_up(a, b, old_node, old_proxy, wardkeep)
        serve(a, b, old_proxy)
        send_fatal_requests(a, old_proxy)
        lose_machines(a, b, old_node, old_proxy)
        sessions = begin_sessions(old_proxy)
        sessions_stay(sessions, old_proxy)
        upgrade(a, b, old_node, old_proxy, wardkeep)
        sessions_stay(sessions, old_proxy)
        step("the mixed fleet holds")


main()
