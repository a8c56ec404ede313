#!/usr/bin/env python3
"""Follows "Labels" in docs/guides/compose.md, and then breaks the project under checked load.

[COMPOSE=docker-compose] python3 testing/steps/labels/replicas.py [--later SECONDS] [--deploys N] [PART...]

It needs the images `wardkeep`, `python` and `postgres`, and the ports 8000 and 7480. `.ci/run labels` makes the images.
"""

import argparse
import concurrent.futures
import contextlib
import pathlib
import re
import time
import urllib.parse

from project import SHIFT, Project, Visitors, ask
from rig.checks import until

DEPLOY = "deploy web -y --calls 60"


def is_well():
    return project.status()[0] == 0


@contextlib.contextmanager
def trouble(what, may_fail="", well=True, **copies):
    """Prints what came of it. `may_fail` is a pattern of the failures that cannot be avoided."""
    load.take()
    begun = time.monotonic()
    yield
    project.until_ready(**copies)
    took, at_once = time.monotonic() - begun, project.status()
    time.sleep(given.later)
    (requests, failed), later = load.take(), project.status()
    print(f"{what}: {took:.0f} s; failed of {requests}: {failed or 'none'}", flush=True)
    print(f"    at once: {at_once[1]}\n    {given.later} s later: {later[1]}", flush=True)
    assert all(may_fail and re.match(may_fail, end) for end in failed), project.wardkeep("error ls").stdout
    assert not well or at_once[0] == later[0] == 0
    until(is_well, "all to be well")


def says(part):
    return until(lambda: part in (text := project.status()[1]) and text, f"status to say {part!r}")


def restarted(container, do):
    before = project.inspect([container], ".State.StartedAt")
    do()
    until(lambda: project.inspect([container], ".State.StartedAt") != before, f"a restart of {container}")
    time.sleep(1)


def looks():
    # Compose 1 does not record `depends_on`.
    below = "" if "_" in project.containers("db")[0] else "  └ db"
    until(lambda: re.search(rf"web.*\n└ app.*\n{below}", project.wardkeep("graph").stdout), "the graph")
    assert "the front is up" in project.wardkeep("ward logs web").stdout
    until(lambda: re.search(r"memory +\d+.*MiB", project.wardkeep("ward show app").stdout), "memory")
    job = project.wardkeep("""job add acme.Notes/Tidy '{"days": 9}' -o name""").stdout.strip()
    until(lambda: "done" in project.wardkeep(f"job show {job}").stdout, "the job")
    assert {ask("GET", path, port=7480)[0] for path in ["/", "/metrics", "/login/..%2Fup"]} == {403}
    link = urllib.parse.urlsplit(project.wardkeep("web").stdout.strip())
    assert link.netloc == f"127.0.0.1:{7480 + SHIFT}"
    headers = ask("GET", link.path, port=7480)[2]
    assert b"app" in ask("GET", headers["Location"], port=7480, headers={"Cookie": headers["Set-Cookie"]})[1]
    assert ask("GET", link.path, port=7480)[0] == 403 and ask("GET", "/metrics")[0] == 404
    # The port of the front leads to no other service.
    for method in ("acme.Notes/Get", "wardkeep.v1.Operator/GetFleet"):
        assert project.wardkeep(f"call {method} '{{}}' --address 127.0.0.1:8000", check=False).returncode
    print("graph, logs, memory, a job and the web UI work", flush=True)


def healing():
    web, app = project.containers("web"), project.containers("app")
    with trouble("docker kill", "POST"):
        restarted(app[0], lambda: project.shell(f"docker kill {app[0]}"))
    with trouble("docker pause", "POST"):
        restarted(web[0], lambda: project.shell(f"docker pause {web[0]}") and says(f"{web[0]} is paused"))
    with trouble("SIGSTOP", "POST", well=False):
        restarted(app[1], lambda: project.shell(f"docker kill -s STOP {app[1]}"))
    with trouble("a container begins to fail", "POST"):
        restarted(web[1], lambda: project.shell(f"docker kill -s USR1 {web[1]}"))
    with trouble("a container becomes unhealthy", "POST", well=False):
        restarted(web[2], lambda: project.shell(f"docker kill -s USR2 {web[2]}"))
    with trouble("ward restart"):
        before = project.inspect(web, ".State.StartedAt")
        project.wardkeep("ward restart web -y")
        assert not set(before) & set(project.inspect(web, ".State.StartedAt"))
    with trouble("the database is paused", "POST|GET", well=False):
        (db,) = project.containers("db")
        before = project.inspect([*web, *app, db], ".State.StartedAt")
        project.shell(f"docker pause {db}")
        print(f"    {says('is paused')}")
        time.sleep(15)
        project.shell(f"docker unpause {db}")
    assert before == project.inspect([*web, *app, db], ".State.StartedAt")


