#!/usr/bin/env python3
"""Uses a plain etcd cluster with etcdctl through `wardkeep proxy --member`, while members are killed and frozen.

    testing/steps/etcd/failover.py PATH-OF-WARDKEEP

Each of three members is killed once and frozen once. Then puts and gets have to work again within 30 s, each watch has to
get every later event, and each lease has to live on.
"""

import pathlib
import signal
import subprocess
import sys
import time
from collections.abc import Callable

from rig.checks import until
from rig.fleet import Fleet
from rig.processes import stop

PATIENCE = 30
CLIENTS = 3
# etcdctl renews a lease after a third of this time, and the proxy ends a frozen stream after about 10 s.
LEASE_SECONDS = 30


def seconds_until(holds: Callable[[], bool], what: str) -> float:
    begun = time.monotonic()
    until(holds, what, PATIENCE, 0.1)
    return time.monotonic() - begun


class Cluster(Fleet):
    command_seconds = PATIENCE

    def begin(self) -> None:
        self.env["ETCDCTL_API"] = "3"
        self.proxy = self.reserve_address()
        self.clients = [self.reserve_address() for _ in range(3)]
        self.peers = [self.reserve_address() for _ in range(3)]
        self.members = [self.start(number) for number in range(3)]
        members = " ".join(f"--member={address}" for address in self.clients)
        self.launch("proxy", f"proxy --listen {self.proxy} {members}")

    def end(self, process: subprocess.Popen[bytes]) -> None:
        """A frozen member would not take another signal."""
        stop(process, signal.SIGKILL)

    def start(self, number: int) -> subprocess.Popen[bytes]:
        client, peer = f"http://{self.clients[number]}", f"http://{self.peers[number]}"
        everyone = ",".join(f"m{index}=http://{address}" for index, address in enumerate(self.peers))
        command = ["etcd", f"--name=m{number}", f"--data-dir={self.dir}/m{number}", f"--initial-cluster={everyone}"]
        command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        return self.spawn(*command, log=f"m{number}.log")

    def etcdctl(self, *args: str, address: str | None = None) -> list[str]:
        return ["etcdctl", f"--endpoints={address or self.proxy}", "--command-timeout=2s", *args]

    def ask(self, *args: str, address: str | None = None) -> str:
        return self.execute(*self.etcdctl(*args, address=address), exits=None).stdout.strip()

    def works(self, value: str) -> bool:
        """Often enough in a row to reach every member that gets calls."""
        pairs = ((self.ask("put", "key", value), self.ask("get", "key", "--print-value-only")) for _ in range(4))
        return all(pair == ("OK", value) for pair in pairs)

    def is_whole(self) -> bool:
        return all(self.ask("put", "direct", "x", address=address) == "OK" for address in self.clients)


def check(cluster: Cluster, fault: str, leases: list[str]) -> None:
    calls = seconds_until(lambda: cluster.works(fault), f"{fault}: put and get")
    logs = [cluster.dir / f"watch{number}.log" for number in range(CLIENTS)]
    watches = seconds_until(lambda: all(fault in log.read_text() for log in logs), f"{fault}: watches")
    alive = cluster.ask("lease", "list").split()
    if not all(lease in alive for lease in leases):
        sys.exit(f"FAILED: {fault}: a lease has ended")
    print(f"{fault}: calls work after {calls:.1f} s, all watches after {calls + watches:.1f} s", flush=True)


def show_logs(folder: pathlib.Path) -> None:
    for log in sorted(folder.glob("*.log")):
        print(f"--- {log.name}", *log.read_text().splitlines()[-15:], sep="\n")


def main() -> None:
    with Cluster(sys.argv[1]) as cluster:
        cluster.push(lambda failure, *_: show_logs(cluster.dir) if failure else None)
        cluster.begin()
        until(lambda: cluster.is_whole() and cluster.works("start"), "the start", PATIENCE, 0.1)
        leases = [cluster.ask("lease", "grant", str(LEASE_SECONDS)).split()[1] for _ in range(CLIENTS)]
        for number, lease in enumerate(leases):
            cluster.spawn(*cluster.etcdctl("watch", "key", "--rev=1"), log=f"watch{number}.log")
            cluster.spawn(*cluster.etcdctl("lease", "keep-alive", lease), log=f"lease{number}.log")
        check(cluster, "no fault", leases)
        for number in range(3):
            cluster.members[number].send_signal(signal.SIGSTOP)
            frozen_at = time.monotonic()
            check(cluster, f"member {number} frozen", leases)
            # A lease that is no longer renewed has ended by then.
            time.sleep(max(0.0, frozen_at + LEASE_SECONDS + 5 - time.monotonic()))
            check(cluster, f"member {number} still frozen", leases)
            cluster.members[number].send_signal(signal.SIGCONT)
            until(cluster.is_whole, "the member's return", PATIENCE, 0.1)
        for number in range(3):
            cluster.members[number].kill()
            check(cluster, f"member {number} killed", leases)
            cluster.members[number] = cluster.start(number)
            until(cluster.is_whole, "the member's return", PATIENCE, 0.1)


if __name__ == "__main__":
    main()
