"""Plays the rounds of one history, and waits after each until things have settled."""

import concurrent.futures
import dataclasses
import itertools
import json
import re
import shlex
import threading
import time

import plan
from asked import Asked, differences, narrowed
from callers import Callers
from folder import WARD_GRACE_SECONDS, Folder, Result
from plan import Project, Step
from processes import NEVER, Processes
from steps import COMMANDS, Owner

# What is seen has to stay as asked for so long, so that a late effect falls into its own round.
STEADY_SECONDS = 1.5
# Things have settled the wrong way if no process starts or ends for so long. A frozen copy is replaced after 10 s.
QUIET_SECONDS = 15
SETTLE_SECONDS = 150
# An alarm has to end so long after its cause. Recent calls count for a minute.
RECOVERY_SECONDS = 120


@dataclasses.dataclass
class Done:
    step: Step
    result: Result | None
    began: float
    ended: float


@dataclasses.dataclass
class Round:
    done: list
    began: float
    before: Asked
    meanwhile: Asked
    after: Asked
    settled: float = NEVER
    # How things differed from `after` when they had settled, and what `status` said then.
    differences: list = dataclasses.field(default_factory=list)
    status: object = None
    # The commands that followed from a refusal's advice, if that led nowhere.
    dead_end: str = ""

    def kinds(self):
        return " + ".join(it.step.kind for it in self.done)


