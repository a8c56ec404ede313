"""Follows docs/guides/application.md word for word with Django, Celery, Redis and PostgreSQL, on one machine or on three."""

import argparse
import collections
import glob
import os
import re

from lan import check_says, machines
from rig import ROOT
from rig.checks import step, until
from scenario import play, variables, write_release

GUIDE = (ROOT / "docs/guides/application.md").read_text()
PORT = 8000


def block(language, index):
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```", GUIDE)[index]


def typed(beginning):
    """The command of the guide that begins like this."""
    return re.search(rf"(?m)^({re.escape(beginning)}.*?)(?: +#.*)?$", GUIDE)[1]


class Project:
    def __init__(self, fleet):
        self.fleet = fleet
        self.first = fleet[0]
        self.entrances = [f"{machine.address}:{PORT}" for machine in fleet]

    def log(self):
        return self.first.log()[-4000:]

    def install_databases(self):
        """Neither may run as root, or listen beyond loopback, without settings that the guide leaves to their manuals."""
        first = self.first
        programs = f"{max(glob.glob('/usr/lib/postgresql/*'))}/bin"
        as_owner = f"exec setpriv --reuid postgres --regid postgres --clear-groups {programs}"
        wrappers = {
            "initdb": f'{as_owner}/initdb -N -U shop --pwfile /srv/password --auth scram-sha-256 "$@"',
            "postgres": f'{as_owner}/postgres -h "*" -k /tmp -F "$@"',
            "redis-server": 'exec /usr/bin/redis-server --protected-mode no "$@"',
        }
        for name, line in wrappers.items():
            (first.disk / "bin" / name).write_text(f"#!/bin/sh\n{line}\n")
            (first.disk / "bin" / name).chmod(0o755)
        first.run("chmod 755 /srv; echo secret-of-shop > /srv/password; install -d -o postgres data/postgres")
        first.run("initdb data/postgres; echo host all all samenet scram-sha-256 >> data/postgres/pg_hba.conf")

    def start(self):
        step("from the Procfile to serving")
        self.install_databases()
        self.install(1)
        self.write_variables("shop")
        self.first.run(typed("wardkeep init"))
        file = (self.first.project / "wardkeep.toml").read_text()
        assert "secret" not in file

        after = re.search("`(after = .*?)`", GUIDE)[1]
        databases = block("toml", 0)
        file = file.replace('name = "release"\n', f'name = "release"\n{after}\n').replace(
            "127.0.0.1:8000", "0.0.0.0:8000"
        )
        for machine in self.fleet:
            (machine.project / "wardkeep.toml").write_text(f"{file}\n{databases}\n{block('toml', 1)}")
        if len(self.fleet) > 1:
            self.first.run(f"wardkeep tls init --name {self.first.address}")
        self.first.start("up", typed("wardkeep up"))
        self.first.until_well("1 node, 7 wards")
        for machine in self.fleet[1:]:
            token = self.first.run("wardkeep tls token --up -o name").strip()
            machine.start("up", f"wardkeep up --join {token} -y")

    def write_variables(self, user):
        for machine in self.fleet:
            (machine.project / ".env").write_text(variables(self.first.address, self.first.address, user))

    def install(self, release, worker_fails=False):
        for machine in self.fleet:
            write_release(machine.project / f"releases/{release}", release, worker_fails)
            machine.run(typed("ln -sfn").replace("releases/2", f"releases/{release}"))

    def deploy(self, exits=0):
        return self.first.run(typed("wardkeep deploy web -y"), exits, seconds=900)

    def undo(self):
        self.first.run(typed("wardkeep deploy web --undo"), seconds=900)

    def use_credentials(self, user):
        self.write_variables(user)
        assert "secret" not in self.first.run(typed("wardkeep config apply"), seconds=900)

    def restart(self):
        for machine in reversed(self.fleet):
            machine.run(typed("wardkeep down"))
            machine.run("! pgrep -f '[c]elery|[g]unicorn|[p]ostgres -h'")
        for machine in self.fleet:
            machine.start("up", typed("wardkeep up"))

    def expected(self, release):
        """Each program has a first process and its children."""
        return {("gunicorn", release): 2 * len(self.fleet), ("celery", release): 3 * len(self.fleet) + 1}

    def running_releases(self):
        script = (
            "for pid in $(pgrep -x 'celery|gunicorn'); do echo $(cat /proc/$pid/comm /proc/$pid/cwd/shop/release); done"
        )
        lines = [line.split() for machine in self.fleet for line in machine.run(script, exits=None).splitlines()]
        return dict(collections.Counter((words[0], int(words[1])) for words in lines if len(words) == 2))

    def try_commands(self, release):
        step("one-off and scheduled commands")
        last = self.fleet[-1]
        shell = typed("wardkeep run web")
        check_says(
            last.run(
                f'{shell} -c \'from django.conf import settings; print(settings.RELEASE, settings.DATABASES["default"]["USER"])\''
            ),
            f"{release} next",
        )

        for machine in self.fleet:
            file = machine.project / "wardkeep.toml"
            file.write_text(file.read_text().replace('cron = "0 3 * * *"', 'cron = "*/20 * * * * *"'))
        self.first.run(typed("wardkeep config apply"))
        until(lambda: " done " in self.first.run(typed("wardkeep job schedules")), self.log, 90, 1)
        logs = self.first.run(typed("wardkeep logs"))
        for ward in "web", "worker", "postgres":
            assert re.search(rf"(?m)^(main/)?{ward} ", logs), logs
        ran_on = re.findall(r"(?m)^(\S*report) .* shop$", logs)
        assert len(set(ran_on)) == 1, logs
        self.first.until_well("")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wardkeep")
    parser.add_argument("--machines", type=int, choices=[1, 3], default=1)
    parser.add_argument("--deploys", type=int, default=10)
    args = parser.parse_args()
    with machines(os.path.abspath(args.wardkeep), *"abc"[: args.machines]) as fleet:
        project = Project(fleet)
        project.start()
        play(project, args.deploys)
        project.try_commands(args.deploys + 1)
        step("the guide holds")


main()