def compose():
    for copies in (5, 2, 3):
        with trouble(f"--scale web={copies}", web=copies):
            project.compose(f"up -d --scale web={copies}")
    stopped = project.containers("app")[0]
    with trouble("docker stop", app=2):
        project.shell(f"docker stop {stopped}")
    with trouble("a restart of wardkeep", ".*", app=2):
        before = project.inspect(project.containers("web") + project.containers("app"), ".State.StartedAt")
        project.compose("restart wardkeep")
    assert before == project.inspect(project.containers("web") + project.containers("app"), ".State.StartedAt")
    with trouble("stop web", "(GET|POST) 50[23]", web=0, app=2):
        project.compose("stop web")
    assert not project.containers("web") and "web is stopped" in project.status()[1]
    with trouble("start", "... 503|POST 503"):
        project.compose("start web app")
    project.build()
    with trouble("up -d with a new image"):
        before = project.images()
        project.compose("up -d")
    assert not before & project.images()


def deploy(flags=""):
    ended = project.wardkeep(f"{DEPLOY} {flags}" if "undo" not in flags else f"deploy web -y {flags}", check=False)
    return ended.returncode, " ".join((ended.stdout + ended.stderr).split())


def is_tidy(names):
    return project.containers("web", "--all") == names and len(project.images()) == 1


def deploys():
    names, first = project.containers("web"), project.images()
    project.build("'wrong'")
    with trouble("a bad deploy"), concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(deploy)
        candidate = until(lambda: set(project.containers("web")) - set(names), "a candidate").pop()
        assert "web" not in project.inspect(
            [candidate], "range .NetworkSettings.Networks}}{{range .Aliases}}{{.}} {{end}}{{end"
        )
        code, report = running.result()
        assert code == 1 and "answers differently" in report and "docker tag" in report, report
    assert is_tidy(names) and project.images() == first
    retag = re.search(r"docker tag \S+ \S+", report)[0]
    with trouble("up -d with the rejected image", "wrong", well=False):
        project.compose("up -d")
        print(f"    {says('was rejected')}")
        project.shell(retag)
        project.compose("up -d")
    assert project.images() == first

    # The old command does not exist in the new image.
    project.edit(
        "web.Dockerfile",
        'CMD ["python", "web.py"]',
        'RUN ["python", "-c", "import os; os.rename(\'web.py\', \'new.py\')"]\nCMD ["python", "new.py"]',
    )
    project.build()
    with trouble("a good deploy"):
        code, report = deploy()
        assert code == 0, report
    assert is_tidy(names) and project.images() != first and names[0] in project.compose("ps").stdout
    assert "the front is up" in project.compose("logs web").stdout
    ids = project.inspect(names, ".Id")
    if "Compose 1" not in report:
        project.compose("up -d")
        assert ids == project.inspect(names, ".Id")
    with trouble("an undo"):
        code, report = deploy("--undo")
        assert code == 0 and "docker tag" in report, report
    assert is_tidy(names) and project.images() == first

    project.build()
    assert deploy()[0] == 0
    project.shell(f"docker rmi {first.pop()}")
    code, report = deploy("--undo")
    assert code and "pruned" in report, report
    assert "nothing to compare" in project.wardkeep("deploy db -y", check=False).stdout


def overtaken():
    project.build()
    with trouble("up -d with a third image in a deploy"):
        project.wardkeep("deploy web -y --detach --calls 5000")
        says("shadowing")
        project.build()
        project.compose("up -d")
        third = set(project.inspect([name for name in project.containers("web") if "trial" not in name], ".Image"))
        until(lambda: "deploy of web" not in project.status()[1] and tolerant(project.images) == third, "its end")


