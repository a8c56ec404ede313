#!/usr/bin/env python3
"""Follows docs/tutorials/first-service.md as a reader would, in a temporary folder outside the checkout.

Files, commands and the expected output all come from the page. The crates come from a clone of the checkout, so
commit your changes first. Set CARGO_TARGET_DIR to reuse builds. Exits with 1 if a step fails.
"""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from page import FILE_NAME, Block, blocks, comparable
from rig import ROOT
from rig.checks import Failure, until
from rig.processes import spawn, stop
from rig.sandbox import new_user_variables

PAGE = ROOT / "docs/tutorials/first-service.md"

BUILD_TIMEOUT_S = 3600
# Nodes connect to a new supervisor after a pause, so the page's output may take a moment to become true.
SETTLE_TIMEOUT_S = 60
STOP_TIMEOUT_S = 30
TCP_LISTEN = "0A"

# Commands that run until Ctrl-C, in a terminal of their own.
DAEMON = re.compile(r"cargo run( -- .*)?|wardkeep serve .*")
ADDRESS = re.compile(r"127\.0\.0\.1:([1-9]\d*)")
# The last step is prose, not a command.
STOP_A_NODE = "Stop one of the nodes with Ctrl-C, and run it again: the other node answers."

# What differs from run to run, and what it is replaced by on both sides of a comparison.
VARYING = [
    (r"\b\d+(\.\d+)? ?(µs|ms|s|m)\b", "TIME"),
    (r" on \S+, up ", " on HOST, up "),
    (r"epoch \d+", "epoch N"),
    (r" [\d.]+ 0% ", " RATE 0% "),
    (r"\S+: (Won|Cancelled) after", r"NODE: \1 after"),
    (r"(TIME )+", "TIME "),
]


@dataclass(frozen=True)
class Running:
    """A command that has been started."""

    command: str
    process: subprocess.Popen[bytes]
    log: Path

    def stop(self) -> int:
        """Presses Ctrl-C if it still runs, and returns the exit code."""
        stop(self.process, signal.SIGINT, STOP_TIMEOUT_S, group=True)
        return self.process.returncode


def matches(output: str, shown: str) -> bool:
    """A last line `...` on the page stands for the rest. The order does not count, because either node can win."""
    printed, wanted = comparable(output, VARYING), comparable(shown, VARYING)
    if wanted[-1] == "...":
        wanted.pop()
        del printed[len(wanted) :]
    return sorted(printed) == sorted(wanted)


def listening(ports: set[int]) -> set[int]:
    """Those of the ports on which something listens. It asks the kernel, so that it disturbs no server."""
    tables = [Path("/proc/net", name) for name in ("tcp", "tcp6")]
    rows = [row.split() for table in tables if table.exists() for row in table.read_text().splitlines()[1:]]
    return ports & {int(row[1].rsplit(":", 1)[1], 16) for row in rows if row[3] == TCP_LISTEN}


