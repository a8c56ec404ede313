"""Runs a line of the manual's table as it stands, or the same program behind nginx as the control."""

import contextlib
import os
import re
import socket
import sys

from rig.checks import until
from rig.ports import free_port
from rig.processes import spawn, stop
from rig.sandbox import Sandbox
from users import browser

NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr crit; events {{}}
http {{
    access_log off; client_max_body_size 0; client_body_temp_path .; proxy_temp_path .;
    map $http_upgrade $wish {{ default upgrade; '' close; }}
    upstream app {{ {balance}; {servers} }}
    server {{
        listen {listen};
        location / {{
            {way}://app; proxy_http_version 1.1; proxy_buffering off; proxy_set_header Host $http_host;
            proxy_set_header Connection $wish; proxy_set_header Upgrade $http_upgrade;
        }}
    }}
}}"""


class Front(Sandbox):
    """`words` are those of a line that begins with `wardkeep up`."""

    def __init__(self, words, wardkeep):
        super().__init__("application-")
        programs = [os.path.dirname(wardkeep), os.path.dirname(sys.executable), os.environ["PATH"]]
        self.env |= {"PATH": os.pathsep.join(programs), "HOME": str(self.dir), "GITEA_WORK_DIR": str(self.dir)}
        self.env |= {"STREAMLIT_BROWSER_GATHER_USAGE_STATS": "false", "STREAMLIT_SERVER_ADDRESS": "127.0.0.1"}

        self.words = words
        self.flags, self.command = words[: words.index("--")], words[words.index("--") + 1 :]
        self.copies = int(words[words.index("--copies") + 1]) if "--copies" in self.flags else 1
        self.address = self.reserve_address()

    def start(self, command, **env):
        process = spawn(command, self.dir / "log", cwd=self.dir, env=self.env | env, process_group=0)
        self.callback(self.end, process)
        return process

    def end(self, process):
        stop(process, seconds=40, group=True)


class Wardkeep(Front):
    def open(self):
        self.start(self.words, WARDKEEP_LISTEN=self.address)
        until(lambda: re.search(r"^app is ready", self.read("log"), re.MULTILINE), "all copies")

    def restart(self):
        self.execute("wardkeep", "ward", "restart", "app", "-y")
        self.execute("wardkeep", "status")


class Nginx(Front):
    def open(self):
        self.is_http = "http" in self.flags
        self.places = [free_port() if self.is_http else self.dir / f"{copy}.sock" for copy in range(self.copies)]
        self.servers = [self.start_copy(place) for place in self.places]
        for place in self.places:
            until(lambda place=place: self.answers(place), "a copy")

        is_sticky = "--sticky" in self.flags or "--affinity" in self.flags
        host = "127.0.0.1:" if self.is_http else "unix:"
        (self.dir / "nginx.conf").write_text(
            NGINX.format(
                balance="hash $http_user_agent consistent" if is_sticky else "least_conn",
                servers=" ".join(f"server {host}{place} max_fails=0;" for place in self.places),
                listen=self.address if self.is_http else f"{self.address} http2",
                way="proxy_pass http" if self.is_http else "grpc_pass grpc",
            )
        )
        self.start(["/usr/sbin/nginx", "-p", self.dir, "-c", "nginx.conf"])
        until((self.dir / "nginx.pid").exists, "nginx")

    def start_copy(self, place):
        command = [word.replace("{port}", str(place)).replace("{socket}", str(place)) for word in self.command]
        return self.start(command, PORT=str(place))

    def answers(self, place):
        with contextlib.suppress(OSError):
            if self.is_http:
                with browser("start") as session:
                    session.get(f"http://127.0.0.1:{place}/", timeout=60, allow_redirects=False)
            else:
                with socket.socket(socket.AF_UNIX) as connection:
                    connection.connect(str(place))
            return True
        return False

    def restart(self):
        """One copy at a time, as a careful script around systemd would."""
        for copy, place in enumerate(self.places):
            self.end(self.servers[copy])
            self.servers[copy] = self.start_copy(place)
            until(lambda place=place: self.answers(place), "a new copy")
