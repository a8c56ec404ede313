"""A fleet of any release, whose stored files do not depend on this machine or on today's date."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path

from rig.fleet import PATIENCE, Fleet
from rig.processes import stop

HERE = Path(__file__).resolve().parent

# No other variable reaches the processes. By the second one, .ci/run finds those that were left behind.
INHERITED = ("LD_LIBRARY_PATH", "WARDKEEP_CI_RUN")

# The paths of all directories are equally long, so that one can replace another in a stored file.
FOLDER_LENGTH = 60


def releases() -> list[str]:
    """The commits of all releases, oldest first."""
    return (HERE / "releases.txt").read_text().split()


class Lab(Fleet):
    """With a `date`, the clocks of all processes begin there, and their machine is called `test-host`."""

    command_seconds = PATIENCE

    def __init__(self, binary: Path, date: datetime | None = None) -> None:
        super().__init__(binary, prefix="wardkeep-".ljust(FOLDER_LENGTH - len(tempfile.gettempdir()), "_"))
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

    def has(self, command: str) -> bool:
        """Whether the binary has a command. Early releases lack some."""
        return self.attempt(f"{command} --help").returncode == 0

    def end(self, process: subprocess.Popen[bytes]) -> None:
        stop(process, seconds=15)
