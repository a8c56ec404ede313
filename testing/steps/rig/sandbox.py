"""A temporary folder in which programs run apart from the user's settings, and from other checks."""

import os
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from . import processes
from .checks import until
from .ports import reserved_port
from .processes import Word

# Each process inherits this variable, which is how a sandbox finds those that it has started indirectly.
MARK = "TEST_SANDBOX"


def new_user_variables() -> dict[str, str]:
    """The environment without settings of wardkeep. By WARDKEEP_CI_RUN, .ci/run finds processes that were left behind."""
    return {
        name: value
        for name, value in os.environ.items()
        if name == "WARDKEEP_CI_RUN" or not name.startswith(("WARDKEEP_", "OTEL_"))
    }


def link_current(folder: Path, release: Word) -> None:
    """Points the link `current` in a folder to a release, in one step."""
    (folder / "next").symlink_to(release)
    (folder / "next").replace(folder / "current")


class Sandbox(ExitStack):
    """Leaving the `with` block ends what `spawn` has started, frees the ports, and removes the folder."""

    # How long a command may take.
    command_seconds: float | None = None

    def __init__(self, prefix: str = "wardkeep-") -> None:
        super().__init__()
        self.dir = Path(self.enter_context(tempfile.TemporaryDirectory(prefix=prefix)))
        self.env = new_user_variables() | {
            "WARDKEEP_TLS_DIR": str(self.dir / "tls"),
            "XDG_STATE_HOME": str(self.dir / "state"),
            MARK: str(self.dir),
        }

    def reserve_port(self) -> int:
        return self.enter_context(reserved_port())

    def reserve_address(self) -> str:
        return f"127.0.0.1:{self.reserve_port()}"

    def write(self, name: str, text: str) -> None:
        (self.dir / name).write_text(text)

    def read(self, name: str) -> str:
        """The text of a file, or nothing if it does not exist yet."""
        try:
            return (self.dir / name).read_text()
        except FileNotFoundError:
            return ""

    def execute(
        self, *command: Word, exits: int | None = 0, stdin: str | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command to its end. It does not count among the sandbox's processes meanwhile."""
        env = {name: value for name, value in self.env.items() if name != MARK}
        return processes.run(command, exits=exits, seconds=self.command_seconds, stdin=stdin, cwd=self.dir, env=env)

    def spawn(self, *command: Word, log: str = "log", **variables: str) -> subprocess.Popen[bytes]:
        process = processes.spawn(command, self.dir / log, cwd=self.dir, env=self.env | variables)
        self.callback(self.end, process)
        return process

    def end(self, process: subprocess.Popen[bytes]) -> None:
        """Ends a process when the sandbox closes. Override it for another signal, or a time limit."""
        processes.stop(process)

    def processes(self) -> dict[int, str]:
        """The command line of each process that was started here, directly or not, by PID."""
        ours = [pid for pid in processes.all_pids() if processes.variables_of(pid).get(MARK) == str(self.dir)]
        return {pid: processes.proc_file(pid, "cmdline").replace("\0", " ") for pid in ours}

    def pids(self, part: str = "") -> list[int]:
        """Those of `processes` that have `part` in their command line."""
        return sorted(pid for pid, line in self.processes().items() if part in line)

    def await_no_processes(self, seconds: float) -> None:
        until(lambda: not self.processes(), lambda: f"still running: {self.processes()}", seconds)