def labels():
    """Also tries a service with a volume."""
    for old, new, expected in [
        ('wardkeep.http: "8000"', 'wardkeep.http: "80:8000"', "write the port inside the container"),
        (
            'wardkeep.http: "80:8000"}',
            'wardkeep.http: "8000", wardkeep.probe: /healthz}\n    volumes: [/cache]',
            "all well",
        ),
    ]:
        project.edit("docker-compose.override.yml", old, new)
        project.compose("up -d")
        until(
            lambda expected=expected: (
                expected in project.status()[1] or "nothing is wrong" in project.status()[1] and expected == "all well"
            ),
            expected,
        )
    project.until_ready()
    project.build()
    names = project.containers("web")
    volumes = project.inspect(names, "range .Mounts}}{{.Name}}{{end")
    with trouble("a deploy of a service with a volume"):
        assert "--share-volumes" in deploy()[1]
        code, report = deploy("--share-volumes")
        assert code == 0 and is_tidy(names), report
    assert volumes == project.inspect(names, "range .Mounts}}{{.Name}}{{end")


def sticky():
    project.edit(
        "docker-compose.override.yml", 'wardkeep.http: "8000"', 'wardkeep.http: "8000", wardkeep.sticky: "true"'
    )
    with trouble("the label wardkeep.sticky"):
        project.compose("up -d")
    cookies = [until(lambda: ask("GET", "/healthz")[2].get("Set-Cookie"), "a cookie").split(";")[0] for _ in range(9)]

    def homes():
        return [
            {ask("GET", "/healthz", headers={"Cookie": cookie})[2]["Server"] for _ in range(5)} for cookie in cookies
        ]

    before = homes()
    assert all(len(home) == 1 for home in before) and len(set.union(*before)) > 1, before
    with trouble("a restart of wardkeep with sessions", ".*"):
        project.compose("restart wardkeep")
    assert homes() == before


def socket_proxy():
    project.edit("docker-compose.override.yml", '"/var/run/docker.sock:/var/run/docker.sock", ', "")
    lines = project.compose("run --rm --no-deps -T wardkeep up --docker", check=False)
    assert "proxy --member" in lines.stdout + lines.stderr
    script = pathlib.Path(__file__).with_name("socket_proxy.py").resolve()
    more = f"""    environment: {{DOCKER_HOST: "tcp://filter:2375"}}
  filter:
    image: python:3.11-slim-bookworm
    command: python /proxy.py
    volumes: ["{script}:/proxy.py:ro", "/var/run/docker.sock:/var/run/docker.sock"]

volumes:"""
    project.edit("docker-compose.override.yml", "\nvolumes:", more)
    with trouble("wardkeep moves behind a socket proxy", ".*", well=False):
        project.compose("up -d --no-deps filter wardkeep")
    (proxy,), app = project.containers("filter"), project.containers("app")
    with trouble("a kill and a stop while the stream of events is broken", "POST", well=False, app=2):
        project.shell(f"docker kill -s USR1 {proxy} && docker kill {app[0]} && docker stop {app[1]}")
        print(f"    {says('cannot be reached')}")
        until(lambda: project.containers("app") == [app[0], app[2]], "the killed one to run")
    project.shell(f"docker start {app[1]}")
    project.build()
    with trouble("a deploy through the socket proxy"):
        code, report = deploy()
        assert code == 0, report
    logged = project.compose("logs filter").stdout
    assert "refused" not in logged, logged


def in_a_row():
    names = project.containers("web")
    with trouble(f"{given.deploys} good deploys"):
        for _ in range(given.deploys):
            before = project.images()
            project.build()
            code, report = deploy()
            assert code == 0 and is_tidy(names) and project.images() != before, report
    until(lambda: sum(".web." in name for name in project.kept_images()) <= 3, "old tags to be removed")


def killed():
    names, (us,) = project.containers("web"), project.containers("wardkeep")
    stages = {
        "its start": lambda: len(project.containers("web", "--all")) > 3,
        "the canary": lambda: "share of the calls" in project.status()[1],
        "the first new container": lambda: any(re.match("[0-9a-f]{12}_", name) for name in project.containers("web")),
        "the middle of the roll": lambda: len(set(project.inspect(names[:2], ".Image"))) > 1,
    }
    for stage, is_reached in stages.items():
        project.build()
        with trouble(f"wardkeep is killed in a deploy, at {stage}", ".*", well=False):
            project.wardkeep(f"{DEPLOY} --detach")
            until(lambda is_reached=is_reached: tolerant(is_reached), stage)
            project.shell(f"docker kill {us} && docker start {us}")
            project.until_ready()
            until(lambda: "deploy of web" not in project.status()[1] and tolerant(lambda: is_tidy(names)), "its end")


def quick_stop():
    (us,) = project.containers("wardkeep")
    with trouble("a stop during a long poll and a write", ".*"), concurrent.futures.ThreadPoolExecutor() as callers:
        poll, write = (callers.submit(ask, verb, "/") for verb in ("HEAD", "PATCH"))
        time.sleep(1)
        project.shell(f"docker stop {us}")
        assert project.inspect([us], ".State.ExitCode") == ["0"], "Docker has had to kill it"
        assert write.result()[0] == 200 and poll.result()[0] != 200
        project.shell(f"docker start {us}")


