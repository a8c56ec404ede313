#!/usr/bin/env python3
"""Counts the instructions of one small request through `proxy` and `up`, for HTTP and for gRPC, and prints them as JSON.

testing/steps/counts/instructions.py WARDKEEP [--only NAME] [--keep FOLDER]

WARDKEEP is an optimised build. It needs valgrind, nginx as the servers, and h2load as the caller of gRPC. Only the threads
that serve requests count: what the others do depends on the time, and that passes fifty times faster under callgrind.
On a busy machine, some requests are late and get hedges. So the least of several rounds counts.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
from pathlib import Path

from rig.checks import until
from rig.processes import run, stop
from rig.sandbox import Sandbox

ROUNDS = 8
REQUESTS = 250
SERVES = "wardkeep_proxy::port"
COPIES = 3
MESSAGE = b"\0\0\0\0\x64\x0a\x62" + b"x" * 98

NGINX = """daemon off; master_process off; pid PORT.pid; events {}
http { access_log off; keepalive_requests 1000000; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t;
    uwsgi_temp_path t; scgi_temp_path t; server { %s } }"""
SERVERS = {
    "HTTP": "listen 127.0.0.1:PORT; location / { return 200 %s; }" % ("x" * 100),
    # The mirror makes nginx read the request. It answers with a file, and a status in the trailers.
    "gRPC": """listen 127.0.0.1:PORT http2; root .; default_type application/grpc; etag off; max_ranges 0;
        location / { add_header grpc-status 12; return 200 ""; } location /message { add_trailer grpc-status 0; }
        location /demo { mirror /read; error_page 404 405 =200 /message; log_not_found off; } location /read { return 204; }""",
}
PROTO = (
    'syntax = "proto3"; package demo; message Text { string text = 1; } service Work { rpc Get(Text) returns (Text); }'
)
SERVE = {
    "HTTP": 'serve = { protocol = "http" }',
    "gRPC": 'serve = { port = true, proto = "demo.proto" }\nsafe = ["*/Get"]',
}


class Lab(Sandbox):
    def __init__(self) -> None:
        super().__init__()
        self.env["HOME"] = str(self.dir)

    def end(self, process: subprocess.Popen[bytes]) -> None:
        stop(process, signal.SIGINT)


def ask_http(port: int, times: int) -> None:
    with socket.create_connection(("127.0.0.1", port), timeout=60) as caller:
        for _ in range(times):
            caller.sendall(f"GET /tiny HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n".encode())
            reply = caller.recv(4096)
            if not (reply.startswith(b"HTTP/1.1 200") and reply.endswith(b"x" * 100)):
                raise OSError(reply)


def ask_grpc(port: int, times: int, folder: Path) -> None:
    headers = ["-Hcontent-type: application/grpc", "-Hte: trailers"]
    command = [
        "h2load",
        f"-n{times}",
        "-d",
        str(folder / "message"),
        *headers,
        f"http://127.0.0.1:{port}/demo.Work/Get",
    ]
    said = run(command, exits=None, seconds=300).stdout
    if f"({times * len(MESSAGE)}) data" not in said:
        raise OSError(said)


def arguments(way: str, protocol: str, port: int, lab: Lab) -> list[str]:
    """Those of wardkeep. Starts the servers that it does not start itself."""
    (lab.dir / "message").write_bytes(MESSAGE)
    lab.write("demo.proto", PROTO)
    lab.write("nginx.conf", NGINX % SERVERS[protocol])
    server = ["sh", "-c", "sed s/PORT/$PORT/g nginx.conf >$PORT.conf; exec nginx -p . -e stderr -c $PORT.conf"]
    if way == "up":
        lab.write(
            "up.toml",
            f'[[ward]]\nname = "app"\ncommand = {json.dumps(server)}\ncopies = {COPIES}\n{SERVE[protocol]}\n'
            f'[supervisor]\nlisten = "{lab.reserve_address()}"\nhttp_listen = "{lab.reserve_address()}"\n'
            f'[proxy]\nlisten = "127.0.0.1:{port}"\n',
        )
        return ["up", "--config", "up.toml"]

    members = [lab.reserve_port() for _ in range(COPIES)]
    for member in members:
        lab.spawn(*server, PORT=str(member))
    kind = "--protocol=http" if protocol == "HTTP" else "--safe=*/Get"
    return ["proxy", f"--listen=127.0.0.1:{port}", kind, *(f"--member=127.0.0.1:{member}" for member in members)]


def count(wardkeep: str, way: str, protocol: str, keep: Path | None) -> int:
    with Lab() as lab:
        port = lab.reserve_port()
        callgrind = ["valgrind", "--tool=callgrind", "--separate-threads=yes", "--callgrind-out-file=counted"]
        counted = lab.spawn(*callgrind, wardkeep, *arguments(way, protocol, port, lab))

        def ask(times: int) -> None:
            ask_http(port, times) if protocol == "HTTP" else ask_grpc(port, times, lab.dir)

        def answers() -> bool:
            with contextlib.suppress(OSError):
                ask(1)
                return True
            return False

        def tell_callgrind(order: str) -> None:
            run(["callgrind_control", order, str(counted.pid)])

        until(answers, f"{way} answers under callgrind")
        ask(ROUNDS * REQUESTS)
        tell_callgrind("--zero")
        for _ in range(ROUNDS):
            ask(REQUESTS)
            tell_callgrind("--dump")

        serving = [
            {thread: text for thread in lab.dir.glob(f"counted.{number}-*") if SERVES in (text := thread.read_text())}
            for number in range(1, ROUNDS + 1)
        ]
        assert all(serving), "no thread has served requests"
        least = min(serving, key=total)
        if keep:
            busiest = max(least, key=lambda thread: total({thread: least[thread]}))
            shutil.copy(busiest, keep / f"{way}-{protocol}")
        return total(least) // REQUESTS


def total(threads: dict[Path, str]) -> int:
    return sum(int(count) for text in threads.values() for count in re.findall(r"(?m)^totals: (\d+)", text))


def main() -> None:
    flags = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    flags.add_argument("wardkeep", type=os.path.abspath)
    flags.add_argument("--only", default="", help="count only the names that have this text")
    flags.add_argument("--keep", type=Path, help="a folder for callgrind's files")
    given = flags.parse_args()

    counts = {}
    for way in "proxy", "up":
        for protocol in SERVERS:
            if given.only in (name := f"{protocol} through {way}"):
                counts[name] = count(given.wardkeep, way, protocol, given.keep)
    print(json.dumps(counts))


if __name__ == "__main__":
    main()
