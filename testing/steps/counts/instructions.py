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
import tempfile
from pathlib import Path

from helpers import until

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


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextlib.contextmanager
def running(folder: Path, command: list[str], **variables: str):
    own = {name: value for name, value in os.environ.items() if not name.startswith("WARDKEEP_") or "_CI_" in name}
    env = own | {"HOME": str(folder), "WARDKEEP_TLS_DIR": str(folder / "tls")} | variables
    with (
        open(folder / "log", "a") as log,
        subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.send_signal(signal.SIGINT)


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
    said = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False).stdout
    if f"({times * len(MESSAGE)}) data" not in said:
        raise OSError(said)


def arguments(way: str, protocol: str, port: int, folder: Path, servers: contextlib.ExitStack) -> list[str]:
    """Those of wardkeep. Starts the servers that it does not start itself."""
    (folder / "message").write_bytes(MESSAGE)
    (folder / "demo.proto").write_text(PROTO)
    (folder / "nginx.conf").write_text(NGINX % SERVERS[protocol])
    server = ["sh", "-c", "sed s/PORT/$PORT/g nginx.conf >$PORT.conf; exec nginx -p . -e stderr -c $PORT.conf"]
    if way == "up":
        (folder / "up.toml").write_text(
            f'[[ward]]\nname = "app"\ncommand = {json.dumps(server)}\ncopies = {COPIES}\n{SERVE[protocol]}\n'
            f'[supervisor]\nlisten = "127.0.0.1:{free_port()}"\nhttp_listen = "127.0.0.1:{free_port()}"\n'
            f'[proxy]\nlisten = "127.0.0.1:{port}"\n'
        )
        return ["up", "--config", "up.toml"]

    members = [free_port() for _ in range(COPIES)]
    for member in members:
        servers.enter_context(running(folder, server, PORT=str(member)))
    kind = "--protocol=http" if protocol == "HTTP" else "--safe=*/Get"
    return ["proxy", f"--listen=127.0.0.1:{port}", kind, *(f"--member=127.0.0.1:{member}" for member in members)]


def count(wardkeep: str, way: str, protocol: str, keep: Path | None) -> int:
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as processes:
        folder = Path(name)
        port = free_port()
        callgrind = ["valgrind", "--tool=callgrind", "--separate-threads=yes", "--callgrind-out-file=counted"]
        command = [*callgrind, wardkeep, *arguments(way, protocol, port, folder, processes)]
        counted = processes.enter_context(running(folder, command))

        def ask(times: int) -> None:
            ask_http(port, times) if protocol == "HTTP" else ask_grpc(port, times, folder)

        def answers() -> bool:
            with contextlib.suppress(OSError):
                ask(1)
                return True
            return False

        def tell_callgrind(order: str) -> None:
            subprocess.run(["callgrind_control", order, str(counted.pid)], check=True, capture_output=True)

        until(answers, f"{way} answers under callgrind")
        ask(ROUNDS * REQUESTS)
        tell_callgrind("--zero")
        for _ in range(ROUNDS):
            ask(REQUESTS)
            tell_callgrind("--dump")

        serving = [
            {thread: text for thread in folder.glob(f"counted.{number}-*") if SERVES in (text := thread.read_text())}
            for number in range(1, ROUNDS + 1)
        ]
        assert all(serving), "no thread has served requests"
        least = min(serving, key=total)
        for thread in least if keep else []:
            shutil.copy(thread, keep / f"{way}-{protocol}")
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
