"""What the programs have noted, and which of them the kernel still lists."""

import dataclasses
import json
import threading
import time

from rig.processes import is_alive

NEVER = float("inf")
# The defaults of `backoff_max`, with time for a start, and of `backoff_reset`.
LONGEST_PAUSE_SECONDS = 32
ROW_SECONDS = 60
# The flaws that show in each role.
FLAWS_OF = {
    "web": {"web fails", "web crashes"},
    "worker": {"worker crashes"},
    "tasks": set(),
    "backup": set(),
    "migration": {"migration fails"},
    "setup": {"migration fails"},
}


@dataclasses.dataclass
class Process:
    pid: int
    project: str
    role: str
    release: int
    flaw: str
    secret: int
    started: float
    ready: float = NEVER
    signalled: float = NEVER
    crashed: float = NEVER
    ended: float = NEVER
    # When a step of the history first did something to it.
    harmed: float = NEVER

    def is_flawed(self):
        return self.flaw in FLAWS_OF[self.role]

    def is_healthy(self, since, until):
        return not self.is_flawed() and self.ready <= since and until < min(self.signalled, self.ended, self.harmed)


class Processes:
    def __init__(self, home):
        self.file = home / "notes"
        self.file.touch()
        self.bytes_read = 0
        self.by_pid = {}
        self.notes = []
        self.lock = threading.Lock()

    def update(self):
        with self.lock:
            # A process that is gone now has noted everything by the time that the file is read.
            gone = [process for process in self.by_pid.values() if process.ended == NEVER and not is_alive(process.pid)]
            for line in self.new_lines():
                self.add(json.loads(line))
            for process in gone:
                process.ended = time.monotonic()

    def new_lines(self):
        with self.file.open("rb") as file:
            file.seek(self.bytes_read)
            lines = [line for line in file if line.endswith(b"\n")]
        self.bytes_read += sum(map(len, lines))
        return lines

    def add(self, note):
        self.notes.append(note)
        if note["event"] == "start":
            fields = {name: note[name] for name in ("pid", "project", "role", "release", "flaw", "secret")}
            self.by_pid[note["pid"]] = Process(**fields, started=note["at"])
        field = {"ready": "ready", "stop": "signalled", "crash": "crashed"}.get(note["event"])
        process = self.by_pid.get(note["pid"])
        if field and process:
            setattr(process, field, min(getattr(process, field), note["at"]))

    def of(self, project, role=None):
        with self.lock:
            return [it for it in self.by_pid.values() if it.project == project and role in (None, it.role)]

    def pauses(self, role=None):
        """The times in which a restart may wait, because a process has failed soon after a crash of its program."""
        spans = []
        for process in self.of("shop", role):
            failed = min(process.crashed, process.harmed)
            others = self.of("shop", process.role)
            follows_crash = any(process.started - ROW_SECONDS < it.crashed < process.started for it in others)
            if follows_crash and failed <= process.ended < process.started + ROW_SECONDS:
                starts = [it.started for it in others if it.started > failed]
                spans.append((failed, min([process.ended + LONGEST_PAUSE_SECONDS, *starts])))
        return spans

    def alive(self, project, role=None):
        self.update()
        return [process for process in self.of(project, role) if process.ended == NEVER]

    def noted(self, event):
        return [note for note in self.notes if note["event"] == event]
