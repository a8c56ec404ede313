#!/usr/bin/env python3
"""Upgrades a running cluster from the last release, under load and in both orders. See README.md."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import build
import envelope
import fleet
from lab import Lab, releases
from load import CallsAndJobs
from postgres import Postgres
from rig.checks import Failure
from rig.fleet import wait_for

NODES = ("n1", "n2", "n3")

# On a busy machine, a node that is only late would count as unreachable, and its jobs as lost.
SUPERVISOR = 'pulse_interval = "3s"\nsilence_ceiling = "30s"'

PLAIN = """
[[ward]]
name = "plain"
command = ["sh", "-c", "echo $$ >>$0.starts; echo started; exec sleep 3600", "NODE"]

[[ward]]
name = "held"
command = ["sleep", "3600"]
"""


def expect(what: str, seen: object, wanted: object) -> None:
    if seen != wanted:
        raise Failure(f"{what}: {seen}, and not {wanted}")


class Cluster:
    """Daemons that run the file `wardkeep` of a lab, which an upgrade replaces as a package manager does."""

    def __init__(self, lab: Lab, old: Path, nodes: tuple[str, ...], wards: str) -> None:
        self.lab, self.nodes, self.wards = lab, nodes, wards
        self.installed = lab.dir / "wardkeep"
        self.install(old)
        lab.write("supervisor.toml", SUPERVISOR)

    def install(self, binary: Path) -> None:
        Path(shutil.copy(binary, self.lab.dir / "wardkeep.new")).replace(self.installed)

    def start_nodes(self) -> None:
        for node in self.nodes:
            self.lab.write(f"{node}.toml", self.wards.replace("NODE", node))
            self.lab.serve(node, f"serve node --name {node} --config {node}.toml", binary=self.installed)
        self.lab.await_wards({f"{node}/{ward}": "running" for node in self.nodes for ward in ("plain", "held")})
        self.lab.run("ward stop n1/held -y")

    def starts(self, node: str) -> list[str]:
        """The process IDs that the plain program of a node has had."""
        return self.lab.read(f"{node}.starts").split()

    def runs(self) -> dict[str, object]:
        """What changes if a ward or its node is restarted."""
        boots = {node["name"]: node["boot_id"] for node in self.lab.json("node ls")["nodes"]}
        return {
            name: (boots[ward["node"]], ward["state"], ward["incarnation"], ward["started_at"], ward["restarts"])
            for name, ward in self.lab.wards().items()
        }

    def expect_same(self, before: dict[str, object], during: str, except_on: str = "") -> None:
        for name, run in self.runs().items():
            if name.partition("/")[0] != except_on:
                expect(f"{name} after the upgrade of {during}", run, before[name])

    def expect_upgraded(self, daemon: str) -> None:
        if not os.path.samefile(f"/proc/{self.lab.daemons[daemon].pid}/exe", self.installed):
            raise Failure(f"{daemon} still runs the old binary")

    def upgrade_node(self, node: str) -> None:
        before = self.runs()
        self.lab.run(f"node restart {node} -y")
        self.expect_upgraded(node)
        self.lab.await_wards({f"{node}/plain": "running", "n1/held": "stopped"})
        self.expect_same(before, node, except_on=node)

    def upgrade_supervisor(self, load: CallsAndJobs) -> None:
        before = self.runs()
        self.lab.stop("supervisor")
        load.await_progress(jobs=False)
        self.lab.supervise("--config supervisor.toml --data-dir data", binary=self.installed)
        self.expect_upgraded("supervisor")
        self.lab.await_wards({f"{node}/worker": "running" for node in self.nodes})
        load.await_progress()
        self.expect_same(before, "the supervisor")

    def start_proxy(self, name: str) -> str:
        address = self.lab.serve(name, "proxy", binary=self.installed)
        health = f"health --address http://{address} --service test.Worker"
        wait_for(f"{name} to serve", lambda: self.lab.attempt(health).returncode == 0)
        return address


def under_load(release: str, old: Path, new: Path, supervisor_first: bool) -> str:
    with Lab(old) as lab:
        cluster = Cluster(lab, old, NODES, PLAIN + fleet.WORKER.replace('grace = "100ms"', ""))
        lab.binary = cluster.installed
        lab.supervise("--config supervisor.toml --data-dir data")
        cluster.start_nodes()
        lab.await_wards({f"{node}/worker": "running" for node in NODES})
        with CallsAndJobs(release, lab.supervisor, cluster.start_proxy("old proxy")) as load:
            load.await_progress()
            cluster.install(new)
            if supervisor_first:
                cluster.upgrade_supervisor(load)
            else:
                # Under the old supervisor, a job that meets the restart of its node can end with an unknown outcome.
                lab.run("job pause once")
                wait_for("the running jobs to end", lambda: not lab.json("job ls --queue once --state running")["jobs"])
            for node in NODES:
                cluster.upgrade_node(node)
                load.await_progress()
            lab.run("job resume once")
            if not supervisor_first:
                cluster.upgrade_supervisor(load)
            before = cluster.runs()
            load.move_to(cluster.start_proxy("new proxy"))
            lab.stop("old proxy")
            load.await_progress()
        load.verify(lab.dir / "written")
        cluster.expect_same(before, "the proxy")
        for node in NODES:
            expect(f"starts of {node}/plain, with the one that its node's restart causes", len(cluster.starts(node)), 2)
        expect("problems in the end", lab.json("status")["problems"], [])
        return f"{load.calls} calls, {len(load.jobs)} jobs"


def old_node(old: Path, new: Path) -> str:
    with Lab(new) as lab:
        cluster = Cluster(lab, old, ("n1",), PLAIN)
        lab.supervise("--config supervisor.toml --data-dir data")
        cluster.start_nodes()
        os.kill(int(wait_for("n1/plain to start", lambda: cluster.starts("n1"))[0]), signal.SIGKILL)
        wait_for("n1/plain to be restarted", lambda: len(cluster.starts("n1")) == 2)
        error = wait_for("the error of n1/plain", lambda: lab.wards()["n1/plain"]["last_error_id"])
        wait_for("the record of that error", lambda: lab.attempt(f"error show {error}").returncode == 0)
        wait_for("the output of n1/plain", lambda: "started" in lab.run("ward logs n1/plain"))
        lab.write("n1.toml", lab.read("n1.toml") + '[[ward]]\nname = "added"\ncommand = ["sleep", "3600"]\n')
        for line in ("config apply n1", "ward restart n1/plain", "node drain n1", "node undrain n1"):
            lab.run(f"{line} -y")
        lab.await_wards({"n1/plain": "running", "n1/added": "running", "n1/held": "stopped"})
        wait_for("n1/plain to be restarted on request", lambda: len(cluster.starts("n1")) == 3)
        cluster.install(new)
        cluster.upgrade_node("n1")
        return "healed, operated and upgraded by a restart"


def three_supervisors(old: Path, new: Path) -> str:
    """Replaces supervisors that share a store one by one, the leader last. Afterwards their tables can be published."""
    with Lab(new) as lab:
        database, addresses = Postgres(lab), {f"s{number}": lab.reserve_address() for number in range(3)}
        lab.env["WARDKEEP_SUPERVISOR"] = "http://" + ",".join(addresses.values())
        lab.write("supervisor.toml", f'lease = "10s"\n{SUPERVISOR}')
        line, jobs = f"serve supervisor --http-listen off --config supervisor.toml --store {database.url}", []

        def start(name: str, binary: Path) -> None:
            lab.write(f"{name}.log", "")
            lab.serve(name, line, addresses[name], binary)
            wait_for(f"{name} to lead or stand by", lambda: "this supervisor " in lab.read(f"{name}.log"))

        def add_job_at_each() -> None:
            for address in addresses.values():
                wait_for(f"{address} to answer", lambda: lab.attempt(f"node ls --supervisor {address}").returncode == 0)  # noqa: B023
                jobs.append(lab.run(f"job add a.B/C {{}} --supervisor {address}").strip())

        for name in addresses:
            start(name, old)
        cluster = Cluster(lab, old, ("n1",), PLAIN)
        cluster.start_nodes()
        before, epoch = cluster.runs(), lab.json("status")["supervisor"]["epoch"]
        # One that is not upgraded yet must be able to restart, too.
        for name, binary in (("s2", new), ("s1", old), ("s1", new), ("s0", new)):
            expect("the leader's epoch while it runs", lab.json("status")["supervisor"]["epoch"], epoch)
            lab.stop(name)
            start(name, binary)
            add_job_at_each()
        database.run("psql", "-Xq", "-d", database.url, "-c", "CREATE PUBLICATION everything FOR ALL TABLES")
        for name in addresses:
            lab.stop(name)
            start(name, new)
            add_job_at_each()
        lab.await_wards({"n1/plain": "running"})
        cluster.expect_same(before, "three supervisors")
        expect("the jobs", sorted(lab.run("job ls -o name").split()), sorted(jobs))
        return f"{len(jobs)} jobs"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the `wardkeep` to upgrade to")
    parser.add_argument("--old", type=Path, help="the `wardkeep` of the last release [default: build it]")
    args = parser.parse_args()
    last = releases()[-1]
    new, old = args.binary.resolve(), args.old.resolve() if args.old else build.binary_of(last)
    cases: dict[str, Callable[[], str]] = {
        f"from {last}, supervisor first": partial(under_load, last, old, new, supervisor_first=True),
        f"from {last}, nodes first": partial(under_load, last, old, new, supervisor_first=False),
        f"from {last}, three supervisors": partial(three_supervisors, old, new),
        f"HTTP from a proxy of {last}": partial(envelope.check, new, proxy=old, node=new),
        f"HTTP to a node of {last}": partial(envelope.check, new, proxy=new, node=old),
        f"a node of {last}": partial(old_node, old, new),
    }
    failed = 0
    for name, case in cases.items():
        try:
            print(f"ok     {name}: {case()}", flush=True)
        except (Failure, subprocess.SubprocessError) as failure:
            print(f"FAILED {name}: {failure}", flush=True)
            failed += 1
    print(f"{len(cases) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
