"""A small shop with pages, a JSON API, a login and a database. releases.py edits this file."""

import contextlib
import datetime
import hashlib
import json
import os
import secrets
import sqlite3
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SCRIPT = "document.title = 'ready'"
STYLE = "body { color: black }"
ASSETS = {
    f"/static/app.{hashlib.sha1(SCRIPT.encode()).hexdigest()[:12]}.js": ("text/javascript", SCRIPT),
    f"/static/site-{hashlib.sha1(STYLE.encode()).hexdigest()[:8].upper()}.css": ("text/css", STYLE),
}


def products():
    with contextlib.closing(sqlite3.connect(os.environ["DATABASE"])) as db:
        return dict(db.execute("SELECT name, price FROM product"))


def page(title, text):
    script, style = ASSETS
    lines = [
        f'<link rel="stylesheet" href="{style}">',
        f'<script src="{script}"></script>',
        f"<h1>{title}</h1>",
        f"<main>{text}</main>",
        f'<input type="hidden" name="csrf" value="{secrets.token_hex()}">',
        f"<small>{datetime.datetime.now(datetime.UTC):%H:%M:%S}</small>",
        "<footer>Acme Ltd</footer>",
    ]
    return 200, "text/html", "\n".join(lines)


def data(value):
    return 200, "application/json", json.dumps(value)


def answer(path, has_login):
    folder, _, name = path.rpartition("/")
    if path in ASSETS:
        return 200, *ASSETS[path]
    if path == "/":
        return page("Shop", ", ".join(products()))
    if path == "/about":
        return page("About", "We sell furnitur.")
    if path == "/account":
        return page("Account", "No orders") if has_login else (401, "text/plain", "log in")
    if path == "/offers":
        return page("Offers", 1 / 0)
    if folder == "/p":
        return page(name, f"{products()[name]} EUR")
    if folder == "/api/products":
        return data({"name": name, "price": products()[name], "tax": 19, "at": time.time()})
    return 404, "text/plain", "not found"


class Handler(BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_GET(self):
        try:
            self.reply(*answer(self.path.partition("?")[0], "user=" in self.headers.get("Cookie", "")))
        except (ArithmeticError, LookupError, sqlite3.Error) as error:
            self.reply(500, "text/plain", repr(error))

    def do_POST(self):
        self.reply(201, "text/plain", "ordered")

    def reply(self, status, kind, text):
        self.send_response(status)
        for name, value in {"Content-Type": kind, "Content-Length": len(text), "Cache-Control": "no-store"}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *args):
        pass


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
