"""The programs of the site: app.py http | grpc | db

Servers note each write in the file `writes`. `db` serves nothing: it pulses, and prints numbered lines in two halves.
"""

import concurrent.futures
import http.server
import itertools
import os
import socket
import sys
import time
import urllib.request
import uuid

sessions = set()


def note_write(name):
    with open("writes", "a") as notes:
        print(name, file=notes)


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *args):
        pass

    def reply(self, status=200, cookie=None):
        self.send_response(status)
        if cookie:
            self.send_header("Set-Cookie", cookie)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def do_GET(self):
        path, _, seconds = self.path.partition("?")
        time.sleep(float(seconds or 0))
        if path == "/events":
            return self.send_events()
        return self.reply(403 if path == "/account" and self.headers["Cookie"] not in sessions else 200)

    def do_POST(self):
        path, _, seconds = self.path.partition("?")
        name = self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(float(seconds or 0))
        if path == "/login":
            sessions.add(cookie := f"sid={uuid.uuid4().hex}")
            return self.reply(cookie=cookie)
        if path == "/relay" and "WARDKEEP_PROXY" in os.environ:
            call = urllib.request.Request(f"http://{os.environ['WARDKEEP_PROXY']}/write", name, {"Host": "inner"})
            urllib.request.urlopen(call, timeout=30).close()
        else:
            note_write(name.decode())
        return self.reply()

    def send_events(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("X-Accel-Buffering", "no")
        self.send_header("Connection", "close")
        self.end_headers()
        while True:
            self.wfile.write(b"data: tick\n\n")
            time.sleep(0.2)


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 512

    def handle_error(self, request, address):
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, address)


def serve_http():
    Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()


def serve_grpc():
    import grpc

    def put(name, _):
        note_write(name[2:].decode())
        return b""

    methods = {"Get": lambda *_: b"", "Put": put}
    handlers = {name: grpc.unary_unary_rpc_method_handler(method) for name, method in methods.items()}
    service = grpc.method_handlers_generic_handler("shop.Stock", handlers)
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(8), [service])
    server.add_insecure_port(os.environ["WARDKEEP_ADDRESS"])
    server.start()
    server.wait_for_termination()


def run_db():
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    manager.connect(os.environ["NOTIFY_SOCKET"])
    manager.send(b"READY=1")
    for number in itertools.count():
        os.write(1, f"line {number}".encode())
        time.sleep(0.02)
        os.write(1, b" ends\n")
        if number % 25 == 0:
            manager.send(b"WATCHDOG=1")


{"http": serve_http, "grpc": serve_grpc, "db": run_db}[sys.argv[1]]()
