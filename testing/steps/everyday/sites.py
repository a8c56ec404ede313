"""An application under `wardkeep up`, with its releases and its visitors."""

import contextlib
import dataclasses
import functools
import json
import os
import pathlib
import pty
import random
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time

from releases import PRODUCTS, VISITS
from rig import web
from rig.fleet import Fleet
from rig.load import Load
from rig.sandbox import link_current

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


@dataclasses.dataclass
class Deploy:
    code: int
    text: str
    seconds: float
    answers: int


class Site(Fleet):
    def __init__(self, wardkeep, application):
        super().__init__(wardkeep, "everyday-")
        self.application = application
        self.env |= {"HOME": str(self.dir), "DATABASE": f"{self.dir}/shop.db"}
        self.env["WARDKEEP_SUPERVISOR"] = f"http://{self.supervisor}"
        self.source, self.failed = SHOP, []

        with contextlib.closing(sqlite3.connect(self.dir / "shop.db")) as db, db:
            db.execute("CREATE TABLE product (name, price)")
            db.executemany("INSERT INTO product VALUES (?, ?)", [(name, 10 * len(name)) for name in PRODUCTS])
        (self.dir / "packages").mkdir()
        (self.dir / "packages/demo-1.0.tar.gz").write_bytes(bytes(1000))

    def link(self, folder):
        link_current(self.dir, folder)

    def install(self, source, migration="", in_place=False):
        if not in_place:
            self.link(tempfile.mkdtemp(dir=self.dir))
        (self.dir / "current/shop.py").write_text(source)
        (self.dir / "current/migration.sql").write_text(migration)
        self.source = source

    def edit(self, edit, source):
        assert edit.old in source, edit
        self.install(source.replace(edit.old, edit.new), edit.migration, edit.in_place)

    def start(self, keys=""):
        command = [sys.executable, *COMMANDS[self.application].format(folder=self.dir).split()]
        if self.application == "shop":
            keys += f"\nrelease_command = {json.dumps([sys.executable, '-c', MIGRATE])}"
        (self.dir / "wardkeep.toml").write_text(
            f"listen = '127.0.0.1:0'\n[supervisor]\nlisten = '{self.supervisor}'\nhttp_listen = '127.0.0.1:0'\n"
            f"[[ward]]\nname = 'app'\ndir = '{self.dir}/current'\ncommand = {json.dumps(command)}\ncopies = 2\n"
            f"serve = {{ protocol = 'http' }}\nsafe = ['/*']\n{keys}"
        )
        self.up("--listen", "127.0.0.1:0")
        self.await_copies("app", 2, pause=0.5)
        self.address = self.entrance()

    def type(self, *args):
        """Runs a command at a terminal, and says yes to each question."""
        ours, theirs = pty.openpty()
        begun, text = time.monotonic(), ""
        streams = {"stdin": theirs, "stdout": theirs, "stderr": theirs}
        with (
            subprocess.Popen([self.binary, *args], cwd=self.dir, env=self.env, **streams) as process,
            open(ours, "r+b", 0) as terminal,
        ):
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
        status = web.ask(self.address, verb, path, headers={"Cookie": cookie} if cookie else {}, seconds=30).status
        if isinstance(status, str) or status >= 500:
            self.failed.append((visit, status))

    def visit(self, rate):
        """Each page has had one visitor. From now on, there are so many requests a second."""
        for visit in VISITS[self.application]:
            self.ask(visit)
        dice = random.Random(0)

        def add_visitor():
            threading.Thread(target=self.ask, args=[dice.choice(VISITS[self.application])]).start()

        if rate:
            self.enter_context(Load()).repeat(add_visitor, lambda: dice.expovariate(rate))