class History:
    def __init__(self, wardkeep, home, project, steps):
        self.project = project
        self.steps = steps
        self.begun = time.monotonic()
        self.transcript = []
        self.rounds = []
        self.processes = Processes(home)
        self.shop = Folder(home, "shop", project, 8080, wardkeep, self.say)
        self.blog = None
        if project.neighbour:
            self.blog = Folder(home, "blog", Project(sticky=True, task_seconds=1), 8081, wardkeep, self.say)
        self.owner = Owner(self.shop, self.blog, self.processes)

        # Steps that the history adds by itself have numbers from here. The first is the release at its end.
        self.numbers = itertools.count(100)
        self.last_release = Step("new release", "", next(self.numbers))
        releases = [step for step in [*steps, self.last_release] if step.kind == "new release"]
        self.asked = Asked(project, {0: ""} | {step.number: step.argument for step in releases})
        self.jobs_left = {}

    def say(self, line):
        self.transcript.append((time.monotonic(), line))

    def play(self):
        threading.Thread(target=self.watch_processes, daemon=True).start()
        if self.blog:
            self.blog.start()
        self.callers = Callers(self.shop, self.blog)
        self.play_alone("start up")
        for steps in plan.rounds(self.steps):
            played = self.play_round(steps)
            self.follow_advice(played)
            self.recover(played)
        self.clean_up()

        self.callers.end()
        self.processes.update()
        self.ended = time.monotonic()
        for folder in filter(None, [self.shop, self.blog]):
            folder.stop()
        self.processes.update()

    def watch_processes(self):
        while True:
            self.processes.update()
            self.shop.notice_its_end()
            time.sleep(0.1)

    def play_alone(self, kind, argument=None):
        return self.play_round([Step(kind, argument, next(self.numbers))])

    def play_round(self, steps):
        began = time.monotonic()
        self.say(f"# step {', '.join(str(step.number) for step in steps)}")
        with concurrent.futures.ThreadPoolExecutor() as threads:
            done = list(threads.map(self.play_step, steps))

        after, meanwhile = self.asked.after_round(done)
        played = Round(done, began, self.asked, meanwhile, after)
        self.rounds.append(played)
        self.settle(played)
        return played

    def play_step(self, step):
        time.sleep(step.delay)
        if step.kind == "mend file":
            step = dataclasses.replace(step, argument=min(self.asked["zone"]))
        began = time.monotonic()
        return Done(step, self.owner.carry_out(step), began, time.monotonic())

    def settle(self, played):
        began = time.monotonic()
        seen = self.see()
        since = began
        # A command that was cut off may still be at work.
        is_unsure = any(it.result and it.result.exit not in (0, 2, 3, 4) for it in played.done)
        while time.monotonic() < began + SETTLE_SECONDS:
            time.sleep(0.25)
            now = self.see()
            if now != seen or self.is_changing(is_unsure):
                seen = now
                since = time.monotonic()
            differs = seen["up"] and differences(played.after, seen)
            if differs and any(time.monotonic() < until for _, until in self.processes.pauses()):
                continue
            needed = QUIET_SECONDS if differs else STEADY_SECONDS
            if len(seen["web"]) > (min(played.after["copies"]) if seen["up"] else 0):
                # One may be an old copy that finishes its streams, or one that has its grace after `up` was killed.
                needed = max(needed, WARD_GRACE_SECONDS + STEADY_SECONDS)
            if time.monotonic() > since + needed:
                break

        played.differences = differences(played.after, seen)
        played.status = self.callers.look_now()
        played.settled = time.monotonic()
        self.asked = narrowed(played.after, seen)

    def see(self):
        """What runs, as far as it can be seen from outside."""
        seen = {"up": self.shop.is_up(), "log": self.shop.current_log()}
        for ward in self.project.wards():
            seen[ward] = [(it.pid, it.release, it.secret) for it in self.processes.alive("shop", ward)]
        return seen

    def is_changing(self, may_deploy):
        alive = self.processes.alive("shop")
        if any(it.signalled < NEVER or it.role in ("migration", "setup") for it in alive):
            return True
        # On a busy machine, a program can load for longer than `STEADY_SECONDS`.
        if any(it.ready == NEVER and it.role != "backup" and it.harmed == NEVER for it in alive):
            return True
        if any(look.is_checking_undo() for look in self.callers.looks[-2:]):
            return True
        if not may_deploy:
            return False
        look = self.callers.looks[-1]
        is_fresh = look.began > max(it.ended for it in self.rounds[-1].done)
        return not is_fresh or any(deploy["stage"] != "end" for deploy in look.document.get("deploys", []))

    def recover(self, played):
        """Lets the history go on after a broken promise, so that one fault is reported once."""
        if played.after["up"] == {True} and not self.shop.is_up():
            self.play_alone("start up")
        if self.blog and not self.blog.is_up():
            self.blog.start()

    def follow_advice(self, played):
        """Types what a refusal advises, if that is one of the steps. Advice must not lead in a circle."""
        tried = []
        last = played
        while len(last.done) == 1 and last.done[0].result and last.done[0].result.exit == 2:
            refused = last.done[0]
            tried.append(refused.step.kind)
            advised = advised_step(refused.result.text, self.project)
            if not advised or advised[0] == refused.step.kind:
                return
            if advised[0] in tried:
                played.dead_end = ", then ".join([*tried, advised[0]])
                return
            last = self.play_alone(*advised)

    def clean_up(self):
        """The owner puts everything right. Then all has to be well."""
        self.play_round([self.last_release])
        self.play_alone("mend file")
        self.play_alone("start up")
        for ward in self.project.wards():
            self.play_alone("restart ward", ward)
        self.follow_advice(self.play_alone("apply"))
        if self.project.setup:
            self.shop.run("ward start setup -y")
        if self.project.jobs:
            self.collect_jobs()
        if "ward restart main/backup" in " ".join(self.shop.run_quietly("status").stdout.split()):
            self.shop.run("ward restart backup -y")

        end = time.monotonic() + RECOVERY_SECONDS
        while self.callers.look_now().exit and time.monotonic() < end:
            time.sleep(2)
        self.last_look = self.callers.looks[-1]

    def collect_jobs(self):
        def states():
            listed = json.loads(
                self.shop.run_quietly("job ls --state waiting,running,failed,dead -o json").stdout or "{}"
            )
            return {job["id"]: job["state"] for job in listed.get("jobs", [])}

        end = time.monotonic() + QUIET_SECONDS
        due = {job.id for job in self.owner.jobs if not job.is_for_later}
        while any(id in due and state != "dead" for id, state in states().items()) and time.monotonic() < end:
            time.sleep(1)
        self.jobs_left = states()
        dead = [id for id, state in self.jobs_left.items() if state == "dead"]
        if dead:
            self.shop.run(f"job cancel {shlex.join(dead)} -y")


def advised_step(text, project):
    """The kind and the argument of the first step that a message tells the reader to type."""
    text = text.replace("main/", "")
    for advice in re.findall(r"wardkeep ([a-z][^`;,.\n]*)", text):
        for kind, line in COMMANDS.items():
            for ward in project.wards():
                if advice.removesuffix(" -y").strip() == line.format(ward).removesuffix(" -y"):
                    return kind, ward if "{}" in line else None
    return None
