#!/usr/bin/env python3
"""Follows docs/tutorials/tutorial.md as a reader would, in a temporary folder, and checks its three results.

python3 testing/steps/tutorial/ten_minutes.py WARDKEEP

Files, commands and the expected output all come from the page. Only the port of the shop is replaced, by a free one.
Exits with 1 if a step fails.
"""

import argparse
import ast
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from page import FILE_NAME, blocks, comparable
from rig import ROOT
from rig.checks import check, until
from rig.processes import kill_all, spawn
from rig.sandbox import Sandbox

PAGE = ROOT / "docs/tutorials/tutorial.md"
ADDRESS = "127.0.0.1:8080"

STEP_TIMEOUT_S = 90
STOP_TIMEOUT_S = 30
# The page promises ten minutes, and the reader needs half of them to read and type.
TOTAL_TIMEOUT_S = 300
# Far above a hedged request on a busy machine, and far below the front's timeout.
HEDGED_MS = 2000

# The paragraph before a block names its terminal. The commands in these two run until Ctrl-C.
TERMINAL = re.compile(r"[Tt]erminal ([12])")
UP, LOAD = "1", "2"
# These change nothing, so a reader can repeat them until they print what the page shows.
QUERY = re.compile(r"curl .*|wardkeep (status|graph)")
LOAD_LINE = re.compile(r"slowest (\d+) ms (\{.*\})")
RIGHT_REPLY = "Tea costs 250 cents"

# What differs from run to run, and what it is replaced by on both sides of a comparison.
VARYING = [
    (r"\b(\d+(\.\d+)? ?(µs|ms|s|m))+\b", "TIME"),
    (r"\d\d:\d\d UTC", "CLOCK"),
    (r"[\d.]+(/s| %)", r"N\1"),
    (r"[1-9]\d* \([1-9]\d*\)", "N (N)"),
    (r"\d+ in `", "N in `"),
    (r"copy \d+", "copy N"),
    (r"(web UI http://127.0.0.1):\d+", r"\1:PORT"),
]


def matches(output, shown):
    """The page may leave out lines, and the end of a line after `...`. Wards can start in any order."""
    printed = comparable(output, VARYING)
    for line in comparable(shown, VARYING):
        found = [it for it in printed if it == line or (line.endswith(" ...") and it.startswith(line[:-3]))]
        if not found:
            return False
        printed.remove(found[0])
    return True


class Terminal:
    """A command that runs until Ctrl-C."""

    def __init__(self, process, log):
        self.process, self.log, self.seen = process, log, 0

    def lines(self):
        """The whole lines that it has printed in this section of the page."""
        return self.log.read_text(encoding="utf-8").split("\n")[self.seen : -1]

    def output(self):
        return "\n".join(self.lines())

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(STOP_TIMEOUT_S)


class Reader(Sandbox):
    """Types what the page says."""

    def __init__(self, wardkeep):
        super().__init__("wardkeep-tutorial-")
        self.cwd = self.dir
        self.terminals = {}
        # The last command, its exit code and its output.
        self.command, self.code, self.output = "", 0, ""
        (self.dir / "bin").mkdir()
        (self.dir / "bin/wardkeep").symlink_to(wardkeep)
        self.env["PATH"] = f"{self.dir / 'bin'}{os.pathsep}{os.environ['PATH']}"
        self.callback(self.kill_all)

    def copies(self, program):
        return set(self.pids(program))

    def kill_all(self):
        kill_all(self.pids())
        self.await_no_processes(STOP_TIMEOUT_S)

    def follow(self, section):
        for terminal in self.terminals.values():
            terminal.seen += len(terminal.lines())
        terminal = None
        for block in blocks(section):
            # Output right after a command is in the terminal of that command.
            if block.before:
                terminal = named[1] if (named := TERMINAL.search(block.before)) else None
            if block.language == "sh" and terminal:
                self.start(terminal, block.code.strip())
            elif block.language == "sh":
                self.type(block.code.splitlines())
            elif block.language == "text":
                self.expect(terminal, block.code)
            else:
                name = FILE_NAME.match(block.before)
                check(name, f"this block is no command, no output and no file:\n{block.code}")
                (self.cwd / name[1]).write_text(block.code, encoding="utf-8")

    def open_shell(self, command, log):
        log.unlink(missing_ok=True)
        return spawn(["sh", "-c", command], log, cwd=self.cwd, env=self.env, start_new_session=True)

    def start(self, terminal, command):
        print(f"$ {command}", flush=True)
        log = self.dir / f"terminal-{terminal}.log"
        self.terminals[terminal] = Terminal(self.open_shell(f"exec {command}", log), log)

    def check_terminals(self):
        for name, terminal in self.terminals.items():
            check(terminal.process.poll() is None, f"terminal {name} has ended:\n{terminal.output()}")

    def run(self, command):
        # Without this project's `up`, a command would go to whatever has the usual port.
        self.check_terminals()
        log = self.dir / "command.log"
        self.command, self.code = command, self.open_shell(command, log).wait(STEP_TIMEOUT_S)
        self.output = log.read_text(encoding="utf-8")

    def type(self, commands):
        for command in commands:
            print(f"$ {command}", flush=True)
            if command.startswith("cd "):
                self.cwd /= command.removeprefix("cd ")
                continue
            self.run(command)
            # wardkeep exits with 1 for a stopped release, and for a status with a problem.
            allowed = (0, 1) if command.startswith("wardkeep ") else (0,)
            check(self.code in allowed, f"`{command}` exited with {self.code}:\n{self.output}")

    def expect(self, terminal, shown):
        def output():
            return self.terminals[terminal].output() if terminal else self.output

        def complaint():
            return f"the page shows:\n{shown}\nbut the output is:\n{output()}"

        def is_shown():
            self.check_terminals()
            if matches(output(), shown):
                return True
            if not terminal:
                check(QUERY.fullmatch(self.command), complaint())
                self.run(self.command)
            return False

        until(is_shown, complaint, STEP_TIMEOUT_S)

    def await_report(self):
        """Waits for the next line of the load, which covers the requests that have been made so far."""
        load = self.terminals[LOAD]
        count = len(load.lines())
        until(lambda: len(load.lines()) > count, lambda: "the load prints nothing", STEP_TIMEOUT_S)

    def check_replies(self):
        """Checks that each request of this section got the right reply. Returns the slowest, in milliseconds."""
        self.await_report()
        load = self.terminals[LOAD]
        reports = [LOAD_LINE.fullmatch(line) for line in load.lines()]
        is_right = all(report and set(ast.literal_eval(report[2])) == {RIGHT_REPLY} for report in reports)
        check(is_right, f"a caller got a wrong reply:\n{load.output()}")
        return max(int(report[1]) for report in reports)


