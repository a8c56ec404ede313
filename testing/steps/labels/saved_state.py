#!/usr/bin/env python3
"""Deploys and restarts the only container of counter/, which cannot run twice. No request may fail, and no count may be lost.

[COMPOSE="docker compose"] python3 saved_state.py

It needs what replicas.py needs, and the port 8013.
"""

import contextlib
import itertools
import pathlib

from project import SHIFT, Project, ask
from rig.checks import until
from rig.load import Load

PORT = 8013


class Counter(Project):
    SOURCE = pathlib.Path(__file__).with_name("counter")

    def prepare(self):
        self.edit("docker-compose.yml", f"{PORT}:", f"{PORT + SHIFT}:")
        self.release("first")

    def release(self, name):
        (self.dir / "release").write_text(name)
        self.compose("build web")

    def serves(self, name):
        until(lambda: ask("GET", "/", port=PORT)[1] == name.encode(), f"the release {name}")
        until(lambda: len(self.containers("web", "--all")) == 1, "only one container")


def count():
    status, body, _ = ask("POST", "/", port=PORT)
    assert status == 200, status
    return int(body)


@contextlib.contextmanager
def counting(what, migrations):
    counts = [count()]
    with Load() as load:
        load.repeat(lambda: counts.append(count()), 0.2)
        yield
    counts.append(count())
    jumps = [later - earlier for earlier, later in itertools.pairwise(counts) if later != earlier + 1]
    assert jumps == [1001] * migrations, (what, jumps)
    print(f"{what}: all {len(counts)} counts are kept", flush=True)


def check_users(project):
    listed = project.shell(f"docker top {project.containers('wardkeep')[0]} -o pid,uid,args").stdout
    users = {line.split()[1] for line in listed.splitlines() if " up --docker" in line}
    assert users == {"65532"}, listed


with Counter("counter") as project:
    project.compose("up -d")
    project.serves("first")
    check_users(project)

    with counting("a restart", 0):
        project.wardkeep("ward restart web -y")
    for release, code, migrations in ("second", 0, 1), ("migration fails", 1, 0), ("crashes", 1, 1), ("third", 0, 1):
        project.release(release)
        with counting(f"a deploy of the release `{release}`", migrations):
            ended = project.wardkeep("deploy web -y", check=False)
        assert ended.returncode == code, ended.stdout + ended.stderr
        project.serves("second" if code else release)
    with counting("an undo", 0):
        project.wardkeep("deploy web --undo -y")
    project.serves("second")

    project.release("slow migration")
    project.wardkeep("deploy web -y --detach")
    until(lambda: any("trial" in name for name in project.containers("web")), "the migration")
    project.compose("kill wardkeep")
    project.compose("start wardkeep")
    project.serves("second")
    print("after a kill of wardkeep during the migration, the old container runs again")
