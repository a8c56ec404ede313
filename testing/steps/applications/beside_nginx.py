#!/usr/bin/env python3
"""Runs the lines in the table "Real programs" of docs/guides/http.md, and the same programs behind nginx. Users keep using each of them,
at first undisturbed, and then through a rolling restart.

python3 testing/steps/applications/beside_nginx.py WARDKEEP [PROGRAM ...]

Behind wardkeep no step may fail. Only the restart may log a user out, once, because it ends the process that has the session.
"""

import collections
import contextlib
import os
import pathlib
import re
import shlex
import shutil
import sys
import time

import users
from fronts import Nginx, Wardkeep
from rig import ROOT
from rig.checks import until
from rig.load import Load

HERE = pathlib.Path(__file__).resolve().parent

# By the first word of a row: what its users do, how many they are, and how many steps each takes before and after the restart.
USERS = {
    "Streamlit": (users.of_dashboard, 2, 3),
    "Socket.IO": (users.of_chat, 6, 10),
    "CherryPy": (users.with_login, 9, 20),
    "gunicorn": (users.without_login, 4, 20),
    "PHP": (users.with_login, 4, 20),
    "Puma": (users.without_login, 4, 20),
    "Gitea": (users.of_gitea, 2, 6),
    "gRPC": (users.of_one_thread, 3, 1),
}


def lines():
    table = (ROOT / "docs/guides/http.md").read_text().split("## Real programs")[1].split("\n## ")[0]
    found = dict(re.findall(r"^\| ([\w.]+)[^|]*\| `(wardkeep up [^`]+)` \|", table, re.MULTILINE))
    assert found.keys() == USERS.keys(), found
    return found


def prepare(program, front):
    shutil.copytree(HERE / "site", front.dir, dirs_exist_ok=True)
    shutil.copy(ROOT / "testing/interop/python/one_thread.py", front.dir / "server.py")
    if program == "Gitea":
        user = [
            "admin",
            "user",
            "create",
            "--username",
            "ann",
            "--password",
            users.PASSWORD,
            "--email",
            "a@example.com",
        ]
        for command in (["migrate"], [*user, "--must-change-password=false"]):
            front.execute("gitea", "-c", "app.ini", *command)


def play(program, front):
    """Returns the outcomes of each user's steps before the restart, and from then on."""
    behave, count, steps = USERS[program]
    phases = [[[] for _ in range(count)]]

    def use(user):
        with contextlib.closing(behave(front.address, f"user{user}")) as outcomes:
            while not load.is_over.wait(0.05):
                outcome = next(outcomes)
                phases[-1][user].append(outcome)

    def wait_for_steps():
        before = [len(outcomes) for outcomes in phases[-1]]

        def have_stepped():
            load.check_callers()
            return all(len(outcomes) >= done + steps for outcomes, done in zip(phases[-1], before, strict=True))

        until(have_stepped, "the users", 240)

    load = Load()
    try:
        for user in range(count):
            load.add(use, user)
        wait_for_steps()
        phases.append([[] for _ in range(count)])
        front.restart()
        wait_for_steps()
    finally:
        load.end()
    return phases


def run(program, line, kind):
    with kind(shlex.split(line), os.path.abspath(sys.argv[1])) as front:
        prepare(program, front)
        try:
            front.open()
            begun = time.monotonic()
            calm, restart = play(program, front)
        except BaseException:
            print(front.read("log")[-4000:], file=sys.stderr)
            raise
    totals = [dict(collections.Counter(it for user in phase for it in user)) for phase in (calm, restart)]
    took = time.monotonic() - begun
    print(f"{program}, {kind.__name__}: calm {totals[0]}, restart {totals[1]}, {took:.0f} s", flush=True)
    return calm, restart


def main():
    failed = []
    for program, line in lines().items():
        if sys.argv[2:] and program not in sys.argv[2:]:
            continue
        run(program, line, Nginx)
        calm, restart = run(program, line, Wardkeep)
        keeps_sessions_in_memory = "--sticky" in line or "--affinity" in line
        allowed = [[], [users.LOGGED_OUT]] if keeps_sessions_in_memory else [[]]
        lost = [[[it for it in user if it != users.OK] for user in phase] for phase in (calm, restart)]
        if any(lost[0]) or any(user not in allowed for user in lost[1]):
            failed.append(f"{program}: {lost}")
    sys.exit("\n".join(failed) or 0)


main()
