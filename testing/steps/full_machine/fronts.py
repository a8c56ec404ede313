"""Three copies of gunicorn in one cgroup: under `wardkeep up`, or behind nginx with a restart loop."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from rig import web
from rig.cgroup import Cgroup
from rig.checks import until
from rig.fleet import Fleet
from rig.sandbox import link_current

COPIES = 3
PATIENCE_SECONDS = 10
APP = (Path(__file__).parent / "app.py").read_text()


def ask(port: int, method: str, path: str) -> str | None:
    """The body of the reply, or None if the request is lost."""
    reply = web.ask(f"127.0.0.1:{port}", method, path, seconds=PATIENCE_SECONDS)
    return reply.body.decode() if reply.status == 200 else None


def gunicorn(port: object) -> list[str]:
    return [sys.executable, "-m", "gunicorn", "-b", f"127.0.0.1:{port}", "app:application"]


class Site(Fleet):
    command_seconds = 600

    def __init__(self, wardkeep: str, variables: dict[str, str], processors: float | None) -> None:
        super().__init__(Path(wardkeep).resolve(), "wardkeep-full-")
        self.dir.chmod(0o755)
        self.env |= variables
        self.cgroup = Cgroup(processors)
        self.port = self.reserve_port()
        self.releases = 0
        self.add_release()

    def __exit__(self, *failure):
        self.cgroup.remove()
        return super().__exit__(*failure)

    def add_release(self, holds_mib: int = 80) -> None:
        self.releases += 1
        release = self.dir / str(self.releases)
        release.mkdir()
        (release / "app.py").write_text(APP.replace("MIB = 80", f"MIB = {holds_mib}") + f"# {self.releases}\n")
        link_current(self.dir, release.name)

    def spawn(self, *command, **options) -> subprocess.Popen[bytes]:
        return super().spawn(*self.cgroup.command(*command), **options)


class Up(Site):
    def start(self, copies: int = COPIES) -> None:
        (self.dir / "wardkeep.toml").write_text(f"""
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
            listen = "{self.reserve_address()}"
            http_listen = "{self.reserve_address()}"
        """)
        self.pid = self.up().pid
        self.await_copies("web", copies, pause=1)

    def ok(self, line: str) -> str:
        return " ".join(self.printed(line).split())

    def restart(self) -> None:
        self.ok("ward restart web -y")

    def deploy(self) -> None:
        self.add_release()
        self.ok("deploy web -y")


class Nginx(Site):
    def start(self) -> None:
        self.ports = [self.reserve_port() for _ in range(COPIES)]
        for port in self.ports:
            loop = f'while :; do (cd current && exec "$@") & echo $! >{port}.pid; wait; sleep 0.1; done'
            self.spawn("sh", "-c", loop, "sh", *gunicorn(port))
        servers = " ".join(f"server 127.0.0.1:{port} max_fails=1 fail_timeout=1s;" for port in self.ports)
        (self.dir / "nginx.conf").write_text(f"""
            daemon off; pid nginx.pid; events {{}}
            http {{
                access_log off;
                upstream web {{ least_conn; {servers} }}
                server {{ listen 127.0.0.1:{self.port}; location / {{ proxy_pass http://web; }} }}
            }}
        """)
        self.spawn("/usr/sbin/nginx", "-p", self.dir, "-c", "nginx.conf", "-e", "stderr")
        until(lambda: all(ask(port, "GET", "/") for port in [*self.ports, self.port]), "the copies")

    def restart(self) -> None:
        """Stops one copy at a time, and waits for the next."""
        for port in self.ports:
            file = self.dir / f"{port}.pid"
            before = file.read_text()
            os.kill(int(before), signal.SIGTERM)
            until(
                lambda file=file, before=before, port=port: file.read_text() != before and ask(port, "GET", "/"),
                "a copy",
            )

    def deploy(self) -> None:
        self.add_release()
        self.restart()
