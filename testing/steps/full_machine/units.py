#!/usr/bin/env python3
"""Kills wardkeep under the units in deploy/systemd. Redis has to keep what it has not saved. It needs root.

    testing/steps/full_machine/units.py WARDKEEP EARLIER_WARDKEEP

systemd is PID 1 of new namespaces. It sees only our units, and what it writes is gone afterwards.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from rig import ROOT, processes
from rig.checks import until

BOOT = """
set -e
ip link set lo up
for folder in /run /srv /var/lib /var/log /var/tmp /dev/shm /sys/fs/cgroup; do mount -t tmpfs none $folder; done
for folder in etc usr/bin; do
    mkdir -p /run/upper/$folder /run/work/$folder
    mount -t overlay -o lowerdir=/$folder,upperdir=/run/upper/$folder,workdir=/run/work/$folder none /$folder
done
mount -t cgroup2 none /sys/fs/cgroup
cp -r units /run/units
cp old /usr/bin/wardkeep
cp new /usr/bin/wardkeep-new
mount -t tmpfs none /tmp
exec env -i container=test SYSTEMD_UNIT_PATH=/run/units SYSTEMD_GENERATOR_PATH=/run/none /lib/systemd/systemd \
    --unit=basic.target --default-standard-output=null --log-target=null --show-status=no
"""

WARDS = """
[[ward]]
name = "redis"
command = "redis-server --port 6390 --save '3600 1000'"

[[ward]]
name = "talker"
command = ["sh", "-c", "echo $$ >>starts; trap 'sleep 4; seq 200000 && echo $$ >>saved; exit' TERM; sleep 999 & wait"]
grace = "30s"

[[ward]]
name = "deaf"
command = ["sh", "-c", "trap '' TERM; echo $$ >deaf; setsid sleep 998 & exec sleep 999"]
grace = "2s"
"""


@contextlib.contextmanager
def machine():
    """Yields a function that runs a script there, and returns its output."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    cgroup = Path(next(mount[1] for mount in mounts if mount[2] == "cgroup2")) / f"wardkeep-units-{os.getpid()}"
    cgroup.mkdir()
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(ROOT / "deploy/systemd", f"{folder}/units")
        for target in ["basic", "sysinit", "shutdown", "network-online"]:
            Path(f"{folder}/units/{target}.target").write_text("[Unit]\nDefaultDependencies=no\n")
        for name, program in zip(["new", "old"], sys.argv[1:]):
            Path(folder, name).symlink_to(Path(program).resolve())

        apart = "unshare --pid --fork --kill-child --mount-proc --net --ipc --uts --cgroup"
        enter = f'echo $$ >{cgroup}/cgroup.procs && exec {apart} sh -c "$0"'
        outer = subprocess.Popen(["sh", "-c", enter, BOOT], cwd=folder)
        try:
            children = Path(f"/proc/{outer.pid}/task/{outer.pid}/children")
            pid = until(lambda: children.read_text().strip(), "PID 1")
            until(lambda: Path(f"/proc/{pid}/root/run/systemd/private").exists(), "systemd", seconds=30)

            def run(script):
                words = ["nsenter", "--all", "--target", pid, "sh", "-c", script]
                env = {"PATH": "/usr/bin:/bin", "HOME": "/srv"}
                return processes.run(words, exits=None, seconds=120, env=env).stdout.strip()

            yield run
        finally:
            outer.kill()
            outer.wait()
            until(lambda: "populated 0" in (cgroup / "cgroup.events").read_text(), "the end of systemd")
            for inner, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(inner)


def survives_kill(run, unit, folder, value):
    until(lambda: run(f"redis-cli -p 6390 set key {value}") == "OK", lambda: run(f"systemctl status {unit}"))
    until(
        lambda: run(f"cd {folder} && test -s deaf && tail -n 1 starts") != run(f"tail -n 1 {folder}/saved"), "a start"
    )
    talker, deaf = run(f"cd {folder}; tail -n 1 starts; cat deaf").split()
    run(f"kill -KILL $(systemctl show --property MainPID --value {unit})")

    until(lambda: run(f"tail -n 1 {folder}/starts") != talker, "the next start", pause=0.05)
    assert run(f"tail -n 1 {folder}/saved") == talker, "it was killed, or started again before it had saved"
    assert not run(f"readlink /proc/{deaf}/exe"), "a program has outlasted its grace"
    until(lambda: run("redis-cli -p 6390 ping") == "PONG", "Redis")
    assert run("redis-cli -p 6390 get key") == value


def leaves_nothing(run, unit):
    run(f"systemctl stop {unit}")
    until(
        lambda: not run("grep -ls wardkeep- /proc/[0-9]*/cgroup | xargs -r grep -l system.slice"), "an empty unit", 10
    )
    assert run(f"systemctl show --property Result --value {unit}") == "success"


with machine() as run:
    unit = "wardkeep-up@root"
    run(f"mkdir /srv/root; cat >/srv/root/wardkeep.toml <<'END'\n{WARDS}\nEND\nsystemctl start {unit}")
    until(lambda: run("redis-cli -p 6390 ping") == "PONG", lambda: run(f"systemctl status {unit}"), 30)
    before = run("cat /srv/root/starts")
    upgraded = run("mv /usr/bin/wardkeep-new /usr/bin/wardkeep; cd /srv/root; wardkeep upgrade -y >&2 && cat starts")
    assert upgraded == before != "", "the upgrade has failed"
    survives_kill(run, unit, "/srv/root", "upgraded")
    print("up, upgraded from the last release: all is saved, and nothing has run twice")
    survives_kill(run, unit, "/srv/root", "fresh")
    leaves_nothing(run, unit)
    print("up: the same, and nothing is left after a stop")

    unit = "wardkeep-node@one"
    run(f"mkdir -p /etc/wardkeep; cat >/etc/wardkeep/one.toml <<'END'\n{WARDS}\nEND\nsystemctl start {unit}")
    survives_kill(run, unit, "/var/lib/wardkeep-one", "node")
    leaves_nothing(run, unit)
    print("a node: the same")
