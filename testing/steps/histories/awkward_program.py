"""A site that was written to run alone: program.py TRAIT...

It knows nothing of wardkeep. Its data is the files in ~/data, and each is a list of lines.
"""

import fcntl
import http.server
import os
import pathlib
import signal
import sys
import threading
import time

# Each release is a copy of this file with other values here.
RELEASE = 0
FLAW = ""

TRAITS = set(sys.argv[1:])
DATA = pathlib.Path.home() / "data"
# Longer than the delay of a hedge.
SLOW_SECONDS = 0.4

is_stopping = threading.Event()
in_memory = []


def append(name, line):
    with open(DATA / name, "a") as file:
        file.write(f"{line}\n")


def lines(name):
    return (DATA / name).read_text().splitlines() if (DATA / name).exists() else []


def orders():
    return list(in_memory) if "memory" in TRAITS else lines("orders")


def save():
    if "memory" in TRAITS:
        (DATA / "orders").write_text("".join(f"{order}\n" for order in in_memory))


def remind():
    """It reads once what it has sent, and remembers the rest."""
    sent = set(lines("reminders"))
    while True:
        is_last = is_stopping.wait(0.2)
        for order in set(orders()) - sent:
            append("reminders", order)
            sent.add(order)
        if is_last:
            return


def fork_mailer():
    """The child works until its pipe is closed. It has inherited the lock."""
    reading, writing = os.pipe()
    if pid := os.fork():
        os.close(reading)
        return pid, os.fdopen(writing, "w", buffering=1)
    os.close(writing)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    for order in os.fdopen(reading):
        time.sleep(0.2)
        append("mails", order.strip())
    os._exit(0)


class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *args):
        pass

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_GET(self):
        _, kind, name = (self.path + "/").split("/")[:3]
        if kind == "":
            return self.answer(500 if FLAW == "web fails" else 200)
        if kind == "logins" and name in lines("logins"):
            return self.answer(410)
        if kind not in ("logins", "pings", "votes"):
            return self.answer(404)
        append(kind, name)
        time.sleep(SLOW_SECONDS if name.endswith("0") else 0)
        return self.answer(200)

    def do_POST(self):
        order = self.path.rpartition("/")[2]
        if self.path == "/save":
            save()
        elif "memory" in TRAITS:
            in_memory.append(order)
        else:
            append("orders", order)
        if self.path != "/save" and self.server.mailer:
            print(order, file=self.server.mailer)
        self.answer(200)


def main():
    signal.signal(signal.SIGTERM, lambda *_: is_stopping.set())
    DATA.mkdir(exist_ok=True)
    database = os.environ["DATABASE_URL"] if "secrets" in TRAITS else "the database"
    print(f"release {RELEASE} connects to {database}", file=sys.stderr, flush=True)
    if FLAW == "web crashes":
        raise ConnectionError(f"no table orders in {database}")
    if "lock" in TRAITS:
        fcntl.flock(os.open(DATA.parent / "lock", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)

    in_memory.extend(lines("orders"))
    child, mailer = fork_mailer() if "children" in TRAITS else (None, None)
    server = http.server.ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler)
    server.daemon_threads = False
    server.mailer = mailer
    threads = [threading.Thread(target=server.serve_forever, args=[0.05])]
    threads += [threading.Thread(target=remind)] if "timer" in TRAITS else []
    for thread in threads:
        thread.start()

    is_stopping.wait()
    server.shutdown()
    server.server_close()
    for thread in threads:
        thread.join()
    if child:
        mailer.close()
        os.waitpid(child, 0)
    save()


main()
