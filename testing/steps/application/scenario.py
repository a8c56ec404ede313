"""What happens to a Django site with Celery, wherever it runs. A project offers the methods that `play` calls."""

import collections
import itertools
import json
import pathlib
import random
import shutil
import time

from rig import web
from rig.checks import step, until
from rig.load import Load

SITE = pathlib.Path(__file__).with_name("site")
FIRST_EVENT_TABLE = "CREATE TABLE event (id serial, kind text, name text, process text, release int, added_in_1 int)"
LONGEST_TASK_SECONDS = 60


def write_release(folder, number, worker_fails=False):
    """Each release has one more migration."""
    shutil.copytree(SITE, folder, dirs_exist_ok=True)
    (folder / "shop/release").write_text(str(number))
    (folder / "shop/worker-fails").unlink(missing_ok=True)
    if worker_fails:
        (folder / "shop/worker-fails").touch()

    migrations = folder / "shop/migrations"
    migrations.mkdir(exist_ok=True)
    (migrations / "__init__.py").touch()
    for it in range(1, number + 1):
        sql = FIRST_EVENT_TABLE if it == 1 else f"ALTER TABLE event ADD added_in_{it} int"
        before = [("shop", f"m{it - 1}")] if it > 1 else []
        text = "from django.db import migrations\nclass Migration(migrations.Migration):\n"
        (migrations / f"m{it}.py").write_text(
            f"{text} dependencies = {before}\n operations = [migrations.RunSQL({sql!r})]"
        )


def variables(database, broker, user):
    values = {"DATABASE_HOST": database, "DATABASE_USER": user, "DATABASE_PASSWORD": f"secret-of-{user}"}
    values |= {"BROKER_URL": f"redis://{broker}", "DJANGO_SETTINGS_MODULE": "shop.settings"}
    return "".join(f"{name}={value}\n" for name, value in values.items())


def ask(address, verb, path, body=None):
    return web.ask(address, verb, path, body, seconds=60)


class Visitors(Load):
    """They read about 15 pages a second, and order a task every two seconds."""

    def __init__(self, entrances):
        super().__init__()
        self.entrances = entrances
        self.failures = []
        self.requests = 0
        self.ordered = []
        self.names = itertools.count()
        self.repeat(lambda: self.send("GET", "/"), 0.05)
        self.repeat(lambda: self.order(random.choice([0, 0, 0, 1, 3])), 2)

    def send(self, verb, path):
        status = ask(random.choice(self.entrances), verb, path).status
        self.requests += 1
        if status != 200:
            self.failures.append(f"{time.strftime('%T')} {verb} {path}: {status}")
        return status == 200

    def order(self, seconds):
        name = f"order-{next(self.names)}"
        if self.send("POST", f"/order/{name}/{seconds}"):
            self.ordered.append(name)
        return name


def query(project, sql):
    status, body, _ = ask(project.entrances[0], "POST", "/query", sql)
    assert status == 200, (sql, status)
    return json.loads(body)["rows"]


def during_long_task(project, visitors):
    name = visitors.order(LONGEST_TASK_SECONDS)
    until(lambda: query(project, f"SELECT 1 FROM event WHERE name = '{name}'"), "the long task to begin", 300)


def check_all_run(project, release):
    until(lambda: project.running_releases() == project.expected(release), lambda: project.running_releases(), 90, 1)


def deploy(project, visitors, last):
    for release in range(2, last + 1):
        step(f"deploy release {release}")
        project.install(release)
        if release in (2, last):
            during_long_task(project, visitors)
        project.deploy()
        check_all_run(project, release)
        assert not visitors.failures, visitors.failures


def go_back(project, last):
    step("a worker fails at its start")
    project.install(last + 1, worker_fails=True)
    report = " ".join(project.deploy(exits=1).split())
    assert "worker has failed" in report and "may have handled real tasks" in report, report
    check_all_run(project, last)

    step("deploy a mended release, and undo it")
    project.install(last + 2)
    project.deploy()
    project.undo()
    check_all_run(project, last)


def change_credentials(project, last):
    step("new credentials, which overlap with the old ones")
    query(project, "CREATE ROLE next SUPERUSER LOGIN PASSWORD 'secret-of-next'")
    project.use_credentials("next")
    query(project, "ALTER ROLE shop NOLOGIN")
    check_all_run(project, last)


def check_tasks(project, visitors):
    def events():
        return query(project, "SELECT kind, name, process FROM event ORDER BY id")

    def missing():
        return set(visitors.ordered) - {name for kind, name, _ in events() if kind == "end"}

    until(lambda: not missing(), lambda: f"lost tasks: {missing()}", 2 * LONGEST_TASK_SECONDS, 2)
    runs = collections.Counter(name for kind, name, _ in events() if kind == "begin")
    assert max(runs.values()) == 1, runs.most_common(3)
    of_scheduler = [kind for kind, _, _ in events() if kind.startswith("scheduler")]
    assert all(one != other for one, other in itertools.pairwise(of_scheduler)), of_scheduler
    assert any(kind == "tick" for kind, _, _ in events())


def play(project, deploys):
    last = deploys + 1
    for entrance in project.entrances:
        until(lambda entrance=entrance: ask(entrance, "GET", "/").status == 200, project.log, 120, 1)
    check_all_run(project, 1)

    with Visitors(project.entrances) as visitors:
        deploy(project, visitors, last)
        go_back(project, last)
        change_credentials(project, last)
        time.sleep(3)
        assert not visitors.failures, visitors.failures

        step("restart")
        during_long_task(project, visitors)
        project.restart()
        until(lambda: ask(project.entrances[0], "GET", "/").status == 200, project.log, 120, 1)
        check_all_run(project, last)
    check_tasks(project, visitors)
    in_restart = len(visitors.failures)
    step(f"{visitors.requests} requests, {in_restart} failed in the restart; {len(visitors.ordered)} tasks ran once")
