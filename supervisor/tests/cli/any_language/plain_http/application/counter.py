"""A site that cannot run twice. It counts in its memory, and saves the count when it stops.

A file in its release's folder makes a bad release of it. The file `../no-database` fails the writes of each release.
"""

import fcntl
import http.server
import os
import pathlib
import signal
import sys
import threading

RELEASE = pathlib.Path.cwd().name
SAVED = pathlib.Path("../count")

fcntl.flock(os.open("../lock", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
count = int(SAVED.read_text()) if SAVED.exists() else 0
if sys.argv[1:] == ["migrate"]:
    print("migrating with", os.environ["PASSWORD"])
    SAVED.write_text(str(count + 1000))
    sys.exit()
if os.path.exists("crashes") or os.environ["PASSWORD"] == "wrong":
    sys.exit(f"cannot log in with {os.environ['PASSWORD']}")


class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, text, fails):
        self.send_response(500 if fails else 200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        self.reply(RELEASE, os.path.exists("pages-fail"))

    def do_POST(self):
        global count
        fails = os.path.exists("writes-fail") or os.path.exists("../no-database")
        count += not fails
        self.reply(str(count), fails)


server = http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever(0.05)
if os.path.exists("../full-disk"):
    sys.exit("the count cannot be saved")
SAVED.write_text(str(count))
