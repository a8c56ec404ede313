"""Three copies of gunicorn in one cgroup: under `wardkeep up`, or behind nginx with a restart loop."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from cgroup import Cgroup
from helpers import until

COPIES = 3
PATIENCE_SECONDS = 10
APP = (Path(__file__).parent / "app.py").read_text()


def ask(port: int, method: str, path: str) -> str | None:
    """The body of the reply, or None if the request is lost."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS)) as connection:
        try:
            connection.request(method, path)
            reply = connection.getresponse()
            return reply.read().decode() if reply.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None


def gunicorn(port: object) -> list[str]:
    return [sys.executable, "-m", "gunicorn", "-b", f"127.0.0.1:{port}", "app:application"]


class Site:
    def __init__(self, variables: dict[str, str], processors: float | None) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="wardkeep-full-"))
        self.folder.chmod(0o755)
        self.env = {**os.environ, **variables, "WARDKEEP_TLS_DIR": str(self.folder / "tls")}
        self.cgroup = Cgroup(processors)
        self.processes: list[subprocess.Popen[bytes]] = []
        self.sockets = contextlib.ExitStack()
        self.port = self.free_port()
        self.releases = 0
        self.add_release()

    def free_port(self) -> int:
        """A server can bind it, but the system gives it to nobody else."""
        kept = self.sockets.enter_context(socket.socket())
        kept.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        kept.bind(("127.0.0.1", 0))
        return int(kept.getsockname()[1])

    def add_release(self, holds_mib: int = 80) -> None:
        self.releases += 1
        release = self.folder / str(self.releases)
        release.mkdir()
        (release / "app.py").write_text(APP.replace("MIB = 80", f"MIB = {holds_mib}") + f"# {self.releases}\n")
        (self.folder / "next").symlink_to(release.name)
        (self.folder / "next").replace(self.folder / "current")

    def spawn(self, *words: object) -> subprocess.Popen[bytes]:
        with open(self.folder / "log", "a") as log:
            process = subprocess.Popen(
                self.cgroup.command(*words), cwd=self.folder, env=self.env, stdout=log, stderr=log
            )
        self.processes.append(process)
        return process

    def close(self) -> None:
        self.cgroup.remove()
        for process in self.processes:
            process.wait()
        self.sockets.close()
        shutil.rmtree(self.folder)


class Up(Site):
    def start(self, wardkeep: str, copies: int = COPIES) -> None:
        self.wardkeep = wardkeep
        (self.folder / "wardkeep.toml").write_text(f"""
            listen = "127.0.0.1:0"
            [[ward]]
            name = "web"
            command = {json.dumps(gunicorn("{port}"))}
            dir = "current"
            serve = {{ protocol = "http" }}
            copies = {copies}
            [proxy]
            listen = "127.0.0.1:{self.port}"
            [supervisor]
            listen = "127.0.0.1:{self.free_port()}"
            http_listen = "127.0.0.1:{self.free_port()}"
        """)
        self.up = self.spawn(wardkeep, "up")
        until(lambda: f"{copies} of {copies} ready" in self.run("ward show web").stdout, "the copies", pause=1)

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        words = [self.wardkeep, *line.split()]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run(words, cwd=self.folder, env=self.env, text=True, timeout=600, check=False, **options)

    def ok(self, line: str) -> str:
        ended = self.run(line)
        assert ended.returncode == 0, f"{line}: {ended.stdout}"
        return " ".join(ended.stdout.split())

    def restart(self) -> None:
        self.ok("ward restart web -y")

    def deploy(self) -> None:
        self.add_release()
        self.ok("deploy web -y")


class Nginx(Site):
    def start(self, _wardkeep: str) -> None:
        self.ports = [self.free_port() for _ in range(COPIES)]
        for port in self.ports:
            loop = f'while :; do (cd current && exec "$@") & echo $! >{port}.pid; wait; sleep 0.1; done'
            self.spawn("sh", "-c", loop, "sh", *gunicorn(port))
        servers = " ".join(f"server 127.0.0.1:{port} max_fails=1 fail_timeout=1s;" for port in self.ports)
        (self.folder / "nginx.conf").write_text(f"""
            daemon off; pid nginx.pid; events {{}}
            http {{
                access_log off;
                upstream web {{ least_conn; {servers} }}
                server {{ listen 127.0.0.1:{self.port}; location / {{ proxy_pass http://web; }} }}
            }}
        """)
        self.spawn("/usr/sbin/nginx", "-p", self.folder, "-c", "nginx.conf", "-e", "stderr")
        until(lambda: all(ask(port, "GET", "/") for port in [*self.ports, self.port]), "the copies")

    def restart(self) -> None:
        """Stops one copy at a time, and waits for the next."""
        for port in self.ports:
            file = self.folder / f"{port}.pid"
            before = file.read_text()
            os.kill(int(before), signal.SIGTERM)
            until(
                lambda file=file, before=before, port=port: file.read_text() != before and ask(port, "GET", "/"),
                "a copy",
            )

    def deploy(self) -> None:
        self.add_release()
        self.restart()
