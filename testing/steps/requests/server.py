"""An HTTP or gRPC server that fails now and then. It notes each run of a request in the file `runs`."""

import concurrent.futures
import os
import random
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import grpc

RUNS = os.open("runs", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
PORT = int(os.environ["PORT"])
FAULTS = {"none": 93, "fails": 3, "hangs": 3, "hangs_up": 1}


def run(name: str) -> str:
    [fault] = random.choices(list(FAULTS), list(FAULTS.values()))
    os.write(RUNS, f"{name}\n".encode())
    time.sleep(0.4 if fault == "hangs" else 0.005)
    return fault


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        fault = run(self.path.rpartition("/")[2])
        if fault == "hangs_up":
            self.close_connection = True
            return
        self.send_response_only(500 if fault == "fails" else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self) -> None:
        self.do_GET()


def call(request: bytes, context: grpc.ServicerContext) -> bytes:
    if run(request.decode()) == "fails":
        context.abort(grpc.StatusCode.INTERNAL, "sorry")
    return b""


if sys.argv[1] == "http":
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
else:
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(32))
    methods = dict.fromkeys(["GET", "POST"], grpc.unary_unary_rpc_method_handler(call))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("shop.Cart", methods)])
    server.add_insecure_port(f"127.0.0.1:{PORT}")
    server.start()
    server.wait_for_termination()
