"""A small machine: one new cgroup with limits on memory and CPU, in version 1 or 2. It needs root."""

import contextlib
import itertools
import os
import re
from functools import partial
from pathlib import Path

from .checks import until
from .processes import kill_all

ROOT = Path("/sys/fs/cgroup")
IS_VERSION_2 = (ROOT / "cgroup.controllers").exists()
PERIOD_MICROSECONDS = 20_000
numbers = itertools.count()


class Cgroup:
    def __init__(self, processors: float | None = None) -> None:
        name = f"wardkeep-test-{os.getpid()}-{next(numbers)}"
        if IS_VERSION_2:
            self.memory = self.cpu = ROOT / name
        else:
            own = dict(re.findall(r"\b(memory|cpu)\b[^:]*:(.*)", Path("/proc/self/cgroup").read_text()))
            self.memory, self.cpu = (Path(f"{ROOT}/{kind}{own[kind]}") / name for kind in ("memory", "cpu"))
        self.folders = {self.memory, self.cpu}
        for folder in self.folders:
            folder.mkdir()

        with contextlib.suppress(OSError):
            (self.memory / ("memory.swap.max" if IS_VERSION_2 else "memory.swappiness")).write_text("0")
        if processors:
            self.limit_cpu(processors)

    def command(self, *words: object) -> list[str]:
        """The same command, in this cgroup."""
        enter = "".join(f"echo $$ >{folder}/cgroup.procs && " for folder in self.folders)
        return ["/bin/sh", "-c", enter + 'exec "$@"', "sh", *map(str, words)]

    def limit_cpu(self, processors: float) -> None:
        quota = int(processors * PERIOD_MICROSECONDS)
        if IS_VERSION_2:
            (self.cpu / "cpu.max").write_text(f"{quota} {PERIOD_MICROSECONDS}")
        else:
            (self.cpu / "cpu.cfs_period_us").write_text(str(PERIOD_MICROSECONDS))
            (self.cpu / "cpu.cfs_quota_us").write_text(str(quota))

    def limit_memory(self, limit: int) -> None:
        (self.memory / ("memory.max" if IS_VERSION_2 else "memory.limit_in_bytes")).write_text(str(limit))

    def field(self, file: str, key: str) -> int:
        return int(dict(line.split() for line in (self.memory / file).read_text().splitlines())[key])

    def used(self) -> int:
        """The bytes that the kernel cannot drop."""
        return self.field("memory.stat", "anon" if IS_VERSION_2 else "total_rss")

    def kills(self) -> int:
        return self.field("memory.events" if IS_VERSION_2 else "memory.oom_control", "oom_kill")

    def pids(self) -> list[int]:
        return [int(pid) for pid in (self.memory / "cgroup.procs").read_text().split()]

    def kill_all(self) -> bool:
        """Returns whether none was left."""
        pids = self.pids()
        kill_all(pids)
        return not pids

    def remove(self) -> None:
        until(self.kill_all, "the processes of a cgroup to end")
        for folder in self.folders:
            until(partial(is_removed, folder), f"{folder} to be empty")


def is_removed(folder: Path) -> bool:
    with contextlib.suppress(OSError):
        folder.rmdir()
    return not folder.exists()
