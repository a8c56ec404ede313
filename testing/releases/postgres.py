"""A PostgreSQL server that lives as long as a lab."""

import os
import pwd
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

from lab import Lab
from rig.checks import Failure
from rig.fleet import PATIENCE, wait_for
from rig.processes import run, stop


def programs() -> Path | None:
    """The folder with PostgreSQL's programs: in PATH, or where Debian puts them."""
    folders = [*map(Path, os.get_exec_path()), *sorted(Path("/usr/lib/postgresql").glob("*/bin"))]
    return next((it for it in folders if (it / "initdb").exists() and (it / "psql").exists()), None)


class Postgres:
    def __init__(self, lab: Lab) -> None:
        folder = programs()
        if not folder:
            raise Failure("PostgreSQL is not installed")
        address, data = lab.reserve_address(), lab.dir / "postgres"
        self.programs = folder
        self.url = f"postgres://wardkeep@{address}/postgres"
        self.options: dict[str, Any] = {"cwd": data, "env": lab.env}
        data.mkdir()
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            lab.dir.chmod(0o711)
            shutil.chown(data, nobody.pw_uid)
            self.options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        self.run("initdb", "-D", ".", "-U", "wardkeep", "--auth=trust", "--no-sync", "-E", "UTF8", "--locale=C")
        command = [f"{folder}/postgres", "-D", ".", "-F", "-k", "", "-h", "127.0.0.1", "-p", address.split(":")[1]]
        server = subprocess.Popen(command, stderr=subprocess.DEVNULL, **self.options)
        lab.callback(stop, server, signal.SIGQUIT)
        ask = [f"{folder}/pg_isready", "-q", "-d", self.url]
        wait_for("PostgreSQL to start", lambda: run(ask, exits=None, **self.options).returncode == 0)

    def run(self, program: str, *args: str, stdin: str = "") -> str:
        return run([self.programs / program, *args], stdin=stdin, seconds=PATIENCE, **self.options).stdout

    def dump(self) -> str:
        lines = self.run("pg_dump", "--no-owner", "-d", self.url).splitlines(keepends=True)
        # Only some versions of PostgreSQL know these lines.
        optional = ("\\restrict", "\\unrestrict", "SET transaction_timeout")
        return "".join(line for line in lines if not line.startswith(optional))

    def restore(self, dump: str) -> None:
        self.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", self.url, stdin=dump)
