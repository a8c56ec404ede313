"""Counts in its memory, and saves at its exit. Its migration adds 1000. The file /release may name a flaw."""

import fcntl
import http.server
import os
import pathlib
import signal
import sys
import threading
import time

RELEASE = pathlib.Path("/release").read_text()
SAVED = pathlib.Path("/saved/count")

fcntl.flock(os.open("/saved/lock", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
count = int(SAVED.read_text()) if SAVED.exists() else 0
if sys.argv[1:] == ["migrate"]:
    time.sleep(8 if RELEASE == "slow migration" else 0)
    if RELEASE == "migration fails":
        sys.exit("no such column")
    SAVED.write_text(str(count + 1000))
    sys.exit()
if RELEASE == "crashes":
    sys.exit("no such module")


class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        self.reply(RELEASE)

    def do_POST(self):
        global count
        count += 1
        self.reply(str(count))


server = http.server.HTTPServer(("", 8000), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever(0.05)
SAVED.write_text(str(count))
