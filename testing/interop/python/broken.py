#!/usr/bin/env python3
"""A ward whose first copy passes its health checks, and answers calls wrongly. Other copies become worker.py.

    python3 broken.py closes|no-status|bad-details|html MARKER_FILE
"""

import os
import pathlib
import socketserver
import struct
import sys

DATA, HEADERS, SETTINGS, PING = 0, 1, 4, 6
END_STREAM, ACK, END_HEADERS = 1, 1, 4
HEAD = {":status": "200", "content-type": "application/grpc"}
TRAILERS = {"no-status": {"x-done": "yes"}, "bad-details": {"grpc-status": "5", "grpc-status-details-bin": "%%%"}}
_, fault, marker = sys.argv


class Http2(socketserver.StreamRequestHandler):
    def send(self, kind, flags, stream, payload=b""):
        self.wfile.write(struct.pack(">IBBI", len(payload), kind, flags, stream)[1:] + payload)

    def headers(self, stream, fields, flags=0):
        block = "".join(f"\0{chr(len(key))}{key}{chr(len(value))}{value}" for key, value in fields.items())
        self.send(HEADERS, END_HEADERS | flags, stream, block.encode())

    def handle(self):
        self.rfile.read(24)
        self.send(SETTINGS, 0, 0)
        while head := self.rfile.read(9):
            length, kind, flags, stream = struct.unpack(">IBBI", b"\0" + head)
            payload = self.rfile.read(length)
            if kind in (SETTINGS, PING) and not flags:
                self.send(kind, ACK, 0, payload if kind == PING else b"")
            elif kind != DATA or not payload:
                continue
            elif length == 5:  # the empty message of a health check
                self.headers(stream, HEAD | {"grpc-status": "12"}, END_STREAM)
            elif fault == "closes":
                return
            elif fault == "html":
                self.headers(stream, {":status": "502", "content-type": "text/html"}, END_STREAM)
            else:
                self.headers(stream, HEAD)
                self.send(DATA, 0, stream, bytes(5))
                self.headers(stream, TRAILERS[fault], END_STREAM)


try:
    pathlib.Path(marker).touch(exist_ok=False)
except FileExistsError:
    worker = pathlib.Path(__file__).with_name("worker.py")
    os.execv(sys.executable, [sys.executable, worker, os.environ["WARDKEEP_ADDRESS"], "no-reflection"])
socketserver.ThreadingUnixStreamServer(os.environ["WARDKEEP_SOCKET"], Http2).serve_forever()