def freeze(reader, section):
    before = reader.copies("prices.py")
    reader.follow(section)
    slowest = reader.check_replies()
    check(slowest < HEDGED_MS, f"a request took {slowest} ms")

    def is_replaced():
        now = reader.copies("prices.py")
        return len(now) == len(before) and len(now - before) == 1

    until(is_replaced, lambda: f"the copies were {before}, and are {reader.copies('prices.py')}", STEP_TIMEOUT_S)
    print(f"hedged: the slowest request took {slowest} ms, and the frozen copy was replaced")


def deploy(reader, section):
    before = reader.copies("prices.py")
    reader.follow(section)
    reader.check_replies()
    until(
        lambda: reader.copies("prices.py") == before,
        lambda: "other copies run than before the deploy",
        STEP_TIMEOUT_S,
    )
    print("deploy: the bad release was stopped, and no caller got its reply")


def outage(reader, section):
    before = reader.copies("front.py") | reader.copies("prices.py")
    reader.follow(section)
    check(reader.copies("front.py") | reader.copies("prices.py") == before, "a copy was restarted")
    # The first of these reports may still have a request from the outage.
    reader.await_report()
    load = reader.terminals[LOAD]
    load.seen += len(load.lines())
    reader.check_replies()
    print("outage: the cause was named, nothing was restarted, and the shop answers again")


def stop(reader, section):
    check("Ctrl-C in terminal 2, and then in terminal 1" in section, "the page no longer says how to stop")
    up = reader.terminals[UP]
    reader.terminals[LOAD].stop()
    check(up.stop() == 0, f"`wardkeep up` did not stop cleanly:\n{up.output()}")
    reader.await_no_processes(STOP_TIMEOUT_S)
    printed = up.log.read_text(encoding="utf-8")
    check("Traceback" not in printed, f"the reader sees a traceback:\n{printed}")


# The sections that have a result to check, in the order of the page.
RESULTS = {
    "Freeze a copy": freeze,
    "Deploy a bad release": deploy,
    "Find the cause of an outage": outage,
    "Stop everything": stop,
}


def follow_page(wardkeep):
    with Reader(wardkeep) as reader:
        page = PAGE.read_text(encoding="utf-8").replace(ADDRESS, reader.reserve_address())
        _, *parts = re.split(r"^## (?:\d+\. )?(.*)$", page, flags=re.MULTILINE)
        sections = dict(zip(parts[::2], parts[1::2], strict=True))
        check(RESULTS.keys() <= sections.keys(), f"the page lacks the sections {RESULTS.keys() - sections.keys()}")

        for title, section in sections.items():
            RESULTS.get(title, Reader.follow)(reader, section)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("wardkeep", metavar="WARDKEEP", help="the program to test")
    name = parser.parse_args().wardkeep
    if not (wardkeep := shutil.which(name)):
        parser.error(f"{name} is not a program")
    # Leave through the cleanup. A handler for SIGINT also keeps children from inheriting that it is ignored.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    begun = time.monotonic()
    try:
        follow_page(Path(wardkeep).resolve())
        took = time.monotonic() - begun
        check(took < TOTAL_TIMEOUT_S, f"the reader has to wait for {took:.0f} s")
    except (AssertionError, subprocess.SubprocessError) as failure:
        print(f"tutorial: {failure}", file=sys.stderr)
        return 1
    print(f"tutorial: every step works as it is written, in {took:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
