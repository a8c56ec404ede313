"""Follows docs/guides/machines.md word for word, and tries what it promises: guide.py WARDKEEP"""

import os
import re
import shlex
import sys
import time

from lan import check_says, machines, notes, serves_from, visit
from rig import ROOT
from rig.checks import step, until

GUIDE = (ROOT / "docs/guides/machines.md").read_text()
WHOLE_FLEET = "3 nodes, 4 wards"


def blocks(language):
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```", GUIDE)


def commands(block):
    return re.findall(r"(?m)^(\w)\$ (.*?)(?: +#.*)?$", block)


def ticks_on(machine, seconds):
    before = len(notes(machine))
    time.sleep(seconds)
    return {words[0] for words in notes(machine)[before:] if words[1] == "tick"}


def grow(a, b, c):
    step("from one machine to three")
    for machine in a, b, c:
        machine.add_release(1)
        (machine.project / "wardkeep.toml").write_text(blocks("toml")[0])
    a.start("up", "wardkeep up")
    serves_from(a, "a")

    typed = commands(blocks("text")[0])
    assert len(typed) <= 6
    token = ""
    for name, command in typed:
        machine = {"a": a, "b": b, "c": c}[name]
        if not command.startswith("wardkeep up"):
            printed = machine.run(command)
            token = "".join(re.findall(r"wardkeep up --join (\S+)", printed))
            continue
        if "up" in machine.units:
            machine.stop("up")
        machine.start("up", command.replace("TOKEN", token))
        until(lambda machine=machine: visit(machine)[0] == 200, machine.log, 60)

    for machine in a, b, c:
        machine.until_well(WHOLE_FLEET)
        serves_from(machine, "abc")
    assert ticks_on(a, 2) == {"a"}
    # From now on, one machine starts without the token, and one with the token that it has used.
    b.units["up"] = "wardkeep up"


def try_rights(a, b):
    step("a machine that has joined may look, and change nothing")
    check_says(b.run("wardkeep requests"), "GET /")
    check_says(b.run("wardkeep ward logs scheduler"), "tick")
    check_says(b.run("wardkeep ward stop scheduler -y", exits=7), "operator")
    plain = a.run("wardkeep tls token -o name").strip()
    b.run(f"wardkeep join {plain} --name plain --tls-dir /srv/plain")
    b.run("cd /; wardkeep status --tls-dir /srv/plain", exits=7)


def try_mistakes(a, other):
    step("a join asks about a second database, and needs the right token")
    other.add_release(1)
    (other.project / "wardkeep.toml").write_text(blocks("toml")[0].replace('nodes = ["main"]', ""))
    token = a.run("wardkeep tls token --up -o name").strip()
    check_says(other.run(f"wardkeep up --join {token}", exits=2), "its own scheduler")
    plain = a.run("wardkeep tls token -o name").strip()
    check_says(other.run(f"wardkeep up --join {plain} -y", exits=2), "tls token --up")
    check_says(other.run(f"wardkeep up --join {token} --node-name main -y", exits=2), "another --node-name")

    step("a name in `nodes` that no node has is a problem")
    file = a.project / "wardkeep.toml"
    file.write_text(blocks("toml")[0].replace('["main"]', '["mian"]'))
    a.run("wardkeep config apply -y")
    check_says(a.run("wardkeep status", exits=1), "is to run on mian")
    file.write_text(blocks("toml")[0])
    a.run("wardkeep config apply -y")
    a.until_well(WHOLE_FLEET)


def misplace_scheduler(a, c):
    step("a ward on a wrong machine is a problem, and so is one whose machine was stopped")
    file = blocks("toml")[0]
    (c.project / "wardkeep.toml").write_text(file.replace('["main"]', '["c"]'))
    a.run("wardkeep config apply -y")
    a.until_status_says("only on main, but runs on c")
    (a.project / "wardkeep.toml").write_text(file.replace('["main"]', '["c"]'))
    a.run("wardkeep config apply -y")
    a.until_well(WHOLE_FLEET)

    command = c.stop("up")
    a.until_status_says("scheduler runs nowhere")
    for machine in a, c:
        (machine.project / "wardkeep.toml").write_text(file)
    for change in "config apply -y", "upgrade -y":
        check_says(a.run(f"wardkeep {change}"), "left out: c, where `up` is stopped")
    c.start("up", command)
    a.until_well(WHOLE_FLEET)


def deploy(a, b, c):
    step("a deploy needs its files on all machines")
    a.add_release(2)
    check_says(a.run("wardkeep deploy web -y", exits=1), "are on main, but not on")
    serves_from(b, "abc", "1")

    # rsync starts its other half through this, in place of ssh.
    cases = " ".join(f'{it.name}) exec {shlex.join(it.entering())} "$@";;' for it in (b, c))
    remote_shell = a.disk / "bin/remote"
    remote_shell.write_text(f"#!/bin/sh\nhost=$1; shift; case $host in {cases} esac\n")
    remote_shell.chmod(0o755)
    *loop, last = blocks("sh")[0].splitlines()
    on_disk_of_a = f"mount --bind {a.disk} /srv; cd /srv/shop; export RSYNC_RSH=/srv/bin/remote\n" + "\n".join(loop)
    assert os.system(f"unshare --mount sh -ec {shlex.quote(on_disk_of_a)}") == 0
    a.start("visitors", "sh -c 'while :; do curl -s localhost:8080/?[1-20] > /dev/null; sleep 0.1; done'")
    a.run(last)
    a.stop("visitors")
    serves_from(b, "abc", "2")


def change_and_upgrade(a, b, c):
    step("a change to [proxy] and an upgrade reach all machines")
    for machine in a, b, c:
        with open(machine.project / "wardkeep.toml", "a") as file:
            file.write('access_log = "access.log"\n')
    a.run("wardkeep config apply -y")
    for machine in a, b, c:
        serves_from(machine, "abc")
        until((machine.project / "access.log").exists, f"the access log of {machine.name}", 10)
    assert re.findall(r"(?m)^(\w+): continues", a.run("wardkeep upgrade -y")) == ["b", "c", "main"]
    check_says(a.run("wardkeep node restart --all -y", exits=2), "wardkeep upgrade")


def lose_machines(a, b, c):
    step("a dead machine blocks no command for good")
    c.power_off()
    until(lambda: "c" in a.run("wardkeep node ls --state missing -o name").split(), "c to be missing")
    a.until_status_says("wardkeep node remove c")
    check_says(a.run("wardkeep deploy web -y", exits=None), "wardkeep deploy web --node b --node main")
    check_says(a.run("wardkeep upgrade -y"), "left out: c is missing")
    c.power_on()
    a.until_well(WHOLE_FLEET)

    step("machines serve after a reboot without the supervisor, and a stopped ward stays stopped")
    a.run("wardkeep ward stop c/web -y")
    time.sleep(2)
    for machine in a, b, c:
        machine.power_off()
    b.power_on()
    c.power_on()
    serves_from(c, "b", "2")
    time.sleep(5)
    serves_from(b, "b", "2")
    check_says(b.run("wardkeep status", exits=None), "start that machine")
    a.power_on()
    until(lambda: "c" in a.run("wardkeep node ls --state healthy -o name", exits=None).split(), a.log)
    a.run("wardkeep ward start c/web -y")
    a.until_well(WHOLE_FLEET)


def fail_over(a, b, c, db):
    step("with PostgreSQL, each machine that has the secret may lead")
    db.start_postgresql()
    a.stop("up")
    for _, command in commands(blocks("text")[1]):
        a.run(command)
    for machine in a, b, c:
        with open(machine.project / "wardkeep.toml", "a") as file:
            file.write(blocks("toml")[1])
    (b.project / "secret").write_bytes((a.project / "secret").read_bytes())
    a.start("up", "wardkeep up")
    a.until_well(WHOLE_FLEET)
    for machine in b, c:
        machine.start("up", machine.stop("up"))
    until(lambda: "standing by: https://10.0.0.2:7400" in a.run("wardkeep status", exits=None), b.log)
    c.until_well(WHOLE_FLEET)
    check_says(c.log(), "is no standby")

    a.power_off()
    until(lambda: c.run("wardkeep node ls --state healthy -o name", exits=None).split() == ["b", "c"], c.log)
    b.run("wardkeep ward restart c/web -y")
    token = b.run("wardkeep tls token --role viewer -o name").strip()
    db.run(f"wardkeep join {token} --address {b.address}:7400")
    a.power_on()
    a.until_well(WHOLE_FLEET)
    token = a.run("wardkeep tls token --role viewer -o name").strip()
    db.run(f"cd /; wardkeep join {token} --name again && wardkeep status")

    step("machines start and serve while the database is away")
    db.power_off()
    for machine in a, b, c:
        machine.power_off()
        machine.power_on()
    for machine in a, b, c:
        serves_from(machine, "abc")
    db.power_on()
    a.until_well(WHOLE_FLEET)


def remove(a, b, c):
    step("one command removes a machine")
    a.run("wardkeep node remove c -y")
    a.until_well("2 nodes, 3 wards")
    serves_from(b, "ab")
    assert "node/c" not in a.run("wardkeep tls ls")
    assert "c" not in {visit(it)[1].partition(" ")[0] for it in (a, b) for _ in range(20)}
    check_says(a.run("wardkeep node remove b -y"), "b has the store's secret")


def main():
    with machines(os.path.abspath(sys.argv[1]), "a", "b", "c", "db") as (a, b, c, db):
        grow(a, b, c)
        try_rights(a, b)
        try_mistakes(a, db)
        misplace_scheduler(a, c)
        deploy(a, b, c)
        change_and_upgrade(a, b, c)
        lose_machines(a, b, c)
        fail_over(a, b, c, db)
        remove(a, b, c)
        step("the guide holds")


main()
