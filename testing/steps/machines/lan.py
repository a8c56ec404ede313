"""Machines in namespaces. Each has its own address, name, processes and disk, and can lose its power. Needs root.

They share a bridge in a network namespace of this process, so nothing outside of it can be reached."""

import contextlib
import glob
import itertools
import os
import pathlib
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile

from rig.checks import until
from rig.processes import run
from rig.web import ask

NAMESPACES = ["unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--mount-proc", "--kill-child"]
SHOP = pathlib.Path(__file__).with_name("shop.py")
STORE = "postgres://wardkeep@10.0.0.4/fleet"
NUMBERS = {"a": 1, "b": 2, "c": 3, "db": 4, "callers": 99}
# Each machine that dies under a request may hold it for 10 s: 8 s of silence, and an attempt to connect.
PATIENCE_SECONDS = 30
cables = itertools.count()


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


def mac(number):
    return f"02:00:00:00:00:{number:02}"


def fixed_neighbours(device):
    """In a cloud, ARP is answered for a dead machine, too. So it is silent, and not unreachable."""
    return "; ".join(f"ip neigh replace 10.0.0.{n} lladdr {mac(n)} dev {device}" for n in NUMBERS.values())


class Machine:
    def __init__(self, name, home, wardkeep):
        self.name = name
        self.address = f"10.0.0.{NUMBERS[name]}"
        self.disk = home / name
        self.project = self.disk / "shop"
        self.project.mkdir(parents=True)
        (self.disk / "bin").mkdir()
        (self.disk / "bin/wardkeep").symlink_to(wardkeep)
        self.environment = {
            "PATH": f"/srv/bin:{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin",
            "HOME": "/srv",
            "TMPDIR": "/srv",
            "WARDKEEP_TLS_DIR": "/srv/tls",
            "NOTES": str(home / "notes"),
        }
        # What starts at each boot, by name.
        self.units = {}
        self.processes = {}
        self.is_on = False
        self.power_on()

    def power_on(self):
        boot = f"hostname {self.name}; mount --bind {self.disk} /srv; echo; while :; do sleep 3600 & wait; done"
        self.namespaces = subprocess.Popen(
            [*NAMESPACES, "sh", "-ec", boot], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
        self.namespaces.stdout.readline()
        self.init = int(subprocess.check_output(["pgrep", "-P", str(self.namespaces.pid)]))
        self.cable = f"cable{next(cables)}"
        far_end = f"peer name eth0 address {mac(NUMBERS[self.name])} netns {self.init}"
        shell(f"ip link add {self.cable} type veth {far_end}; ip link set {self.cable} master lan up")
        self.run(f"ip link set lo up; ip addr add {self.address}/24 dev eth0; ip link set eth0 up")
        self.run(fixed_neighbours("eth0"))
        self.is_on = True
        for name, command in self.units.items():
            self.start(name, command)

    def power_off(self):
        """The cable goes first, so that no connection is closed."""
        self.is_on = False
        shell(f"ip link set {self.cable} down")
        os.kill(self.init, signal.SIGKILL)
        self.namespaces.wait()

    def drop_packets(self, *rules):
        """Drops what arrives and matches a rule of nftables. Without rules, everything passes again."""
        lines = "".join(f"iif eth0 {rule} drop\n" for rule in rules)
        table = f"flush ruleset\ntable inet t {{\nchain c {{\ntype filter hook input priority 0;\n{lines}}}\n}}"
        self.run(f"echo {shlex.quote(table)} | nft -f -")

    def entering(self):
        return ["nsenter", "--target", str(self.init), "--net", "--mount", "--uts", "--pid"]

    def run(self, command, exits=0, seconds=300):
        """Returns all that it has printed. With `exits=None`, any exit code will do."""
        words = [*self.entering(), "bash", "-c", f"cd /srv/shop; {command}"]
        done = run(words, exits=None, seconds=seconds, env=self.environment, stderr=subprocess.STDOUT)
        assert exits in (None, done.returncode), f"{self.name}$ {command}\n{done.stdout}[exit {done.returncode}]"
        return done.stdout

    def start(self, name, command):
        self.units[name] = command
        script = f"cd /srv/shop; echo $$ > /srv/{name}.pid; exec env {command} >> /srv/{name}.log 2>&1"
        self.processes[name] = subprocess.Popen(
            [*self.entering(), "bash", "-c", script], env=self.environment, stdin=subprocess.DEVNULL
        )

    def stop(self, name):
        self.run(f"kill $(cat /srv/{name}.pid)")
        self.processes[name].wait(60)
        return self.units.pop(name)

    def log(self, name="up"):
        return (self.disk / f"{name}.log").read_text()

    def add_release(self, number):
        release = self.project / f"releases/{number}"
        release.mkdir(parents=True)
        shutil.copy(SHOP, release)
        shutil.copy(SHOP.with_suffix(".proto"), release)
        self.run(f"ln -sfn releases/{number} current")

    def until_well(self, size):
        """`size` is as in the first line of `status`, such as "3 nodes, 4 wards"."""

        def status():
            return self.run("wardkeep status", exits=None)

        def is_well():
            text = status()
            is_quiet = f"{size}: all well" in text or f"{size}: nothing is wrong" in text
            return is_quiet and " starting " not in text

        until(is_well, lambda: f"{self.name}: {status()}\n{self.log()}", 90, 1)

    def until_status_says(self, part):
        def status():
            return " ".join(self.run("wardkeep status", exits=None).split())

        until(lambda: part in status(), lambda: f"{part!r} is not in: {status()}", 30, 1)

    def start_postgresql(self):
        as_owner = f"setpriv --reuid postgres --regid postgres --clear-groups {max(glob.glob('/usr/lib/postgresql/*'))}"
        self.run(f"chmod 755 /srv; install -d -o postgres /srv/pg; {as_owner}/bin/initdb -N -U wardkeep /srv/pg")
        self.run("echo host all all samenet trust >> /srv/pg/pg_hba.conf")
        self.start("pg", f"{as_owner}/bin/postgres -D /srv/pg -h {self.address} -k /srv/pg -F")
        create = f"createdb -h {self.address} -U wardkeep fleet && echo created"
        until(lambda: self.run(create, exits=None) == "created\n", lambda: self.log("pg"), 60, 1)


def visit(machine, port=8080, host="shop", body=None, cookie=None, path="/"):
    """Returns the status or the name of the failure, who has answered or why nobody has, and a new cookie if there is one."""
    headers = {"Host": host} | ({"Cookie": cookie} if cookie else {})
    verb = "GET" if body is None else "POST"
    reply = ask(f"{machine.address}:{port}", verb, path, body, headers, seconds=PATIENCE_SECONDS)
    new_cookie = reply.headers.get("Set-Cookie", "").partition(";")[0]
    return reply.status, reply.headers.get("X-By", reply.body.decode()), new_cookie or None


def check_says(text, part):
    assert part in " ".join(text.split()), f"{part!r} is not in\n{text}"


def serves_from(entrance, names, release=None):
    """Waits until visitors of this entrance reach exactly these machines."""
    seen = []

    def are_served():
        seen[:] = [visit(entrance)[:2] for _ in range(30)]
        is_right = all(status == 200 and release in (None, by.split()[2]) for status, by in seen)
        return is_right and {by.split()[0] for _, by in seen} == set(names)

    until(are_served, lambda: f"at {entrance.name}: {set(seen)}", 60, 1)


@contextlib.contextmanager
def machines(wardkeep, *names):
    """Starts this script again in namespaces of its own, unless it has them. All machines end with it."""
    if os.getpid() != 1:
        os.execvp("unshare", [*NAMESPACES, sys.executable, *sys.argv])
    shell(f"ip link set lo up; ip link add lan address {mac(99)} up type bridge; ip addr add 10.0.0.99/24 dev lan")
    shell(fixed_neighbours("lan"))
    with tempfile.TemporaryDirectory(prefix="machines-") as home:
        pathlib.Path(home, "notes").touch()
        started = [Machine(name, pathlib.Path(home), wardkeep) for name in names]
        try:
            yield started
        except BaseException:
            for machine in started:
                if (machine.disk / "up.log").exists():
                    lines = [line for line in machine.log().splitlines() if not line.endswith("| tick")]
                    print(f"--- the output of up on {machine.name}", *lines[-30:], sep="\n")
            raise
        finally:
            for machine in started:
                if machine.is_on:
                    machine.power_off()


def notes(machine):
    """What the programs of all machines have noted: the machine, and the words."""
    return [line.split() for line in pathlib.Path(machine.environment["NOTES"]).read_text().splitlines()]
