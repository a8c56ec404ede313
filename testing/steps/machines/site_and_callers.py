"""A site on three machines, its callers, and what they are promised. `power.py` and `histories.py` bring it trouble."""

import collections
import concurrent.futures
import dataclasses
import itertools
import os
import time

import grpc
from lan import PATIENCE_SECONDS, STORE, notes, visit
from rig.checks import until
from rig.load import Load

FILE = """
[[ward]]
name = "web"
command = ["python3", "current/shop.py"]
serve = { protocol = "http" }
hosts = ["shop"]

[[ward]]
name = "cart"
command = ["python3", "current/shop.py"]
serve = { protocol = "http" }
hosts = ["cart"]
sticky = true

[[ward]]
name = "api"
command = ["python3", "current/shop.py", "grpc"]
serve = { port = true, proto = ["current/shop.proto"] }
safe = ["*/Read"]

[proxy]
listen = "0.0.0.0:8080"
services = ["web", "cart", "shop.Api"]
"""
WHOLE_FLEET = "3 nodes, 9 wards"
# Of HTTP and of gRPC.
PORTS = {"wardkeep": (8080, 8080), "HAProxy": (8090, 8091)}
SAFE = ("HTTP read", "gRPC read", "session")
KINDS = (*SAFE, "HTTP write", "gRPC write")
# Each entrance gets one request of each kind in this time.
PAUSE_SECONDS = 0.4
SESSIONS = 6


def haproxy_file(servers):
    text = "global\n nbthread 1\n maxconn 1000\ndefaults\n mode http\n balance leastconn\n option redispatch 1\n"
    text += " timeout connect 1s\n timeout client 60s\n timeout server 60s\n"
    text += " default-server check inter 1s fall 2 on-marked-down shutdown-sessions\n"
    for name, port, options in ("http", 8090, ""), ("grpc", 8091, " proto h2"):
        text += f"listen {name}\n bind :{port}{options}\n"
        text += "".join(f" server {it.name} {it.address}:{port + 1000}{options}\n" for it in servers)
    return text


@dataclasses.dataclass
class Result:
    front: str
    kind: str
    status: object
    seconds: float
    during: str


class Callers:
    """They call each entrance from when it has answered each kind of request, until its machine loses power."""

    def __init__(self, entrances):
        self.results = []
        self.moved_sessions = []
        self.during = ""
        # A token for each time that an entrance is open, with its gRPC channel.
        self.open = {}
        # When each machine has last lost its power.
        self.lost_at = collections.defaultdict(float)
        self.ids = itertools.count()
        self.load = Load()
        self.threads = concurrent.futures.ThreadPoolExecutor(600)
        self.entrances = entrances

    def ask(self, front, machine, channel, kind):
        if kind.startswith("HTTP"):
            return visit(machine, PORTS[front][0], body=str(next(self.ids)) if "write" in kind else None)[0]
        try:
            method = "/shop.Api/Write" if "write" in kind else "/shop.Api/Read"
            channel.unary_unary(method)(str(next(self.ids)).encode(), timeout=PATIENCE_SECONDS)
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()[:100]}"
        return 200

    def call(self, front, machine, channel, kind, ask=None):
        began, during = time.monotonic(), self.during
        status = ask() if ask else self.ask(front, machine, channel, kind)
        if self.open.get((front, machine)) is channel:
            self.results.append(Result(front, kind, status, time.monotonic() - began, during))

    def connect(self, machine):
        for front, (http_port, grpc_port) in PORTS.items():
            options = [("grpc.max_reconnect_backoff_ms", 500), ("grpc.use_local_subchannel_pool", 1)]
            channel = grpc.insecure_channel(f"{machine.address}:{grpc_port}", options)

            def answers(front=front, channel=channel, http_port=http_port):
                statuses = [self.ask(front, machine, channel, kind) for kind in SAFE[:2]]
                return statuses == [200, 200] and visit(machine, http_port, "cart")[0] == 200

            until(answers, f"the first answers of {front} on {machine.name}", 60)
            self.open[front, machine] = channel

    def disconnect(self, machine):
        for front in PORTS:
            del self.open[front, machine]
        self.lost_at[machine.name] = time.monotonic()

    def send(self):
        for (front, machine), channel in list(self.open.items()):
            for kind in KINDS:
                if kind != "session":
                    self.threads.submit(self.call, front, machine, channel, kind)

    def keep_session(self):
        """One visitor, whom a load balancer sends to each open entrance in turn."""
        cookie, home, came_at = None, "", 0.0

        def ask(machine):
            nonlocal cookie, home, came_at
            began = time.monotonic()
            status, by, new_cookie = visit(machine, host="cart", cookie=cookie)
            if status == 200 and by != home:
                if home and self.lost_at[home.split()[0]] < came_at:
                    self.moved_sessions.append(f"{self.during}: from {home} to {by}, at the entrance {machine.name}")
                home, came_at = by, began
            cookie = new_cookie or cookie
            return status

        for machine in itertools.cycle(self.entrances):
            if self.load.is_over.wait(PAUSE_SECONDS):
                return
            if channel := self.open.get(("wardkeep", machine)):
                self.call("wardkeep", machine, channel, "session", lambda machine=machine: ask(machine))

    def begin(self):
        for machine in self.entrances:
            self.connect(machine)
        self.load.repeat(self.send, PAUSE_SECONDS)
        for _ in range(SESSIONS):
            self.load.add(self.keep_session)

    def end(self):
        self.load.end()
        self.load.check_callers()
        self.threads.shutdown()


