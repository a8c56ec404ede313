"""A temporary directory in which `wardkeep` runs apart from everything else on the machine."""

import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from typing import Any, Self, TypeVar

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent

# Seconds after which an event is taken not to come. Only a failing check waits that long.
PATIENCE = 60

# No other variable reaches the processes. By the second one, .ci/run finds those that were left behind.
INHERITED = ("LD_LIBRARY_PATH", "WARDKEEP_CI_RUN")

# The paths of all directories are equally long, so that one can replace another in a stored file.
FOLDER_LENGTH = 60

T = TypeVar("T")


class Failure(Exception):
    """A step did not do what the following ones need."""


def releases() -> list[str]:
    """The commits of all releases, oldest first."""
    return (HERE / "releases.txt").read_text().split()


def wait_for(what: str, look: Callable[[], T | None]) -> T:
    """Polls until `look` returns something true."""
    deadline = time.monotonic() + PATIENCE
    while not (seen := look()):
        if time.monotonic() > deadline:
            raise Failure(f"waited {PATIENCE} s in vain for {what}")
        time.sleep(0.05)
    return seen


def last_line(text: str) -> str:
    return (text.strip().splitlines() or ["no output"])[-1]


class Lab:
    """Leaving the `with` block ends all processes and removes the directory.

    With a `date`, the clocks of all processes begin there, and their machine is called `test-host`.
    """

    def __init__(self, binary: Path, date: datetime | None = None) -> None:
        self.binary = binary
        self.cleanup = ExitStack()
        prefix = "wardkeep-".ljust(FOLDER_LENGTH - len(tempfile.gettempdir()), "_")
        self.dir = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix=prefix)))
        self.supervisor = self.address()
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}
        self.env = {name: os.environ[name] for name in INHERITED if name in os.environ} | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "USER": "tester",
            "WARDKEEP_SUPERVISOR": f"http://{self.supervisor}",
            "WARDKEEP_TLS_DIR": "no-tls",
            # A node remembers which wards were stopped. This path is the same on every machine, and another folder in each lab.
            "XDG_STATE_HOME": "/proc/self/cwd/state",
        }
        for name in ("worker.py", "worker.proto"):
            shutil.copy(HERE / name, self.dir)
        if date:
            library, offset = self.dir / "elsewhen.so", int(date.timestamp() - time.time())
            compiler = ["cc", "-shared", "-fPIC", f"-DOFFSET={offset}L"]
            subprocess.run([*compiler, "-o", library, HERE / "elsewhen.c"], check=True)
            self.env["LD_PRELOAD"] = str(library)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def address(self) -> str:
        """A loopback address for a server. The port stays bound, so the kernel gives it to nobody else."""
        reserved = self.cleanup.enter_context(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reserved.getsockname()[1]}"

    def write(self, name: str, text: str) -> None:
        (self.dir / name).write_text(text)

    def read(self, name: str) -> str:
        """The text of a file, or nothing if it does not exist yet."""
        return (self.dir / name).read_text() if (self.dir / name).exists() else ""

    def attempt(self, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs `wardkeep LINE`, which may fail."""
        command = [str(self.binary), *shlex.split(line)]
        return subprocess.run(
            command,
            input=stdin,
            cwd=self.dir,
            env=self.env,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            check=False,
        )

    def run(self, line: str, stdin: str = "") -> str:
        """Runs `wardkeep LINE`, which must succeed, and returns its output."""
        ended = self.attempt(line, stdin)
        if ended.returncode:
            raise Failure(f"`wardkeep {line}` exited with {ended.returncode}: {last_line(ended.stderr)}")
        return ended.stdout

    def json(self, line: str) -> Any:
        """The document that `wardkeep LINE -o json` prints, whatever its exit code."""
        ended = self.attempt(f"{line} -o json")
        if not ended.stdout:
            raise Failure(f"`wardkeep {line}` exited with {ended.returncode}: {last_line(ended.stderr)}")
        return json.loads(ended.stdout)

    def has(self, command: str) -> bool:
        """Whether the binary has a command. Early releases lack some."""
        return self.attempt(f"{command} --help").returncode == 0

    def wards(self) -> dict[str, Any]:
        return {f"{ward['node']}/{ward['ward']}": ward for ward in self.json("ward ls")["wards"]}

    def await_wards(self, states: dict[str, str]) -> None:
        def are_there() -> bool:
            return states.items() <= {name: ward["state"] for name, ward in self.wards().items()}.items()

        wait_for(", ".join(f"{name} to be {state}" for name, state in states.items()), are_there)

    def start(self, name: str, line: str, binary: Path | None = None) -> subprocess.Popen[bytes]:
        """Starts `wardkeep LINE` in the background. Its output goes to NAME.log."""
        command = [str(binary or self.binary), *shlex.split(line)]
        with (self.dir / f"{name}.log").open("a") as log:
            self.daemons[name] = subprocess.Popen(
                command, cwd=self.dir, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.cleanup.callback(end, self.daemons[name])
        return self.daemons[name]

    def serve(self, name: str, line: str, address: str | None = None, binary: Path | None = None) -> str:
        """Starts a daemon, waits until it listens, and returns its address."""
        listen = address or self.address()
        daemon = self.start(name, f"{line} --listen {listen}", binary)

        def listens() -> bool:
            if daemon.poll() is not None:
                raise Failure(f"{name} exited with {daemon.returncode}: {last_line(self.read(f'{name}.log'))}")
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", int(listen.split(":")[1]))) == 0

        wait_for(f"{name} to listen", listens)
        return listen

    def supervise(self, flags: str, http: str = "off", binary: Path | None = None) -> None:
        """Starts the supervisor, and waits until it answers."""
        self.serve("supervisor", f"serve supervisor --http-listen {http} {flags}", self.supervisor, binary)
        wait_for("the supervisor to answer", lambda: self.attempt("node ls").returncode == 0)

    def stop(self, name: str) -> None:
        """Stops a daemon with SIGTERM, as systemd does."""
        daemon = self.daemons[name]
        daemon.terminate()
        if daemon.wait(PATIENCE):
            raise Failure(f"{name} exited with {daemon.returncode}: {last_line(self.read(f'{name}.log'))}")

    def kill(self, name: str) -> None:
        self.daemons[name].kill()
        self.daemons[name].wait()


def end(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(15)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