def observe():
    def run_with(old, new):
        project.edit("docker-compose.override.yml", old, new)
        project.compose("up -d --no-deps wardkeep")

    with trouble("--observe", ".*", well=False):
        run_with("up --docker", "up --observe --docker")
        project.until_ready()
        paused, sick, killed = project.containers("web")
        before = project.inspect([paused, sick], ".State.StartedAt")
        restarted(killed, lambda: project.shell(f"docker kill {killed}"))
        project.until_ready()
        project.shell(f"docker pause {paused} && docker kill -s USR2 {sick}")
        until(lambda: "; replaced 2 copies" in project.wardkeep("ward show web").stdout, "two reports")
        time.sleep(given.later)
        assert before == project.inspect([paused, sick], ".State.StartedAt")
        project.shell(f"docker unpause {paused} && docker restart {sick}")
        run_with("up --observe --docker", "up --docker")


def in_place():
    """A change to [proxy] takes this way, too."""
    with trouble("three upgrades in place"):
        containers = project.containers("web") + project.containers("wardkeep")
        before = project.inspect(containers, ".State.StartedAt")
        for _ in range(3):
            project.wardkeep("upgrade")
        assert before == project.inspect(containers, ".State.StartedAt")


def tolerant(look):
    """A container may go while it is inspected."""
    with contextlib.suppress(AssertionError):
        return look()


def pinned():
    name = f"{project.name}-web:2"
    before = project.images()
    project.build()
    (tag,) = {
        tag
        for tag in project.shell("docker images --format {{.Repository}}").stdout.split()
        if re.fullmatch(f"{project.name}.web", tag)
    }
    project.shell(f"docker tag {tag} {name} && docker tag {min(before)} {tag}")
    with trouble("a deploy with --image, and its undo"):
        assert "build or pull it" in deploy(f"--image {name}0")[1]
        code, report = deploy(f"--image {name}")
        assert code == 0 and f"Unless the compose file names {name}" in report, report
        assert "nothing new" in deploy()[1]
        assert deploy("--undo")[0] == 0
    assert project.images() == before
    project.shell(f"docker rmi {name}")


def one_replica():
    with trouble("--scale web=1", web=1):
        project.compose("up -d --no-recreate --scale web=1")
    names, before = project.containers("web"), project.images()
    project.build()
    with trouble("a deploy of one replica", web=1):
        code, report = deploy("--share-volumes")
        assert code == 0, report
    assert is_tidy(names) and project.images() != before
    with trouble("a restart of one replica with a long call", web=1), concurrent.futures.ThreadPoolExecutor() as pool:
        slow = pool.submit(ask, "PUT", "/", seconds=90)
        time.sleep(1)
        project.wardkeep("ward restart web -y")
        assert slow.result()[0] == 200


PARTS = {
    part.__name__: part
    for part in (
        looks,
        healing,
        compose,
        deploys,
        pinned,
        overtaken,
        in_a_row,
        killed,
        socket_proxy,
        labels,
        sticky,
        in_place,
        quick_stop,
        observe,
        one_replica,
    )
}
parser = argparse.ArgumentParser()
parser.add_argument("--later", type=int, default=60)
parser.add_argument("--deploys", type=int, default=20)
parser.add_argument("parts", nargs="*")
given = parser.parse_args()

with Project("notes") as project, Project("other") as other:
    other.edit(
        "docker-compose.override.yml",
        "    deploy: {replicas: 3}\n",
        "    healthcheck: {test: [CMD, none], retries: 1}\n",
    )
    other.edit("web.py", "the front is up", "another image")
    other.compose("up -d --build web")
    untouched = other.inspect(other.containers("web"), ".State.StartedAt")
    started = time.monotonic()
    project.compose("up -d --build")
    project.until_ready()
    print(f"up, with the images built, in {time.monotonic() - started:.0f} s: {project.status()[1]}", flush=True)
    try:
        with Visitors() as load:
            for name in given.parts or PARTS:
                PARTS[name]()
    except AssertionError:
        print(project.wardkeep("status", check=False).stdout, project.compose("logs --tail 40 wardkeep").stdout)
        raise
    assert untouched == other.inspect(other.containers("web"), ".State.StartedAt")
    print("the unhealthy container of another project has not been touched")