def set_up(fleet, db):
    first = fleet[0]
    store = f"--store {STORE} --store-secret-file secret" if db else ""
    if db:
        db.start_postgresql()
    secret = os.urandom(32).hex()
    for machine in fleet:
        machine.add_release(1)
        supervisor = f'[supervisor]\nstore = "{STORE}"\nstore_secret_file = "secret"\n' if db else ""
        (machine.project / "wardkeep.toml").write_text(FILE + supervisor)
        (machine.project / "secret").write_text(secret)
        (machine.project / "haproxy.cfg").write_text(haproxy_file(fleet))
        machine.start("plain-http", "HOST=0.0.0.0 PORT=9090 python3 current/shop.py")
        machine.start("plain-grpc", "HOST=0.0.0.0 PORT=9091 python3 current/shop.py grpc")
        machine.start("haproxy", "haproxy -db -f haproxy.cfg")
    first.run(f"wardkeep tls init --name {first.address} {store}")
    first.start("up", "wardkeep up")
    first.until_well("1 node, 3 wards")
    command = first.run("wardkeep tls token --up --ttl 1h").strip()
    for machine in fleet[1:]:
        machine.start("up", command)
    first.until_well(WHOLE_FLEET)
    time.sleep(2)


def report(callers, fleet):
    """Returns whether wardkeep has kept its promises."""
    print(f"{'':22}{'requests':>9}{'failed':>8}{'p99':>9}{'longest':>9}")
    for kind, front in itertools.product(KINDS, PORTS):
        results = [it for it in callers.results if (it.front, it.kind) == (front, kind)]
        if times := sorted(it.seconds for it in results):
            failed = sum(it.status != 200 for it in results)
            print(
                f"{kind:12}{front:10}{len(times):9}{failed:8}{times[len(times) * 99 // 100]:7.2f} s{times[-1]:7.2f} s"
            )

    failures = [it for it in callers.results if it.front == "wardkeep" and it.kind in SAFE and it.status != 200]
    writes = collections.Counter(words[2] for words in notes(fleet[0]) if words[1] == "write")
    broken = [f"{it.during}: {it.kind} failed after {it.seconds:.1f} s: {it.status}" for it in failures]
    broken += [f"write {write} ran {times} times" for write, times in writes.items() if times > 1]
    broken += [f"a session has moved: {move}" for move in callers.moved_sessions]
    print(*broken[:40], f"{len(broken)} promises broken", sep="\n")
    assert all(any(it.kind == kind for it in callers.results) for kind in KINDS) and writes
    return not broken
