"""A site whose pages fail if its release has the file `broken`. A POST tells its release, its process and its variables."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def answer(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        self.answer(500 if os.path.exists("broken") else 200, "hello")

    def do_POST(self):
        about = {"/release": os.path.basename(os.getcwd()), "/pid": str(os.getpid())}
        self.answer(200, about.get(self.path) or os.environ.get(self.path[1:], "unset"))

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
