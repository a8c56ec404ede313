#!/usr/bin/env python3
"""Follows "Your own project" in docs/guides/compose.md, and then breaks the project while callers check each answer.

It needs the images `wardkeep`, `python` and `postgres`. `.ci/run compose` makes them. Exits with 1 at the first failure.
"""

import contextlib
import json
import os
import pathlib
import re
import shutil
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import grpc
from rig import ROOT
from rig.checks import until
from rig.load import Load
from rig.processes import run

EXAMPLE = ROOT / "examples/own-project"
GUIDE = (ROOT / "docs/guides/compose.md").read_text().split("\n## Your own project\n")[1].split("\n## ")[0]
WORK = pathlib.Path(tempfile.mkdtemp(prefix="wardkeep-notes-"))
COMPOSE = "docker-compose" if shutil.which("docker-compose") else "docker compose"
# The longest timer after which the supervisor acts is `attend_timeout`, 60 s. This is in seconds, with a margin.
LONGEST_TIMER = 65
protos, services = grpc.protos_and_services("notes.proto")
# When each call began, and what was wrong with it.
calls: list[tuple[float, str]] = []


def shell(script: str, check: bool = True) -> str:
    # There is no terminal here.
    script = script.replace("docker compose exec ", "docker compose exec -T ").replace("docker compose", COMPOSE)
    return run(["bash", "-ec", script], exits=0 if check else None, seconds=300, cwd=WORK).stdout


def follow(words: str, check: bool = True) -> str:
    """Runs the commands in the guide that have these words."""
    return shell(next(block for block in re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL) if words in block), check)


def complaint(what: str) -> Callable[[], str]:
    return lambda: f"waited too long for {what}:\n{status()}{shell('docker compose logs --tail 15')}"


def wardkeep(command: str) -> Any:
    return json.loads(shell(f"docker compose exec supervisor /wardkeep {command} -o json", check=False) or "{}")


def status() -> str:
    return shell("docker compose exec supervisor /wardkeep status", check=False)


def is_well(nodes: int) -> bool:
    return bool(re.match(f"{nodes} nodes?, {nodes} wards?: all well", status()))


def until_well(nodes: int) -> None:
    until(lambda: is_well(nodes), complaint(f"{nodes} nodes"), 90)


def stays_well(nodes: int) -> None:
    """Looks again when every timer has run out. Nothing may have been started or stopped meanwhile."""
    starts = (
        "docker compose ps -q app | sort | xargs docker inspect -f '{{.Name}} {{.State.Status}} {{.State.StartedAt}}'"
    )
    before = shell(starts)
    time.sleep(LONGEST_TIMER)
    if not is_well(nodes):
        sys.exit(f"all was well, but {LONGEST_TIMER} s later:\n{status()}")
    if (after := shell(starts)) != before:
        sys.exit(f"all was well with\n{before}but {LONGEST_TIMER} s later there are\n{after}")


def until_restarted(container: str) -> None:
    until(lambda: "launcher's container" in str(wardkeep(f"explain app-{container[:12]}")), complaint("a restart"), 90)


def containers() -> list[str]:
    return shell("docker compose ps -q app").split()


def is_listening(container: str) -> bool:
    connect = "import socket; print(socket.create_connection(('127.0.0.1', 50051)))"
    return bool(shell(f'docker exec {container} python -c "{connect}"', check=False))


@contextlib.contextmanager
def load() -> Iterator[None]:
    """Reads the first note twenty times a second."""

    def check(call: Any, begun: float) -> None:
        wrong = str(call.exception()) if call.exception() else "" if call.result().text == "hello" else "wrong answer"
        calls.append((begun, wrong))

    def call(get: Any) -> None:
        begun = time.monotonic()
        get.future(protos.Note(id=1), timeout=5).add_done_callback(lambda done: check(done, begun))

    with grpc.insecure_channel("127.0.0.1:50051") as channel, Load() as callers:
        get = services.NotesStub(channel).Get
        callers.repeat(lambda: call(get), 0.05)
        yield


@contextlib.contextmanager
def trouble(what: str, may_fail: bool = False) -> Iterator[None]:
    begun = time.monotonic()
    with load():
        time.sleep(2)
        yield
        healed, before = time.monotonic(), len(calls)
        until(lambda: len(calls) > before + 60, complaint("more calls"), 90)
        made = [call for call in calls if call[0] > begun]
    failed = [(at, why) for at, why in made if why]
    print(f"{what}: well after {healed - begun - 2:.0f} s, {len(failed)} of {len(made)} calls failed", flush=True)
    if unexcused := [why for at, why in failed if not (may_fail and at < healed and "database" in why)]:
        sys.exit(unexcused[0])


def check() -> None:
    for name in ["step-1.yml", "step-2.Dockerfile", "node.toml", "supervisor.toml"]:
        if (EXAMPLE / name).read_text() not in GUIDE:
            sys.exit(f"the guide does not show {name} as it is")
    begun = time.monotonic()
    shell("docker compose up --build -d")
    follow("cp step-1.yml")
    until(lambda: "hello" in follow("acme.Notes/Add", check=False), complaint("the proxy"), 90)
    until(lambda: all(map(is_listening, containers())), complaint("all containers"), 90)
    with trouble("step 1, a container paused"):
        shell(f"docker pause {(paused := containers()[0])}; sleep 5; docker unpause {paused}")
    follow("cp step-2.yml")
    until_well(3)
    print(f"from the first command to step 2: {time.monotonic() - begun:.0f} s", flush=True)
    with urllib.request.urlopen("http://127.0.0.1:7480", timeout=10) as page:
        assert "all well" in page.read().decode().lower()
    assert wardkeep("job schedules")["schedules"][0]["problem"] is None
    stays_well(3)

    for verb, victim in zip(["kill", "pause"], containers(), strict=False):
        with trouble(f"docker {verb}"):
            shell(f"docker {verb} {victim}")
            until_restarted(victim)
            until_well(3)
        stays_well(3)
    with trouble("PostgreSQL restarted", may_fail=True):
        shell("docker compose restart db")
        until(
            lambda: shell("docker compose exec db pg_isready -h 127.0.0.1 -q && echo up || true"),
            complaint("the database"),
            90,
        )
    until_well(3)
    stays_well(3)
    for nodes in [5, 2]:
        with trouble(f"--scale app={nodes}"):
            shell(f"docker compose up -d --no-recreate --scale app={nodes}")
            until_well(nodes)
        stays_well(nodes)
    with trouble("docker stop, and a restart of the supervisor"):
        shell(f"docker stop {(stopped := containers()[0])}; docker compose restart supervisor")
        until_well(1)
    stays_well(1)
    shell(f"docker start {stopped}")
    until_well(2)
    with trouble("a bad image"):
        shell("sed -i 's/text=row\\[0\\]/text=row[0].upper()/' app.py")
        said = follow("WARDKEEP_TRIAL=1", check=False)
        if "answers differently" not in said:
            sys.exit(f"the deploy has not stopped the bad image: {said}")
        until_well(2)
    stays_well(2)


shutil.copytree(EXAMPLE, WORK, dirs_exist_ok=True)
os.environ["COMPOSE_PROJECT_NAME"] = WORK.name.replace("_", "x")
try:
    check()
finally:
    shell("docker compose down --volumes --rmi local --remove-orphans --timeout 5", check=False)
    shutil.rmtree(WORK)
