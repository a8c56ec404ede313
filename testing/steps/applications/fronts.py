"""Runs a line of the manual's table as it stands, or the same program behind nginx as the control."""

import contextlib
import os
import re
import signal
import socket
import subprocess

from helpers import until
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


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


class Front(contextlib.ExitStack):
    """`words` are those of a line that begins with `wardkeep up`."""

    def __init__(self, words, folder, env):
        super().__init__()
        self.words, self.folder, self.env = words, folder, env
        self.flags, self.command = words[: words.index("--")], words[words.index("--") + 1 :]
        self.copies = int(words[words.index("--copies") + 1]) if "--copies" in self.flags else 1
        self.address = f"127.0.0.1:{free_port()}"

    def start(self, command, **env):
        log = self.enter_context((self.folder / "log").open("a"))
        process = subprocess.Popen(
            command, cwd=self.folder, env=self.env | env, stdout=log, stderr=log, process_group=0
        )
        self.callback(self.stop, process)
        return process

    @staticmethod
    def stop(process):
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGTERM)
            try:
                process.wait(40)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()


class Wardkeep(Front):
    def open(self):
        self.start(self.words, WARDKEEP_LISTEN=self.address)
        until(lambda: re.search(r"^app is ready", (self.folder / "log").read_text(), re.MULTILINE), "all copies")

    def restart(self):
        for command in (["ward", "restart", "app", "-y"], ["status"]):
            ended = subprocess.run(
                ["wardkeep", *command], cwd=self.folder, env=self.env, capture_output=True, text=True, check=False
            )
            assert ended.returncode == 0, ended.stdout + ended.stderr


class Nginx(Front):
    def open(self):
        self.is_http = "http" in self.flags
        self.places = [free_port() if self.is_http else self.folder / f"{copy}.sock" for copy in range(self.copies)]
        self.processes = [self.start_copy(place) for place in self.places]
        for place in self.places:
            until(lambda place=place: self.answers(place), "a copy")

        is_sticky = "--sticky" in self.flags or "--affinity" in self.flags
        host = "127.0.0.1:" if self.is_http else "unix:"
        (self.folder / "nginx.conf").write_text(
            NGINX.format(
                balance="hash $http_user_agent consistent" if is_sticky else "least_conn",
                servers=" ".join(f"server {host}{place} max_fails=0;" for place in self.places),
                listen=self.address if self.is_http else f"{self.address} http2",
                way="proxy_pass http" if self.is_http else "grpc_pass grpc",
            )
        )
        self.start(["/usr/sbin/nginx", "-p", self.folder, "-c", "nginx.conf"])
        until((self.folder / "nginx.pid").exists, "nginx")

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
            self.stop(self.processes[copy])
            self.processes[copy] = self.start_copy(place)
            until(lambda place=place: self.answers(place), "a new copy")
