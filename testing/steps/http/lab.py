"""Runs a program behind `wardkeep up --protocol http`, with a web server in front of it if wanted, and checked load."""

import os
import pathlib
import shutil
import sys

from rig import web
from rig.checks import until
from rig.fleet import Fleet
from rig.load import CountedLoad
from rig.processes import proc_file, variables_of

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
    return web.ask(address, verb, path, body, headers, seconds=30)[:2]


def callers(request):
    """About 80 requests a second."""
    return CountedLoad(request, longest_pause=0.08)


class Lab(Fleet):
    def __init__(self):
        super().__init__(WARDKEEP, "http-")
        self.env["HOME"] = str(self.dir)

    def copy(self, name):
        shutil.copy(HERE / name, self.dir)

    def start(self, *command, flags=()):
        flags = ["--protocol", "http", "--copies", "3", "--listen", "127.0.0.1:0", *flags]
        self.pid = self.up(*flags, "--", *command).pid
        self.address = self.entrance(seconds=90)
        self.wait_for_copies()

    def wait_for_copies(self):
        self.await_copies("app", 3, seconds=90)

    def put_in_front(self, server):
        self.address = self.reserve_address()
        file = self.dir / server
        file.write_text((NGINX if server == "nginx" else CADDY).format(address=self.address, behind=self.entrance()))
        flags = ["-p", self.dir, "-c"] if server == "nginx" else ["run", "--adapter", "caddyfile", "--config"]
        self.spawn(server, *flags, file, log=f"{server}.log")
        until(lambda: isinstance(ask(self.address, "OPTIONS", "/")[0], int), server, 90)

    def copies(self):
        """The first process of each copy."""
        threads = os.listdir(f"/proc/{self.pid}/task")
        children = [int(pid) for it in threads for pid in proc_file(self.pid, f"task/{it}/children").split()]
        return [pid for pid in children if "PORT" in variables_of(pid)]