class Reader:
    """Types what the page says."""

    def __init__(self, folder: Path, ports: set[int], wardkeep: Path | None, cleanup: ExitStack) -> None:
        self.folder = folder
        self.cwd = folder
        self.ports = ports
        self.wardkeep = wardkeep
        self.cleanup = cleanup
        self.daemons: list[Running] = []
        self.bin = folder / "installed/bin"
        # A new user has no settings and no certificate.
        self.env = new_user_variables() | {
            "CARGO_INSTALL_ROOT": str(self.bin.parent),
            "PATH": f"{self.bin}{os.pathsep}{os.environ['PATH']}",
            "WARDKEEP_TLS_DIR": str(folder / "tls"),
        }
        if target := os.environ.get("CARGO_TARGET_DIR"):
            self.env["CARGO_TARGET_DIR"] = str(Path(target).resolve())

    def follow(self, block: Block) -> None:
        if block.language == "sh":
            for command in block.code.splitlines():
                self.type(command)
        elif block.language == "text" and block.code.startswith("$ "):
            command, shown = block.code.removeprefix("$ ").split("\n", 1)
            self.expect(command, shown, lambda output: matches(output, shown))
            if STOP_A_NODE in block.after:
                self.stop_first_node()
                answer = shown.splitlines()[-1]
                self.expect(command, answer, lambda output: answer in output.splitlines())
        elif name := FILE_NAME.match(block.before):
            print(f"write {name[1]}", flush=True)
            file = self.cwd / name[1]
            file.parent.mkdir(exist_ok=True)
            file.write_text(block.code, encoding="utf-8")
        else:
            raise Failure(f"this block is no command, no output and no file:\n{block.code}")

    def type(self, command: str) -> None:
        print(f"$ {command}", flush=True)
        if command.startswith("cd "):
            self.cwd /= command.removeprefix("cd ")
        elif command.startswith("cargo install ") and self.wardkeep:
            print(f"skipped: using {self.wardkeep}", flush=True)
            self.bin.mkdir(parents=True)
            (self.bin / "wardkeep").symlink_to(self.wardkeep)
        elif DAEMON.fullmatch(command):
            self.start(command)
        else:
            code, output = self.run(command)
            if code != 0:
                raise Failure(f"`{command}` exited with {code}:\n{output}")
            if command == "cargo test" and not re.search(r"ok\. [1-9]\d* passed", output):
                raise Failure(f"`{command}` ran no test:\n{output}")

    def spawn(self, command: str, log: Path) -> Running:
        """Starts a command in a process group of its own, so that stopping it also stops what it has started."""
        # The lines of cargo itself are not on the page.
        env = self.env | {"CARGO_TERM_QUIET": "true", "PWD": str(self.cwd)}
        log.unlink(missing_ok=True)
        process = spawn(["sh", "-c", f"exec {command}"], log, cwd=self.cwd, env=env, start_new_session=True)
        return Running(command, process, log)

    def run(self, command: str) -> tuple[int, str]:
        running = self.spawn(command, self.folder / "command.log")
        try:
            return running.process.wait(BUILD_TIMEOUT_S), running.log.read_text(encoding="utf-8")
        except BaseException:
            running.stop()
            raise

    def start(self, command: str) -> None:
        """Starts a daemon, and waits until it listens on one more of the page's ports."""
        before = listening(self.ports)
        daemon = self.spawn(command, self.folder / f"daemon-{len(self.daemons)}.log")
        self.cleanup.callback(daemon.stop)
        self.daemons.append(daemon)

        def complaint() -> str:
            return f"`{command}` does not listen:\n{daemon.log.read_text(encoding='utf-8')}"

        def listens() -> bool:
            if listening(self.ports) - before:
                return True
            if daemon.process.poll() is not None:
                raise Failure(complaint())
            return False

        until(listens, complaint, BUILD_TIMEOUT_S)

    def expect(self, command: str, shown: str, is_right: Callable[[str], bool]) -> None:
        print(f"$ {command}", flush=True)
        code, output = self.run(command)

        def is_right_now() -> bool:
            nonlocal code, output
            code, output = self.run(command)
            return code == 0 and is_right(output)

        def complaint() -> str:
            return f"`{command}` exited with {code} and printed:\n{output}\nThe page shows:\n{shown}"

        # The first run is outside of the time limit, because it may have had to compile.
        if code != 0 or not is_right(output):
            until(is_right_now, complaint, SETTLE_TIMEOUT_S, pause=0.5)
        print(output, end="", flush=True)

    def stop_first_node(self) -> None:
        node = next(daemon for daemon in self.daemons if daemon.command.startswith("cargo run"))
        print(f"Ctrl-C for `{node.command}`", flush=True)
        if (code := node.stop()) != 0:
            raise Failure(f"`{node.command}` exited with {code}:\n{node.log.read_text(encoding='utf-8')}")


def follow_page(wardkeep: Path | None) -> None:
    page = PAGE.read_text(encoding="utf-8")
    steps = list(blocks(page))
    if not any(STOP_A_NODE in step.after for step in steps):
        raise Failure(f"the page does not say: {STOP_A_NODE}")
    ports = {int(port) for port in ADDRESS.findall(page)}
    if taken := listening(ports):
        raise Failure(f"it needs the ports {sorted(ports)}, but {sorted(taken)} are taken")
    with tempfile.TemporaryDirectory(prefix="wardkeep-tutorial-") as name, ExitStack() as cleanup:
        folder = Path(name).resolve()
        if folder.is_relative_to(ROOT):
            raise Failure("TMPDIR must be outside the checkout")
        subprocess.run(["git", "clone", "--quiet", ROOT, folder / "wardkeep"], check=True)
        reader = Reader(folder, ports, wardkeep, cleanup)
        for step in steps:
            reader.follow(step)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--wardkeep", type=Path, metavar="PATH", help="use this program, and skip only the install")
    wardkeep: Path | None = parser.parse_args().wardkeep
    if wardkeep and not shutil.which(wardkeep.resolve()):
        parser.error(f"{wardkeep} is not a program")
    try:
        follow_page(wardkeep.resolve() if wardkeep else None)
    except (Failure, subprocess.SubprocessError) as failure:
        print(f"tutorial: {failure}", file=sys.stderr)
        return 1
    print("tutorial: every step works as it is written")
    return 0


if __name__ == "__main__":
    sys.exit(main())
