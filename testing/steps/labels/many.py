#!/usr/bin/env python3
"""Measures what 100 idle containers cost wardkeep and the engine. The image `wardkeep` should have a release build."""

import json
import pathlib
import subprocess
import time

from project import Project
from rig.checks import until

SECONDS = 60


def cpu_seconds(pids):
    fields = [pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ")[-1].split() for pid in pids]
    return sum(int(it[11]) + int(it[12]) for it in fields) / 100


def shares(*groups):
    before = [cpu_seconds(group) for group in groups]
    time.sleep(SECONDS)
    return [f"{(cpu_seconds(group) - was) / SECONDS:.1%}" for group, was in zip(groups, before, strict=True)]


services = {
    f"web{number}": {
        "image": "python:3.11-slim-bookworm",
        "command": f"python -Sc \"import socket; s = socket.create_server(('', {8000 + number})); [s.accept()[0].close() for _ in iter(int, 1)]\"",
        "deploy": {"replicas": 10},
        "labels": {"wardkeep.http": str(8000 + number)},
    }
    for number in range(10)
}
volumes = ["/var/run/docker.sock:/var/run/docker.sock", "/data"]
services["wardkeep"] = {"image": "wardkeep", "command": "up --docker", "user": "0", "volumes": volumes}
with Project("many") as project:
    (project.dir / "docker-compose.override.yml").unlink()
    (project.dir / "docker-compose.yml").write_text(json.dumps({"services": services}))
    project.compose("up -d")
    until(lambda: sum(filter(None, project.ready().values())) == 100, "100 containers")
    time.sleep(15)
    (pid,) = project.inspect(project.containers("wardkeep"), ".State.Pid")
    engine = subprocess.check_output(["pgrep", "dockerd|containerd"], text=True).split()
    memory = [line for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines() if "VmRSS" in line]
    print("of a core, wardkeep uses {} and the engine {}".format(*shares([pid], engine)), *memory, flush=True)
    project.compose("stop wardkeep")
    # Its own shim has to end first.
    time.sleep(5)
    engine = subprocess.check_output(["pgrep", "dockerd|containerd"], text=True).split()
    print("without wardkeep, the engine uses {}".format(*shares(engine)))
