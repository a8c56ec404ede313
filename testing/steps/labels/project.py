"""A copy of examples/own-project with labels, and checked load through its HTTP front."""

import contextlib
import json
import os
import pathlib
import shutil
import tempfile
import time

from rig import ROOT, web
from rig.checks import until
from rig.load import CountedLoad
from rig.processes import run

EXAMPLE = ROOT / "examples/own-project"
COMPOSE = os.environ.get("COMPOSE", "docker-compose")
# Runs with different values can share a machine.
SHIFT = int(os.environ.get("SHIFT", "0"))

# SIGUSR1 makes it fail its notes, and SIGUSR2 its health check, too.
BREAKABLE = """
def fail(*args):
    Pages.ask = lambda self, *args: self.reply(500, {})
def sicken(*args):
    Pages.do_GET = Pages.do_POST = lambda self: self.reply(500, {})
signal.signal(signal.SIGUSR1, fail)
signal.signal(signal.SIGUSR2, sicken)
Pages.version_string = lambda self: os.uname().nodename
Pages.do_PUT = lambda self: __import__("time").sleep(45) or self.reply(200, {})
Pages.do_HEAD = Pages.do_PUT
Pages.do_PATCH = lambda self: __import__("time").sleep(4) or self.reply(200, {})
Pages.log_request = lambda *args: None
print("the front is up", flush=True)
"""


def ask(verb, path, body=None, port=8000, headers=None, seconds=40):
    return web.ask(f"127.0.0.1:{port + SHIFT}", verb, path, body, headers, seconds=seconds)


class Project(contextlib.ExitStack):
    SOURCE = EXAMPLE

    def __init__(self, name):
        super().__init__()
        name += str(SHIFT or "")
        self.name, self.dir = name, pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()), name)
        shutil.copytree(self.SOURCE, self.dir)
        self.prepare()
        self.callback(lambda: self.shell(f"docker rmi {' '.join(self.kept_images())}", check=False))
        self.callback(self.compose, "down --volumes --remove-orphans --rmi local --timeout 1", check=False)

    def prepare(self):
        shutil.copy(self.dir / "labels.yml", self.dir / "docker-compose.override.yml")
        for port in (8000, 7480):
            self.edit("docker-compose.override.yml", f"{port}:{port}", f"{port + SHIFT}:{port}")
        self.edit("web.py", "with Server(", f"{BREAKABLE}with Server(")

    def kept_images(self):
        names = self.shell("docker images wardkeep-kept --format '{{.Repository}}:{{.Tag}}'").stdout.split()
        return [name for name in names if f":{self.name}." in name]

    def edit(self, file, old, new):
        text = (self.dir / file).read_text()
        assert old in text, old
        (self.dir / file).write_text(text.replace(old, new))

    def shell(self, line, check=True):
        return run(["/bin/sh", "-c", line], exits=0 if check else None, cwd=self.dir)

    def compose(self, line, check=True):
        return self.shell(f"{COMPOSE} {line}", check)

    def wardkeep(self, line, check=True):
        return self.shell(f"docker exec {self.containers('wardkeep', '--all')[0]} /wardkeep {line}", check)

    def containers(self, service, flags=""):
        labels = f"-f label=com.docker.compose.project={self.name} -f label=com.docker.compose.service={service}"
        return sorted(self.shell(f"docker ps {flags} {labels} --format '{{{{.Names}}}}'").stdout.split())

    def inspect(self, containers, field):
        return self.shell(f"docker inspect -f '{{{{{field}}}}}' {' '.join(containers)}").stdout.split()

    def images(self, service="web"):
        return set(self.inspect(self.containers(service, "--all"), ".Image"))

    def status(self):
        """Its exit code, and its first paragraph."""
        ended = self.wardkeep("status", check=False)
        return ended.returncode, " ".join(ended.stdout.split("\nsupervisor ")[0].split())

    def ready(self):
        """How many copies of each ward are ready."""
        wards = json.loads(self.wardkeep("ward ls -o json", check=False).stdout or "{}").get("wards", [])
        return {ward["ward"]: (ward["copies"] or {}).get("ready") for ward in wards}

    def until_ready(self, **copies):
        wanted = {"web": 3, "app": 3, "db": 1} | copies
        until(lambda: self.ready() == wanted, f"{wanted}")

    def build(self, text="note.text"):
        """Builds a new release of the front, which answers with this."""
        source = (self.dir / "web.py").read_text()
        self.edit("web.py", '"text": note.text}', f'"text": {text}}}  # {time.time()}\n            ')
        self.compose("build web")
        (self.dir / "web.py").write_text(source)


class Visitors(CountedLoad):
    """About 20 requests a second. One in ten adds a note."""

    def __init__(self):
        self.notes = []
        assert self.post() == "ok"
        super().__init__(self.request, longest_pause=0.36)

    def post(self):
        status, body, _ = ask("POST", "/notes", text := str(time.time_ns()))
        if status != 200:
            return f"POST {status}"
        self.notes.append({"id": json.loads(body)["id"], "text": text})
        return "ok"

    def get(self, note):
        status, body, _ = ask("GET", f"/notes/{note['id']}")
        return f"GET {status}" if status != 200 else "ok" if json.loads(body) == note else "wrong"

    def request(self, dice):
        return self.post() if dice.random() < 0.1 else self.get(dice.choice(self.notes))
