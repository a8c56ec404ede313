"""Runs a program behind `wardkeep up --protocol http`, with a web server in front of it if wanted, and checked load."""

import collections
import contextlib
import http.client
import os
import pathlib
import random
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading

from helpers import until

HERE = pathlib.Path(__file__).resolve().parent
WARDKEEP = os.path.abspath(sys.argv[1])
PYTHON = sys.executable

NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr crit; events {{}}
http {{
    access_log off; client_max_body_size 0; client_body_temp_path .; proxy_temp_path .;
    map $http_upgrade $wish {{ default upgrade; '' ''; }}
    upstream app {{ server {behind}; keepalive 16; }}
    server {{
        listen {address};
        location / {{
            proxy_pass http://app; proxy_http_version 1.1; proxy_buffering off; proxy_next_upstream off;
            proxy_set_header Host $http_host; proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header Connection $wish; proxy_set_header Upgrade $http_upgrade;
        }}
    }}
}}"""
CADDY = "{{\nadmin off\n}}\nhttp://{address} {{\nbind 127.0.0.1\nreverse_proxy {behind}\n}}\n"


def ask(address, verb, path, body=None, headers=None):
    """Returns the status and the body. A failure has its name as the status."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
        try:
            connection.request(verb, path, body, headers or {})
            reply = connection.getresponse()
            return reply.status, reply.read()
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__, b""


def read(file):
    """A file of a process, which may have ended."""
    with contextlib.suppress(OSError):
        return pathlib.Path(file).read_bytes()
    return b""


class Lab(contextlib.ExitStack):
    def __init__(self):
        super().__init__()
        self.dir = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="http-")))
        self.env = os.environ | {name: str(self.dir) for name in ("HOME", "WARDKEEP_TLS_DIR", "XDG_STATE_HOME")}
        self.env.pop("WARDKEEP_SUPERVISOR", None)

    def run(self, *command, check=True):
        ended = subprocess.run(command, cwd=self.dir, env=self.env, capture_output=True, text=True, check=False)
        assert not check or ended.returncode == 0, f"{command}:\n{ended.stdout}{ended.stderr}"
        return ended

    def wardkeep(self, *args, check=True):
        return self.run(WARDKEEP, *args, check=check)

    def start(self, name, *command):
        log = self.enter_context((self.dir / f"{name}.log").open("w"))
        process = self.enter_context(subprocess.Popen(command, cwd=self.dir, env=self.env, stdout=log, stderr=log))
        self.callback(process.terminate)
        return process

    def copy(self, name):
        shutil.copy(HERE / name, self.dir)

    def up(self, *command, flags=()):
        flags = ["--protocol", "http", "--copies", "3", "--listen", "127.0.0.1:0", *flags]
        self.process = self.start("up", WARDKEEP, "up", *flags, "--", *command)
        self.entrance = until(lambda: re.search(r"call +http://(\S+)", self.log()), "the entrance", 90)[1]
        self.address = self.entrance
        self.wait_for_copies()

    def log(self):
        return (self.dir / "up.log").read_text()

    def wait_for_copies(self):
        until(lambda: "3 of 3 ready" in self.wardkeep("ward", "show", "app", check=False).stdout, "three copies", 90)

    def put_in_front(self, server):
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = f"127.0.0.1:{free.getsockname()[1]}"
        file = self.dir / server
        file.write_text((NGINX if server == "nginx" else CADDY).format(address=self.address, behind=self.entrance))
        flags = ["-p", self.dir, "-c"] if server == "nginx" else ["run", "--adapter", "caddyfile", "--config"]
        self.start(server, server, *flags, file)
        until(lambda: isinstance(ask(self.address, "OPTIONS", "/")[0], int), server, 90)

    def copies(self):
        """The first process of each copy."""
        tasks = pathlib.Path(f"/proc/{self.process.pid}/task").glob("*/children")
        children = [int(pid) for task in tasks for pid in read(task).split()]
        return [pid for pid in children if b"\0PORT=" in b"\0" + read(f"/proc/{pid}/environ")]


class Load(contextlib.AbstractContextManager):
    """Four callers, with about 80 requests a second in all. `request` makes one, and returns what came of it."""

    def __init__(self, request):
        self.ends, self.stop = collections.Counter(), threading.Event()
        self.threads = [threading.Thread(target=self.run, args=[request, seed]) for seed in range(4)]
        for thread in self.threads:
            thread.start()

    def run(self, request, seed):
        dice = random.Random(seed)
        while not self.stop.wait(dice.uniform(0, 0.08)):
            self.ends[request(dice)] += 1

    def __exit__(self, *args):
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def harmed(self):
        return self.ends.total() - self.ends["ok"]
