"""The program on each machine: `shop.py` serves HTTP, `shop.py grpc` serves gRPC, and `shop.py tick` only runs.

A reply names its machine, process and release. Each write adds a line with its ID to the file in NOTES.
So does a request for /fatal-ID, which then ends the process."""

import concurrent.futures
import http.server
import os
import socket
import sys
import time

WHO = f"{socket.gethostname()} {os.getpid()}-{time.time_ns()} {os.path.basename(os.getcwd())}"
HOST = os.environ.get("HOST", "127.0.0.1")


def note(text):
    with open(os.environ["NOTES"], "a") as notes:
        notes.write(f"{socket.gethostname()} {text}\n")


class Page(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        if self.path.startswith("/fatal-"):
            note(self.path)
            os._exit(1)
        self.send_response(200)
        self.send_header("X-By", WHO)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def do_POST(self):
        note("write " + self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.do_GET()

    def log_message(self, *_):
        pass


def serve_grpc():
    import grpc

    # The message `Text` of shop.proto: a tag, a length and the text.
    reply = bytes([0x0A, len(WHO)]) + WHO.encode()

    def read(_request, _context):
        return reply

    def write(request, _context):
        note("write " + request.decode())
        return reply

    handle = grpc.unary_unary_rpc_method_handler
    service = grpc.method_handlers_generic_handler("shop.Api", {"Read": handle(read), "Write": handle(write)})
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(8), [service])
    server.add_insecure_port(f"{HOST}:{os.environ['PORT']}")
    server.start()
    server.wait_for_termination()


match sys.argv[1:]:
    case ["grpc"]:
        serve_grpc()
    case ["tick"]:
        while True:
            note("tick")
            print("tick", flush=True)
            time.sleep(0.5)
    case _:
        http.server.ThreadingHTTPServer((HOST, int(os.environ["PORT"])), Page).serve_forever()
