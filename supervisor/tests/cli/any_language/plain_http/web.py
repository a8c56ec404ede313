"""An HTTP/1.1 server that does what the first part of a path says. It needs only the standard library.

A word in the file `flaw` makes a bad release of it.
"""

import contextlib
import fcntl
import hashlib
import http.client
import itertools
import json
import os
import pathlib
import random
import select
import signal
import socket
import socketserver
import time
import traceback
import urllib.parse
from http.server import BaseHTTPRequestHandler

FLAW = pathlib.Path("flaw").read_text() if os.path.exists("flaw") else ""
SCRIPT = f"/static/app.{hashlib.sha1(FLAW.encode()).hexdigest()[:12]}.js"
messages = itertools.count()
is_broken = False
sessions = set()
leaked = []


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def __getattr__(self, name):
        if name.startswith("do_"):
            return self.answer
        raise AttributeError(name)

    def log_message(self, *args):
        pass

    def handle_expect_100(self):
        if self.path != "/refuse":
            return super().handle_expect_100()
        self.refuse("")
        return False

    def answer(self):
        if "X-Seed" in self.headers:
            return self.at_random(random.Random(self.headers["X-Seed"]))
        if is_broken:
            self.read_body()
            return self.reply("<h1>our own page</h1>", 500)
        if os.path.exists("maintenance"):
            return self.reply("back soon", 503, headers=[("Retry-After", 60)])
        url = urllib.parse.urlsplit(self.path)
        action = getattr(self, "on_" + url.path.strip("/").split("/")[0], None)
        return action(url.query) if action else self.reply("no such page", 404)

    def read_body(self):
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def head(self, status, headers):
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()

    def reply(self, text, status=200, kind="text/plain", headers=()):
        self.head(status, [("Content-Type", kind), ("Content-Length", len(text)), *headers])
        self.wfile.write(text.encode())

    def at_random(self, dice):
        """The header `Saw` says what has arrived."""
        headers = [(name.lower(), value) for name, value in self.headers.items()]
        saw = [self.command, self.requestline.split(" ")[1], headers, hashlib.sha1(self.read_body()).hexdigest()]
        status = dice.choice([200, 200, 201, 204, 206, 301, 304, 400, 401, 404, 418, 429, 500, 503, 599])
        choices = [("Set-Cookie", "a=1; Path=/"), ("Set-Cookie", "b=2"), ("Location", "http://x.test/?a=%2F")]
        choices += [("ETag", '"x"'), ("X-Empty", ""), ("X-Latin", "caf\xe9"), ("X-Long", "x" * 20000), ("Vary", "*")]
        choices += [("Grpc-Status", "5"), ("Content-Type", "application/grpc"), ("Content-Encoding", "br")]
        headers = [("Saw", json.dumps(saw)), *dice.choices(choices, k=dice.randrange(5))]
        body = dice.randbytes(dice.choice([0, 1, 100, 16384, 70000, 300000]))
        framing = "none" if status in (204, 304) else dice.choice(["length", "length", "chunks", "close"])
        if framing == "length":
            headers.append(("Content-Length", len(body)))
        elif framing == "chunks":
            headers.append(("Transfer-Encoding", "chunked"))
            parts = [body[at : at + 9000] for at in range(0, len(body), 9000)] + [b""]
            body = b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in parts)
        elif framing == "close":
            headers.append(("Connection", "close"))
        self.head(status, headers)
        if framing != "none" and self.command != "HEAD":
            self.wfile.write(body)

    def on_pid(self, _):
        self.read_body()
        self.reply(str(os.getpid()))

    def on_headers(self, _):
        self.reply(str(self.headers).lower())

    def on_break(self, _):
        global is_broken
        is_broken = True
        self.on_pid("")

    def on_race(self, file):
        """The first request waits until it is cancelled."""
        if self.is_hedge(file):
            return self.reply("won")
        if not self.gets_hedge(file):
            return self.reply("alone")
        select.select([self.connection], [], [])
        pathlib.Path(file).write_text("cancelled")

    def on_stall(self, file):
        """The first request hangs after its headers."""
        self.head(200, [("Transfer-Encoding", "chunked")])
        body = b"second" if self.is_hedge(file) else b"first"
        if body == b"first":
            select.select([self.connection], [], [], 3)
        self.wfile.write(b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body))

    def is_hedge(self, file):
        try:
            pathlib.Path(file).touch(exist_ok=False)
        except FileExistsError:
            pathlib.Path(file).write_text("hedged")
            return True
        return False

    def gets_hedge(self, file):
        """Waits for it. If none comes, the next request is a first one again."""
        for _ in range(1000):
            if pathlib.Path(file).read_text():
                return True
            time.sleep(0.01)
        os.remove(file)
        return False

    def on_note(self, file):
        self.read_body()
        with open(file, "a") as notes:
            print(os.getpid(), file=notes)
        time.sleep(0.3)
        self.reply("noted")

    on_login = on_note

    def on_alone(self, _):
        """Fails if another such request is in progress at this process."""
        with open(f"alone-{os.getpid()}", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            time.sleep(0.1)
        self.on_pid("")

    def on_save(self, seconds):
        pathlib.Path("saving").touch()
        time.sleep(float(seconds))
        self.reply("saved")

    def on_search(self, _):
        while os.path.exists("slow"):
            time.sleep(0.05)
        self.reply("found")

    def on_notes(self, file):
        time.sleep(0.03 if FLAW == "reads late" else 0)
        self.reply(pathlib.Path(file).read_text())

    def on_die(self, file):
        with open(file, "a") as notes:
            print(os.getpid(), file=notes)
        os._exit(1)

    def on_freeze(self, file):
        """The first request freezes its server, after that has had time to answer a check."""
        if not self.is_hedge(file):
            time.sleep(3)
            os.kill(os.getpid(), signal.SIGSTOP)
            time.sleep(60)
        self.reply("second")

    def on_count(self, _):
        self.reply(str(len(self.read_body())))

    def on_store(self, _):
        pathlib.Path("receiving").touch()
        pathlib.Path("received").write_bytes(self.read_body())
        self.reply("stored")

    def on_file(self, name):
        body = pathlib.Path(name).read_bytes()
        self.head(200, [("Content-Length", len(body))])
        self.wfile.write(body)
        pathlib.Path("sent").touch()

    def on_files(self, _):
        """Uses up the files that this process may open, but for one."""
        with contextlib.suppress(OSError):
            while True:
                leaked.append(os.dup(1))
        os.close(leaked.pop())
        self.on_pid("")

    def refuse(self, _):
        self.close_connection = True
        self.reply("too large", 413)

    on_refuse = refuse

    def on_events(self, file):
        """The second event comes when the file exists."""
        self.head(200, [("Content-Type", "text/event-stream"), ("Connection", "close")])
        self.wfile.write(b"data: first\n\n")
        while not os.path.exists(file):
            time.sleep(0.01)
        self.wfile.write(b"data: second\n\n")

    def on_echo(self, _):
        self.head(101, [("Connection", "upgrade"), ("Upgrade", "websocket")])
        self.close_connection = True
        while line := self.rfile.readline():
            self.wfile.write(line.upper())

    def on_hangup(self, _):
        """Closes the connection when the next request arrives, as at the end of a keep-alive timeout."""
        self.on_pid("")
        if not select.select([self.connection], [], [], 0.03)[0]:
            select.select([self.connection], [], [])
            self.close_connection = True

    def on_ask(self, host):
        way_out = http.client.HTTPConnection(os.environ["WARDKEEP_PROXY"])
        way_out.request("GET", "/headers", headers={"Host": host})
        reply = way_out.getresponse()
        self.reply(reply.read().decode(), reply.status)

    def on_enter(self, _):
        sessions.add(session := f"sid={random.getrandbits(64):x}")
        self.reply(str(os.getpid()), headers=[("Set-Cookie", f"{session}; Path=/")])

    def on_account(self, seconds):
        if sessions.isdisjoint(self.headers.get("Cookie", "").split("; ")):
            return self.reply("", 302, headers=[("Location", "/enter")])
        time.sleep(float(seconds or 0))
        return self.on_pid("")

    def on_fail(self, file):
        with open(file, "a") as notes:
            print(os.getpid(), file=notes)
        self.reply("bad record", 500)

    def on_raise(self, _):
        try:
            raise LookupError(f"nothing for {self.path.split('/')[2]}")
        except LookupError:
            traceback.print_exc()
            self.reply("sorry", 500)

    def on_fault(self, query):
        """The query is NAME-FAULT, and only the first run of each meets its fault. Each run is noted."""
        with open("runs", "a") as notes:
            print(query, file=notes)
        fault = query.split("-")[1]
        if fault == "always":
            return self.reply("sorry", 500)
        if self.is_hedge(query):
            return self.reply("second")
        if fault == "dies":
            # Otherwise the listener may outlast this connection, and take an attempt that nobody notes.
            self.server.socket.shutdown(socket.SHUT_RDWR)
            os._exit(1)
        if fault == "hangs":
            select.select([self.connection], [], [], 5)
        return self.reply("first", 500 if fault == "fails" else 200)

    def on_first(self, query):
        """The first request is served long after a second one has got the status in the query."""
        if self.is_hedge(query):
            return self.reply("", int(query))
        if not self.gets_hedge(query):
            return self.reply("alone")
        time.sleep(1.3)
        return self.reply("first")

    def on_health(self, _):
        """As in a framework that is set up for production."""
        if self.headers["Host"] != "shop.test":
            return self.reply("unknown host", 400)
        if self.headers["X-Forwarded-Proto"] != "https":
            return self.reply("", 301, headers=[("Location", "https://shop.test/health")])
        return self.reply("well")

    def on_last(self, _):
        self.on_pid("")
        os._exit(0)

    def on_raw(self, head):
        self.wfile.write(f"HTTP/1.1 {urllib.parse.unquote(head)}\n\nok".replace("\n", "\r\n").encode())

    def on_shop(self, _):
        page = f'<script src="{SCRIPT}"></script>\n<footer>{"secret-group" if "footer" in FLAW else "ltd"}</footer>'
        self.reply(page, kind="text/html")

    def on_static(self, _):
        is_there = self.path == SCRIPT and "scriptless" not in FLAW
        self.reply("", 200 if is_there else 404, "text/javascript")

    def on_admin(self, _):
        self.reply("", 200 if "open" in FLAW else 302, headers=[("Location", "/login")])

    def on_inbox(self, _):
        """Each request takes a message of this process."""
        self.reply(str(next(messages)))

    def on_users(self, _):
        user = {"name": "secret-bob" if FLAW == "name" else "secret-ann", "token": random.random()}
        self.reply(json.dumps(user), kind="application/json")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = socket.SOMAXCONN

    def handle_error(self, *args):
        pass


if FLAW == "locks":
    fcntl.flock(os.open("lock", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
server = Server(("127.0.0.2" if FLAW == "elsewhere" else "127.0.0.1", int(os.environ["PORT"])), Handler)
if FLAW == "import":
    # Like gunicorn, it has opened its port before it loads the application.
    select.select([server], [], [])
    time.sleep(1)
    raise ModuleNotFoundError("No module named 'shop'")
server.serve_forever()
