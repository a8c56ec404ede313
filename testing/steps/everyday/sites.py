"""An application under `wardkeep up`, with its releases and its visitors."""

import contextlib
import dataclasses
import functools
import http.client
import json
import os
import pathlib
import pty
import random
import re
import socket
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time

from releases import PRODUCTS, VISITS

SHOP = pathlib.Path(__file__).with_name("shop.py").read_text()
COMMANDS = {
    "shop": "shop.py",
    "datasette": "-m datasette {folder}/shop.db -p {{port}}",
    "pypiserver": "-m pypiserver run -i 127.0.0.1 -p {{port}} --disable-fallback {folder}/packages",
}
MIGRATE = "import os, sqlite3; sqlite3.connect(os.environ['DATABASE']).executescript(open('migration.sql').read())"


@functools.cache
def installed(package, version):
    folder = pathlib.Path(sys.prefix, "releases", f"{package}-{version}")
    if not folder.exists():
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
        subprocess.run([*pip, "--target", folder, f"{package}=={version}"], check=True)
    return folder


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


@dataclasses.dataclass
class Deploy:
    code: int
    text: str
    seconds: float
    answers: int


class Site(contextlib.ExitStack):
    def __init__(self, wardkeep, application):
        super().__init__()
        self.wardkeep, self.application = wardkeep, application
        self.dir = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="everyday-")))
        self.env = os.environ | {name: str(self.dir) for name in ("HOME", "WARDKEEP_TLS_DIR", "XDG_STATE_HOME")}
        self.env |= {"WARDKEEP_SUPERVISOR": f"http://{free_address()}", "DATABASE": f"{self.dir}/shop.db"}
        self.source, self.failed = SHOP, []

        with contextlib.closing(sqlite3.connect(self.dir / "shop.db")) as db, db:
            db.execute("CREATE TABLE product (name, price)")
            db.executemany("INSERT INTO product VALUES (?, ?)", [(name, 10 * len(name)) for name in PRODUCTS])
        (self.dir / "packages").mkdir()
        (self.dir / "packages/demo-1.0.tar.gz").write_bytes(bytes(1000))

    def link(self, folder):
        (self.dir / "next").symlink_to(folder)
        (self.dir / "next").rename(self.dir / "current")

    def write(self, source, migration="", in_place=False):
        if not in_place:
            self.link(tempfile.mkdtemp(dir=self.dir))
        (self.dir / "current/shop.py").write_text(source)
        (self.dir / "current/migration.sql").write_text(migration)
        self.source = source

    def edit(self, edit, source):
        assert edit.old in source, edit
        self.write(source.replace(edit.old, edit.new), edit.migration, edit.in_place)

    def up(self, keys=""):
        command = [sys.executable, *COMMANDS[self.application].format(folder=self.dir).split()]
        if self.application == "shop":
            keys += f"\nrelease_command = {json.dumps([sys.executable, '-c', MIGRATE])}"
        supervisor = self.env["WARDKEEP_SUPERVISOR"].removeprefix("http://")
        (self.dir / "wardkeep.toml").write_text(
            f"listen = '127.0.0.1:0'\n[supervisor]\nlisten = '{supervisor}'\nhttp_listen = '127.0.0.1:0'\n"
            f"[[ward]]\nname = 'app'\ndir = '{self.dir}/current'\ncommand = {json.dumps(command)}\ncopies = 2\n"
            f"serve = {{ protocol = 'http' }}\nsafe = ['/*']\n{keys}"
        )
        log = self.enter_context((self.dir / "up.log").open("w"))
        self.callback(self.enter_context(self.start("up", "--listen", "127.0.0.1:0", stdout=log, stderr=log)).terminate)
        end = time.monotonic() + 120
        while "2 of 2 ready" not in self.run("ward", "show", "app").text:
            assert time.monotonic() < end, (self.dir / "up.log").read_text()
            time.sleep(0.5)
        self.address = re.search(r"call +http://(\S+)", (self.dir / "up.log").read_text())[1]

    def start(self, *args, **streams):
        return subprocess.Popen([self.wardkeep, *args], cwd=self.dir, env=self.env, **streams)

    def run(self, *args):
        """Runs a command at a terminal, and says yes to each question."""
        ours, theirs = pty.openpty()
        begun, text = time.monotonic(), ""
        with self.start(*args, stdin=theirs, stdout=theirs, stderr=theirs) as process, open(ours, "r+b", 0) as terminal:
            os.close(theirs)
            with contextlib.suppress(OSError):
                while more := terminal.read(65536):
                    text += more.decode(errors="replace")
                    if text.endswith("[y/N] "):
                        terminal.write(b"y\n")
        return Deploy(process.returncode, text, time.monotonic() - begun, text.count("[y/N]"))

    def ask(self, visit):
        path, _, cookie = visit.partition(" ")
        verb, path = ("POST", "/orders") if path == "POST" else ("GET", path)
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=30)) as connection:
            try:
                connection.request(verb, path, headers={"Cookie": cookie} if cookie else {})
                reply = connection.getresponse()
                reply.read()
                if reply.status >= 500:
                    self.failed.append((visit, reply.status))
            except (OSError, http.client.HTTPException) as error:
                self.failed.append((visit, error))

    def visit(self, rate):
        """Each page has had one visitor. From now on, there are so many requests a second."""
        for visit in VISITS[self.application]:
            self.ask(visit)
        stop, dice = threading.Event(), random.Random(0)

        def run():
            while rate and not stop.wait(dice.expovariate(rate)):
                threading.Thread(target=self.ask, args=[dice.choice(VISITS[self.application])]).start()

        threading.Thread(target=run, daemon=True).start()
        self.callback(stop.set)
