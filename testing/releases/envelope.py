"""HTTP between a proxy and a node of different releases. They exchange it in an envelope that no .proto file has."""

import json
import sys
from pathlib import Path

from lab import Lab
from rig.checks import Failure
from rig.fleet import PATIENCE, wait_for
from rig.web import fetch

ECHO = """
import http.server, os

class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.send_response(int(self.headers.get("x-status", 200)))
        self.send_header("x-seen", self.command)
        self.send_header("x-seen", self.path)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Echo).serve_forever()
"""

NODE = f"""
[[ward]]
name = "web"
command = {json.dumps([sys.executable, "echo.py"])}
serve = {{ protocol = "http", port = true }}
"""

# The method, the path, the body, the status that the program sends, and further headers.
REQUESTS: list[tuple[str, str, bytes, int, dict[str, str]]] = [
    ("GET", "/a%20b?c=d", b"", 200, {}),
    ("GET", "/missing", b"", 404, {}),
    ("POST", "/short", b"order", 201, {}),
    ("POST", "/long", bytes(range(256)) * 12_000, 200, {}),
    ("POST", "/withheld", b"order", 200, {"expect": "100-continue"}),
    ("POST", "/broken", b"why", 500, {}),
]


def is_echoed(proxy: str, method: str, path: str, body: bytes, status: int, headers: dict[str, str]) -> bool:
    reply = fetch(proxy, method, path, body or None, headers | {"x-status": str(status)}, seconds=PATIENCE)
    return (reply.status, reply.headers.get_all("x-seen"), reply.body) == (status, [method, path], body)


def check(supervisor: Path, proxy: Path, node: Path) -> str:
    with Lab(supervisor) as lab:
        lab.write("echo.py", ECHO)
        lab.write("n1.toml", NODE)
        lab.supervise()
        lab.serve("n1", "serve node --name n1 --config n1.toml", binary=node)
        lab.await_wards({"n1/web": "running"})
        address = lab.serve("proxy", "proxy --protocol http --service web", binary=proxy)
        wait_for("the first reply", lambda: is_echoed(address, *REQUESTS[0]))

        for request in REQUESTS:
            if not is_echoed(address, *request):
                raise Failure(f"{request[0]} {request[1]} or its reply has changed on the way")
        return f"{len(REQUESTS)} requests"
