"""A copy of examples/own-project with labels, and checked load through its HTTP front."""

import collections
import contextlib
import http.client
import json
import os
import pathlib
import random
import shutil
import subprocess
import tempfile
import threading
import time

from helpers import ROOT, until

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
    """Returns the status, the body and the headers. A failure has its name as the status."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port + SHIFT, timeout=seconds)) as connection:
        try:
            connection.request(verb, path, body, headers or {})
            reply = connection.getresponse()
            return reply.status, reply.read(), reply.headers
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__, b"", {}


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
        ended = subprocess.run(line, shell=True, cwd=self.dir, capture_output=True, text=True, check=False)
        assert not check or ended.returncode == 0, f"{line}:\n{ended.stdout}{ended.stderr}"
        return ended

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


class Load(contextlib.AbstractContextManager):
    """About 20 requests a second. One in ten adds a note."""

    def __init__(self):
        self.notes, self.ends, self.stop = [], collections.Counter(), threading.Event()
        assert self.add() == "ok"
        self.threads = [threading.Thread(target=self.run, args=[random.Random(seed)]) for seed in range(4)]
        for thread in self.threads:
            thread.start()

    def add(self):
        status, body, _ = ask("POST", "/notes", text := str(time.time_ns()))
        if status != 200:
            return f"POST {status}"
        self.notes.append({"id": json.loads(body)["id"], "text": text})
        return "ok"

    def get(self, note):
        status, body, _ = ask("GET", f"/notes/{note['id']}")
        return f"GET {status}" if status != 200 else "ok" if json.loads(body) == note else "wrong"

    def run(self, dice):
        while not self.stop.wait(dice.uniform(0, 0.36)):
            end = self.add() if dice.random() < 0.1 else self.get(dice.choice(self.notes))
            self.ends[end] += 1

    def take(self):
        """The number of requests since the last time, and how they have failed."""
        ends, self.ends = self.ends, collections.Counter()
        return ends.total(), {end: count for end, count in ends.items() if end != "ok"}

    def __exit__(self, *args):
        self.stop.set()
        for thread in self.threads:
            thread.join()
