"""Starts `wardkeep up`, or the daemons of a fleet, in a sandbox. Runs commands against them."""

import json
import re
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from .checks import Failure, until
from .ports import is_listening
from .processes import Word
from .sandbox import Sandbox

# Seconds after which an event is taken not to come. Only a failing check waits that long.
PATIENCE = 60

T = TypeVar("T")


def wait_for(what: str, look: Callable[[], T | None]) -> T:
    """Waits for an event that takes a fleet only a moment."""
    return until(look, what, PATIENCE, pause=0.05)


def last_line(text: str) -> str:
    return (text.strip().splitlines() or ["no output"])[-1]


class Fleet(Sandbox):
    """A `line` is what you would type after `wardkeep`. Each daemon has a name, and its output goes to NAME.log."""

    def __init__(self, binary: Word, prefix: str = "wardkeep-") -> None:
        super().__init__(prefix)
        self.binary = Path(binary).absolute()
        self.supervisor = self.reserve_address()
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}

    # Commands.

    def attempt(self, line: str, stdin: str = "", exits: int | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command, which may fail unless `exits` is given."""
        return self.execute(self.binary, *shlex.split(line), exits=exits, stdin=stdin)

    def run(self, line: str, stdin: str = "") -> str:
        """Runs a command, which must succeed, and returns its standard output."""
        return self.attempt(line, stdin, exits=0).stdout

    def printed(self, line: str, exits: int | None = 0) -> str:
        """Runs a command, and returns its output and its errors."""
        ended = self.attempt(line, exits=exits)
        return ended.stdout + ended.stderr

    def json(self, line: str) -> Any:
        """The document that a command prints with `-o json`, whatever its exit code."""
        ended = self.attempt(f"{line} -o json")
        if not ended.stdout:
            raise Failure(f"`wardkeep {line}` exited with {ended.returncode}: {last_line(ended.stderr)}")
        return json.loads(ended.stdout)

    def wards(self) -> dict[str, Any]:
        return {f"{ward['node']}/{ward['ward']}": ward for ward in self.json("ward ls")["wards"]}

    def await_wards(self, states: dict[str, str]) -> None:
        def are_there() -> bool:
            return states.items() <= {name: ward["state"] for name, ward in self.wards().items()}.items()

        wait_for(", ".join(f"{name} to be {state}" for name, state in states.items()), are_there)

    def await_copies(self, ward: str, copies: int, seconds: float = 120, pause: float = 0.2) -> None:
        def shown() -> str:
            return self.printed(f"ward show {ward}", exits=None)

        def complaint() -> str:
            return f"{ward} does not have {copies} ready copies:\n{shown()}\n{self.read('up.log')[-4000:]}"

        until(lambda: f"{copies} of {copies} ready" in shown(), complaint, seconds, pause)

    # Daemons.

    def launch(self, name: str, line: str, binary: Path | None = None) -> subprocess.Popen[bytes]:
        """Starts a command in the background."""
        self.daemons[name] = self.spawn(binary or self.binary, *shlex.split(line), log=f"{name}.log")
        return self.daemons[name]

    def up(self, *arguments: str) -> subprocess.Popen[bytes]:
        """Starts `wardkeep up`. Commands find it by their folder."""
        return self.launch("up", shlex.join(["up", *arguments]))

    def entrance(self, seconds: float = PATIENCE) -> str:
        """Waits until `up` prints the address at which it takes calls, and returns that."""
        announcement = re.compile(r"call +(?:http://)?(\S+:\d+)")
        return until(lambda: announcement.search(self.read("up.log")), "the entrance", seconds, pause=0.02)[1]

    def serve(self, name: str, line: str, address: str | None = None, binary: Path | None = None) -> str:
        """Starts a daemon, waits until it listens, and returns its address."""
        listen = address or self.reserve_address()
        daemon = self.launch(name, f"{line} --listen {listen}", binary)

        def listens() -> bool:
            if daemon.poll() is not None:
                raise self.exit_of(name)
            return is_listening(listen)

        wait_for(f"{name} to listen", listens)
        return listen

    def supervise(self, flags: str = "", http: str = "off", binary: Path | None = None) -> None:
        """Starts the supervisor, and waits until it answers. Later commands and daemons use it."""
        self.env.setdefault("WARDKEEP_SUPERVISOR", f"http://{self.supervisor}")
        self.serve("supervisor", f"serve supervisor --http-listen {http} {flags}", self.supervisor, binary)
        wait_for("the supervisor to answer", lambda: self.attempt("node ls").returncode == 0)

    def stop(self, name: str) -> None:
        """Stops a daemon with SIGTERM, as systemd does. It has to exit with 0."""
        self.daemons[name].terminate()
        if self.daemons[name].wait(PATIENCE):
            raise self.exit_of(name)

    def kill(self, name: str) -> None:
        self.daemons[name].kill()
        self.daemons[name].wait()

    def exit_of(self, name: str) -> Failure:
        return Failure(f"{name} exited with {self.daemons[name].returncode}: {last_line(self.read(f'{name}.log'))}")
