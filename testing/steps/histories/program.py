"""The application of a history: program.py PROJECT ROLE [SECONDS]

The roles are web, tasks, worker, migration, setup and backup. Each process notes what it does in ~/notes, and knows nothing of
wardkeep but its address. At SIGTERM it finishes its work, and then exits.
"""

import concurrent.futures
import contextlib
import itertools
import json
import os
import signal
import sys
import threading
import time

# Each release is a copy of this file with other values here.
RELEASE = 0
FLAW = ""

PROJECT = sys.argv[1]
ROLE = sys.argv[2]
SECONDS = float(sys.argv[3]) if len(sys.argv) > 3 else 0
HOME = os.environ["HOME"]
BALLAST = b"x" * (int(os.environ.get("WEB_MIB", "0")) << 20) if ROLE == "web" else b""

is_stopping = threading.Event()
in_progress = set()


def note(event, **fields):
    line = json.dumps({"at": time.monotonic(), "pid": os.getpid(), "event": event, **fields})
    with open(f"{HOME}/notes", "a") as notes:
        notes.write(line + "\n")


def work(name, seconds):
    """Does something that must be neither repeated nor cut off."""
    in_progress.add(name)
    note("begin", name=name, at_once=len(in_progress))
    time.sleep(seconds)
    note("end", name=name)
    in_progress.discard(name)


def is_broken():
    return (FLAW == "web fails" and ROLE == "web") or os.path.exists(f"{HOME}/broken-{os.getpid()}")


def read():
    end = time.monotonic() + 5
    while os.path.exists(f"{HOME}/slow-{PROJECT}") and time.monotonic() < end:
        time.sleep(0.1)
    time.sleep(0.01)


def write(text):
    name, seconds = text.split()
    work(name, float(seconds))


def serve_http():
    import http.server

    requests = set()

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def log_message(self, *args):
            pass

        def do_GET(self):
            if self.path == "/events":
                self.send_events()
            else:
                self.answer(read)

        def do_POST(self):
            text = self.rfile.read(int(self.headers["Content-Length"])).decode()
            self.answer(lambda: write(text))

        def answer(self, act):
            requests.add(self)
            try:
                fails = is_broken()
                if not fails:
                    act()
                self.send_response(500 if fails else 200)
                self.send_header("X-Instance", str(os.getpid()))
                self.send_header("Content-Length", "5")
                self.end_headers()
                self.wfile.write(b"hello")
            finally:
                requests.discard(self)

        def send_events(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/event-stream")
            self.send_header("Connection", "close")
            self.end_headers()
            while not is_stopping.wait(0.5):
                self.wfile.write(b"data: tick\n\n")

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 128

        def handle_error(self, request, address):
            if not isinstance(sys.exception(), ConnectionError):
                super().handle_error(request, address)

    server = Server(("127.0.0.1", int(os.environ["PORT"])), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    note("ready")
    is_stopping.wait()
    while requests:
        time.sleep(0.05)


def serve_grpc(service):
    import grpc

    def method(act):
        def handle(request, context):
            if is_broken():
                context.abort(grpc.StatusCode.INTERNAL, "the pool of connections is broken")
            # The message has one short text.
            act(request[2:].decode())
            return b""

        return grpc.unary_unary_rpc_method_handler(handle)

    methods = {"Read": method(lambda _: read()), "Write": method(write)}
    with concurrent.futures.ThreadPoolExecutor(64) as threads:
        server = grpc.server(threads, [grpc.method_handlers_generic_handler(service, methods)])
        server.add_insecure_port(os.environ["WARDKEEP_ADDRESS"])
        server.start()
        note("ready")
        is_stopping.wait()
        server.stop(60).wait()


def call_web():
    import http.client

    began = time.monotonic()
    with contextlib.closing(http.client.HTTPConnection(os.environ["WARDKEEP_PROXY"], timeout=3)) as connection:
        try:
            connection.request("GET", "/page", headers={"Host": "web"})
            outcome = connection.getresponse().status
        except (OSError, http.client.HTTPException) as error:
            outcome = type(error).__name__
    note("call", began=began, outcome=outcome)


def run_worker():
    note("ready")
    if FLAW == "worker crashes" and not is_stopping.wait(int(os.environ["CRASH_AFTER"])):
        crash()
    for number in itertools.count():
        if is_stopping.is_set():
            return
        work(f"task-{os.getpid()}-{number}", SECONDS)
        if os.environ["PROTOCOL"] == "http" and not is_stopping.is_set():
            call_web()


def crash():
    note("crash")
    sys.exit("ImportError: no module named mail")


def stop(*_):
    note("stop")
    is_stopping.set()


def main():
    signal.signal(signal.SIGTERM, stop)
    note("start", project=PROJECT, role=ROLE, release=RELEASE, flaw=FLAW, secret=int(os.environ["SECRET"]))
    if ROLE == "web" and FLAW == "web crashes":
        crash()

    if ROLE == "worker":
        run_worker()
    elif ROLE == "tasks":
        serve_grpc("shop.Tasks")
    elif ROLE == "web" and os.environ["PROTOCOL"] == "grpc":
        serve_grpc("shop.Web")
    elif ROLE == "web":
        serve_http()
    else:
        work(f"{ROLE}-{os.getpid()}", SECONDS)
        if FLAW == "migration fails" and ROLE != "backup":
            crash()


main()
