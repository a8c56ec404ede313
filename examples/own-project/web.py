"""An HTTP front for the notes. It knows nothing of wardkeep."""

import json
import os
import select
import signal
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import grpc

protos, services = grpc.protos_and_services("notes.proto")
notes = services.NotesStub(grpc.insecure_channel(os.environ["NOTES"]))


class Pages(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        number = self.path.removeprefix("/notes/")
        if number.isdigit():
            self.ask(notes.Get, protos.Note(id=int(number)))
        else:
            self.reply(200 if self.path == "/healthz" else 404, {})

    def do_POST(self) -> None:
        self.ask(notes.Add, protos.Note(text=self.rfile.read(int(self.headers["Content-Length"])).decode()))

    def ask(self, method: Any, request: Any) -> None:
        try:
            # After a lost connection, gRPC pauses before it connects again, and would fail each call meanwhile.
            note = method(request, timeout=25, wait_for_ready=True)
            self.reply(200, {"id": note.id, "text": note.text})
        except grpc.RpcError as error:
            self.reply(404 if error.code() == grpc.StatusCode.NOT_FOUND else 500, {})

    def reply(self, status: int, content: object) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    # It finishes its requests before it exits.
    daemon_threads = False


with Server(("", 8000), Pages) as server:
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
    # Closing the port would reset the connections that wait to be accepted.
    deadline = time.monotonic() + 5
    while time.monotonic() < deadline and select.select([server], [], [], 0)[0]:
        server.handle_request()
