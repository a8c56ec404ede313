"""A supervisor, three nodes with `thumbs.py`, a proxy, and callers that check each answer."""

import collections
import contextlib
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any, TypeVar

import grpc

HERE = pathlib.Path(__file__).resolve().parent
NODES = ["n1", "n2", "n3"]
PROTO_EDITS = {"renumbered": ("width = 1", "width = 7"), "no-save": ("rpc Save(Picture) returns (Thumb);", "")}
T = TypeVar("T")
protos, services = grpc.protos_and_services("thumbs.proto")


def until(find: Callable[[], T | None], what: str) -> T:
    end = time.monotonic() + 120
    while not (found := find()):
        if time.monotonic() > end:
            sys.exit(f"waited too long for {what}")
        time.sleep(0.05)
    return found


def program(given: str | None) -> str:
    """The command `wardkeep`. Unless it is given, cargo builds it."""
    if given:
        return os.path.abspath(given)
    root = HERE.parent.parent
    subprocess.run(["cargo", "build", "--locked", "--bin", "wardkeep"], cwd=root, check=True)
    return str(root / os.environ.get("CARGO_TARGET_DIR", "target") / "debug" / "wardkeep")


class Fleet(contextlib.ExitStack):
    def __init__(self, wardkeep: str) -> None:
        super().__init__()
        self.wardkeep, self.releases = wardkeep, itertools.count(1)
        self.dir = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.env = os.environ | {"WARDKEEP_TLS_DIR": str(self.dir), "XDG_STATE_HOME": str(self.dir)}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.supervisor = "127.0.0.1:0"
        # The calls by the release that has answered, or as "failed" or "wrong", and the time that each took.
        self.calls = collections.Counter[str]()
        self.times: list[float] = []
        # The failed calls by their status.
        self.failures = collections.Counter[str]()

    def start(self, name: str, *args: str) -> None:
        with open(self.dir / f"{name}.log", "w") as log:
            process = subprocess.Popen([self.wardkeep, *args], env=self.env, stdin=subprocess.DEVNULL, stderr=log)
        self.processes[name] = self.enter_context(process)
        self.callback(process.terminate)

    def logged(self, name: str, pattern: str) -> str:
        return until(lambda: re.search(pattern, (self.dir / f"{name}.log").read_text()), name)[1]

    def start_supervisor(self) -> None:
        places = ["--listen", self.supervisor, "--http-listen", "off", "--data-dir", str(self.dir / "data")]
        self.start("supervisor", "serve", "supervisor", *places)
        self.supervisor = self.env["WARDKEEP_SUPERVISOR"] = self.logged("supervisor", r"address=(\S+)")

    def start_node(self, name: str) -> None:
        ward = f'name = "thumbs"\ncommand = ["{sys.executable}", "thumbs.py"]\ndir = "{self.dir}/current"\n'
        file = self.dir / f"{name}.toml"
        file.write_text(f'name = "{name}"\n[[ward]]\n{ward}serve = true\ncopies = 2\nenv = {{ NODE = "{name}" }}\n')
        self.start(name, "serve", "node", "--listen", "127.0.0.1:0", "--config", str(file))

    def begin(self) -> None:
        """Starts all with a good release, and makes 100 calls a second."""
        self.release("none 0")
        self.start_supervisor()
        for name in NODES:
            self.start_node(name)
        self.wait_until_ready()
        self.start("proxy", "proxy", "--listen", "127.0.0.1:0")
        channel = self.enter_context(grpc.insecure_channel(self.logged("proxy", r"serving gRPC on (\S+)")))
        stop = threading.Event()
        caller = threading.Thread(target=self.keep_calling, args=(services.ThumbsStub(channel), stop))
        caller.start()
        self.callback(caller.join)
        self.callback(stop.set)
        until(lambda: len(self.times) > 200, "the first calls")

    def wait_until_ready(self) -> None:
        def ready() -> list[int]:
            wards = self.json("ward", "ls").get("wards", [])
            return [ward["copies"]["ready"] for ward in wards if ward["state"] == "running"]

        until(lambda: ready() == [2] * len(NODES), "all copies")

    def release(self, flaw: str) -> str:
        """Makes a folder for a new release, and moves the link `current` to it. Returns its name."""
        folder = self.dir / f"v{next(self.releases)}"
        folder.mkdir()
        for file in ["thumbs.py", "thumbs.proto"]:
            shutil.copy(HERE / file, folder)
        (folder / "flaw").write_text(flaw)
        if edit := PROTO_EDITS.get(flaw.split()[0]):
            (folder / "thumbs.proto").write_text((HERE / "thumbs.proto").read_text().replace(*edit, 1))
        (self.dir / "next").symlink_to(folder.name)
        (self.dir / "next").replace(self.dir / "current")
        return folder.name

    def json(self, *args: str) -> Any:
        ran = subprocess.run([self.wardkeep, *args, "-o", "json"], env=self.env, capture_output=True, check=False)
        return json.loads(ran.stdout or ran.stderr)

    def keep_calling(self, stub: Any, stop: threading.Event) -> None:
        due = time.monotonic()
        while not stop.wait(due - time.monotonic()):
            due = max(due + 0.01, time.monotonic() - 0.1)
            self.call(stub.Save if random.random() < 0.1 else stub.Resize, random.randrange(200))

    def call(self, method: Any, width: int) -> None:
        begun = time.monotonic()

        def check(call: Any) -> None:
            self.times.append(time.monotonic() - begun)
            if call.code() != grpc.StatusCode.OK:
                self.calls["failed"] += 1
                self.failures[f"{call.code().name}: {call.details().split(' (error ')[0]}"] += 1
            elif call.result().width != width // 2:
                self.calls["wrong"] += 1
            else:
                self.calls[dict(call.trailing_metadata())["release"]] += 1

        method.future(protos.Picture(width=width), timeout=5).add_done_callback(check)
