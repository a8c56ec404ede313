"""Runs, starts, stops and finds processes."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .checks import Failure

Word = str | Path


def run(
    command: Sequence[Word],
    *,
    exits: int | None = 0,
    seconds: float | None = None,
    stdin: str | None = None,
    **options: Any,
) -> subprocess.CompletedProcess[str]:
    """Runs a command, and captures its output. With `exits=None`, any exit code will do."""
    streams: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    streams |= {"stdin": subprocess.DEVNULL} if stdin is None else {"input": stdin}
    ended = subprocess.run(command, text=True, timeout=seconds, check=False, **(streams | options))

    if exits not in (None, ended.returncode):
        line = shlex.join(map(str, command))
        raise Failure(f"`{line}` exited with {ended.returncode}:\n{ended.stdout}{ended.stderr or ''}")
    return ended


def spawn(command: Sequence[Word], log: Path, **options: Any) -> subprocess.Popen[bytes]:
    """Starts a command in the background. Its output is appended to `log`."""
    with log.open("ab") as file:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, **options)


def stop(
    process: subprocess.Popen[bytes],
    how: signal.Signals = signal.SIGTERM,
    seconds: float | None = None,
    *,
    group: bool = False,
) -> bool:
    """Signals a process or its group, and kills it after `seconds`. Returns whether it has ended before that."""
    send = os.killpg if group else os.kill
    if process.poll() is None:
        send(process.pid, how)

    try:
        process.wait(seconds)
    except subprocess.TimeoutExpired:
        send(process.pid, signal.SIGKILL)
        process.wait()
        return False
    return True


def kill_all(pids: Sequence[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def proc_file(pid: int, name: str) -> str:
    """The text of /proc/PID/NAME, or nothing if the process has ended."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    return ""


def all_pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def variables_of(pid: int) -> dict[str, str]:
    entries = (entry.partition("=") for entry in proc_file(pid, "environ").split("\0") if entry)
    return {name: value for name, _, value in entries}


def is_alive(pid: int) -> bool:
    """A zombie is not."""
    state = proc_file(pid, "stat").rpartition(") ")[2][:1]
    return state not in ("", "Z")


def memory_kib(pid: int, field: str) -> int:
    """A field of /proc/PID/status, such as `RssAnon`."""
    found = re.search(rf"{field}:\s*(\d+)", proc_file(pid, "status"))
    if not found:
        raise Failure(f"the process {pid} has no {field}")
    return int(found[1])
