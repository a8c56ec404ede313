"""Holds a history that has been played against the six promises in README.md.

Each check yields what is broken. What callers got, what programs noted and which processes ran is the truth. What
wardkeep has said is only ever the thing that is checked.
"""

import collections
import dataclasses
import itertools
import re

from asked import REFUSALS
from folder import PROXY_GRACE_SECONDS, WARD_GRACE_SECONDS, WORKER_GRACE_SECONDS
from processes import NEVER
from steps import COMMANDS, FAULTS

HARM_SECONDS = 30
# An alarm may begin so long after its cause has ended, and callers may feel a queue that the cause has left.
AFTERMATH_SECONDS = 20
# A copy takes calls so long after it has opened its port.
READY_SECONDS = 3
# The first one after a start of `up` can take longer. Histories start side by side, and a node then gets little CPU.
FIRST_READY_SECONDS = 10
# On a busy machine, a new process can run for so long before a guard has taken it over.
GUARD_SECONDS = 0.3
# Ten times as long as a read usually takes.
SLOW_SECONDS = 0.1
# A request with such an error counts as answered.
CALLERS_MISTAKE = re.compile("4(?!29)|UNAUTHENTICATED|PERMISSION_DENIED|NOT_FOUND")
SHED = re.compile("503|RESOURCE_EXHAUSTED")


@dataclasses.dataclass
class Broken:
    promise: str
    # The same words for each case of one kind.
    what: str
    at: float
    detail: str


def overlaps(spans, began, ended):
    return any(since <= ended and began <= until for since, until in spans)


class Promises:
    def __init__(self, history):
        self.history = history
        self.project = history.project
        self.rounds = history.rounds
        self.processes = history.processes
        self.requests = sorted(history.callers.requests, key=lambda request: request.began)
        self.reads = [it for it in self.requests if it.project == "shop" and it.kind in ("read", "impatient read")]
        self.looks = sorted(history.callers.looks, key=lambda look: look.began)
        self.folders = {folder.name: folder for folder in (history.shop, history.blog) if folder}

        # Times in which something was wrong that is not wardkeep's fault.
        flawed = [it for it in self.processes.of("shop") if it.is_flawed()]
        self.web_troubles = history.owner.lasting_faults + [(it.started, it.ended) for it in flawed if it.role == "web"]
        self.web_troubles += self.processes.pauses("web")
        self.troubles = self.web_troubles + [(it.started, it.ended) for it in flawed] + self.processes.pauses()
        self.web_stopped = self.spans(lambda it: False in it.meanwhile["web runs"])
        self.web_flawed = self.spans(lambda it: it.meanwhile.may_be_flawed("web"))
        self.database_slow = self.spans(lambda it: any(done.step.kind == "slow database" for done in it.done))
        self.handovers = self.spans(lambda it: any(done.step.kind in ("upgrade", "apply") for done in it.done))
        # What follows from a difference is not reported again.
        self.unsettled = self.spans(lambda it: any(fact == "web count" for fact, _ in it.differences))

    def spans(self, holds):
        ends = [later.began for later in self.rounds[1:]] + [NEVER]
        return [(played.began, end) for played, end in zip(self.rounds, ends) if holds(played)]

    def outages(self, project="shop"):
        return [(outage.began, outage.ended) for outage in self.folders[project].outages]

    def round_at(self, at):
        return [played for played in self.rounds if played.began <= at or played is self.rounds[0]][-1]

    def check(self):
        """Returns the first case of each kind in each round."""
        checks = {
            "served": [self.requests_are_served, self.sessions_stay, self.programs_reach_each_other],
            "once": [self.work_runs_once, self.work_gets_its_grace, self.jobs_are_kept, self.nothing_overlaps],
            "as asked": [self.things_settle_as_asked, self.workers_are_a_limit, self.backups_run, self.nothing_is_left],
            "true": [self.harm_is_told, self.crashes_are_told, self.mixtures_are_told, self.alarms_have_causes],
            "said": [self.commands_succeed, self.restarts_restart, self.advice_works, self.records_agree],
            "contained": [self.other_programs_stay, self.strangers_are_refused],
        }
        found = [
            Broken(promise, what, at, f"{detail} [{self.round_at(at).kinds()}]")
            for promise, functions in checks.items()
            for function in functions
            for what, at, detail in function()
        ]
        first = {}
        for broken in sorted(found, key=lambda broken: broken.at):
            first.setdefault((broken.what, self.round_at(broken.at).began), broken)
        return list(first.values())

    # 1. Served

    def is_closed(self, project, began, ended):
        """Whether the owner had closed the site. What was in progress at a stop signal may still finish."""
        for outage in self.folders[project].outages:
            if began < outage.ended and outage.began < (ended + 0.5 if outage.is_kill else began + 0.5):
                return True
        return project == "shop" and overlaps(self.web_stopped + self.web_flawed + self.unsettled, began, ended)

    def is_starting(self, at):
        """Whether `up` has just started, and no copy of web has been ready for long enough."""
        ends = [ended for began, ended in self.outages() if began <= at and at - AFTERMATH_SECONDS <= ended]
        if not ends:
            return False
        answered = [it for it in self.requests if it.project == "shop" and it.outcome == "answered"]
        has_answered = any(max(ends) < it.ended < at for it in answered)
        patience = READY_SECONDS if has_answered else FIRST_READY_SECONDS
        return not any(copy.ready + patience < at < copy.ended for copy in self.processes.of("shop", "web"))

    def may_fail(self, is_safe, began, ended):
        if self.is_closed("shop", began, ended) or self.is_starting(began):
            return True
        copies = self.processes.of("shop", "web")
        if not overlaps(self.web_troubles, began - AFTERMATH_SECONDS, ended):
            return False
        return not is_safe or not any(copy.is_healthy(began - READY_SECONDS, ended) for copy in copies)

    def requests_are_served(self):
        for it in self.requests:
            if it.outcome == "answered" or it.kind not in ("read", "write", "session"):
                continue
            if it.project == "blog" and not self.is_closed("blog", it.began, it.ended):
                yield "a request to the other project fails", it.ended, f"{it.outcome}: {it.detail}"
            if SHED.match(it.detail) and overlaps(self.database_slow, it.began, it.ended):
                continue
            has_failed_slowly = it.detail.startswith(("500", "INTERNAL")) and it.ended - it.began > SLOW_SECONDS
            have_retries_failed = overlaps(self.database_slow, it.began - AFTERMATH_SECONDS, it.ended)
            is_retried = it.kind == "read" and not has_failed_slowly and not have_retries_failed
            if it.project == "shop" and not self.may_fail(is_retried, it.began, it.ended):
                yield f"a {it.kind} fails", it.ended, f"after {it.ended - it.began:.1f} s, {it.outcome}: {it.detail}"

    def sessions_stay(self):
        last = {}
        for it in self.requests:
            if it.kind != "session" or not it.pid:
                continue
            before = last.get((it.project, it.user), it)
            last[it.project, it.user] = it
            # A copy that leaves hands over its sessions before it gets its signal.
            home = self.processes.by_pid[before.pid]
            if it.pid != home.pid and home.is_healthy(before.ended, it.ended + AFTERMATH_SECONDS):
                yield "a session leaves its healthy copy", it.ended, f"in {it.project}, from {home.pid} to {it.pid}"

    def programs_reach_each_other(self):
        for note in self.processes.noted("call"):
            began, ended = note["began"], note["at"]
            # Like an impatient visitor, the worker may give up while a copy starts.
            if note["outcome"] in (200, "TimeoutError") or self.processes.by_pid[note["pid"]].project != "shop":
                continue
            if not self.may_fail(True, began, ended):
                tls = " with TLS" if self.project.tls else ""
                yield f"the worker's call to web fails{tls}", ended, str(note["outcome"])

    # 2. Once

    def work_runs_once(self):
        begun = collections.defaultdict(list)
        for note in self.processes.noted("begin"):
            begun[note["name"]].append(note["at"])
        for name, times in begun.items():
            if len(times) > 1:
                yield "a write or a job runs twice", times[1], name

        finished = {note["name"] for note in self.processes.noted("end")}
        for it in self.requests:
            if it.kind == "write" and it.outcome == "answered" and it.name not in finished:
                yield "a write is confirmed, but was not done", it.ended, it.name

        deploys = sum(it.step.kind == "deploy" for played in self.rounds for it in played.done)
        migrations = self.processes.of("shop", "migration")
        if len(migrations) > deploys:
            yield "a migration runs twice", migrations[-1].started, f"{len(migrations)} runs in {deploys} deploys"

    def work_gets_its_grace(self):
        finished = {note["name"] for note in self.processes.noted("end")}
        for note in self.processes.noted("begin"):
            process = self.processes.by_pid[note["pid"]]
            if note["name"] in finished or process.harmed < NEVER or process.ended == NEVER:
                continue
            grace = WORKER_GRACE_SECONDS if process.role == "worker" else WARD_GRACE_SECONDS
            # Only a stop of `up` may end a migration.
            may_stop = process.role != "migration" or overlaps(self.outages(), process.signalled, process.signalled)
            if may_stop and process.ended - process.signalled > grace - 1:
                continue
            kills = [(it.began, it.began + 3) for it in self.history.shop.outages if it.is_kill]
            when = " when `up` is killed" if overlaps(kills, process.ended, process.ended) else ""
            if when and any(abs(began - process.started) < GUARD_SECONDS for began, _ in kills):
                continue
            yield f"work of {process.role} is cut off{when}", process.ended, f"{note['name']} in {process.pid}"

    def jobs_are_kept(self):
        finished = {note["name"] for note in self.processes.noted("end")}
        for job in self.history.owner.jobs:
            state = self.history.jobs_left.get(job.id)
            has_run = job.name in finished or state == "dead"
            is_kept = state == "waiting" if job.is_for_later else has_run
            if not is_kept:
                yield "a job is lost", self.history.ended, f"{job.name} is {state or 'not listed'}"

    def nothing_overlaps(self):
        last_sign = {note["pid"]: note["at"] for note in self.processes.notes}
        for role, most in ("backup", 1), ("worker", self.project.following_workers or 1):
            processes = self.processes.of("shop", role)
            for new in processes:
                others = [it.pid for it in processes if it.started < new.started < last_sign[it.pid]]
                if len(others) >= most:
                    yield f"too many processes of {role} run at once", new.started, f"{new.pid} beside {others}"

    # 3. As asked

    def backups_run(self):
        if not self.project.backup_seconds:
            return
        runs = self.processes.of("shop", "backup")
        times = [self.history.begun, *(it.started for it in runs), self.history.ended]
        for earlier, later in itertools.pairwise(times):
            if later - earlier > HARM_SECONDS and not overlaps(self.outages(), earlier, later):
                yield "a schedule does not start its ward", later, f"for {later - earlier:.0f} s"
        for run in runs:
            has_link = self.project.layout != "in place"
            has_been_asked_for = any(run.release in it.meanwhile["web release"] for it in self.rounds)
            if has_link and run.flaw.startswith("web") and not has_been_asked_for:
                yield "a scheduled ward runs a release that has not passed", run.started, f"release {run.release}"

    def things_settle_as_asked(self):
        for played in self.rounds:
            for fact, sentence in played.differences:
                detail = f"{sentence} {self.age_of_service(played)}; status: {played.status.says()}"
                yield f"{fact} is not as asked", played.settled, detail

    def age_of_service(self, played):
        earlier = [it for before in self.rounds if before.began < played.began for it in before.done]
        results = [it.result for it in earlier if it.step.kind == "deploy" and it.result]
        was_judged = any(it.exit in (0, 1, 8) and "cannot go on" not in it.text for it in results)
        is_deployed = was_judged and played.before["deployed"] != {None}
        return "after a deploy" if is_deployed else "before the first deploy"

    def workers_are_a_limit(self):
        # An old and a new process of wardkeep both send requests, and a program goes on with what its caller has left.
        for note in self.processes.noted("begin"):
            process = self.processes.by_pid[note["pid"]]
            is_limited = process.project == "shop" and process.role == "web" and self.project.workers
            is_excused = overlaps(self.handovers + self.web_troubles, note["at"] - AFTERMATH_SECONDS, note["at"])
            if is_limited and note["at_once"] > self.project.workers and not is_excused:
                yield "a copy gets more requests than it has workers", note["at"], f"{note['at_once']} at once"

    def nothing_is_left(self):
        for process in self.processes.by_pid.values():
            if process.ended == NEVER:
                yield "a program outlives `up`", self.history.ended, f"{process.pid}, of {process.role}"

    # 4. True

    def harm_is_told(self):
        done = [it for played in self.rounds for it in played.done]
        starts = self.outages() + [(it.began, it.ended) for it in done if it.step.kind in ("upgrade", "apply")]

        def is_harmful(since):
            outcomes = [it.outcome for it in self.reads if since <= it.ended < since + 5]
            return outcomes and outcomes.count("answered") <= len(outcomes) / 2

        for look in self.looks:
            since = look.began - HARM_SECONDS
            # A process knows nothing of the callers before its start.
            is_new = any(since < started < look.ended + READY_SECONDS for _, started in starts)
            if look.exit or is_new or overlaps(self.web_stopped, since, look.ended):
                continue
            if all(is_harmful(since + offset) for offset in range(0, HARM_SECONDS + 5, 5)):
                yield "`status` exits with 0 while most callers fail", look.began, look.says() or "all well"

    def crashes_are_told(self):
        for role in ("worker", "setup"):
            runs = self.processes.of("shop", role)
            for first, last, until in failing_times(runs):
                for look in self.looks:
                    is_interrupted = overlaps(self.outages(), first, look.ended)
                    is_asked_to_run = role == "setup" or self.round_at(look.began).meanwhile["worker runs"] == {True}
                    is_due = first + HARM_SECONDS < look.began and last < look.began and look.ended < until
                    if is_due and is_asked_to_run and not is_interrupted and look.exit == 0:
                        yield f"`status` exits with 0 while {role} fails", look.began, look.says() or "all well"

    def mixtures_are_told(self):
        for played in self.rounds:
            alive = [it for it in self.processes.of("shop") if it.started < played.settled - 1 < it.signalled]
            alive = [it for it in alive if played.settled < it.ended]
            releases = {ward: {it.release for it in alive if it.role == ward} for ward in self.project.wards()}
            said = played.status.says()
            is_deployed = self.age_of_service(played) == "after a deploy"
            has_link = self.project.layout != "in place"
            if len(releases["web"]) > 1 and "web" not in said and (has_link or is_deployed):
                detail = f"{self.age_of_service(played)}; status: {said}"
                yield "`status` hides that the copies of web run different releases", played.settled, detail
            for ward in self.project.wards()[1:]:
                # Of two programs that serve, neither leads until one has been deployed.
                has_to_follow = has_link and (ward == "worker" or is_deployed)
                is_steady = not played.after.may_be_flawed(ward) and not played.after.may_be_flawed("web")
                differs = releases["web"] and releases[ward] - releases["web"]
                if has_to_follow and is_steady and differs and ward not in said:
                    yield "`status` hides that another ward runs another release than web", played.settled, ward

    def rejected_runs(self):
        """The times in which a ward without `release_with` may run a release that was rejected."""

        def runs_one(asked):
            others = [ward for ward in self.project.wards()[1:] if not self.project.follows(ward)]
            return any(True in asked[f"rejected {it}"] for ward in others for it in asked[f"{ward} release"])

        return self.spans(lambda it: runs_one(it.meanwhile))

    def alarms_have_causes(self):
        # Without a link, new files are a problem until they are deployed.
        overwritten = self.spans(
            lambda it: self.project.layout == "in place" and it.meanwhile.differs("web release", "file release")
        )
        causes = self.rejected_runs() + self.troubles + self.outages() + self.web_stopped + self.unsettled + overwritten
        known = set()
        for look in self.looks:
            alarms = {(alarm["kind"], alarm["subject"]): alarm["text"] for alarm in look.document.get("alarms", [])}
            if look.exit > 1 and not overlaps(self.outages() + self.unsettled, look.began, look.ended):
                yield "`status` cannot tell", look.began, f"exit {look.exit}: {look.error}"
            if not overlaps(causes, look.began - AFTERMATH_SECONDS, look.ended):
                for kind, subject in alarms.keys() - known:
                    detail = f"{alarms[kind, subject]}; {self.reads_before(look)}"
                    yield f"a false alarm of the kind {kind}", look.began, detail
            # An alarm can come back after a restart, with the cause that it had.
            known |= alarms.keys()

        last = self.history.last_look
        if last.exit:
            yield "an alarm stays after everything was put right", last.began, last.says()

    def reads_before(self, look):
        reads = [it for it in self.reads if look.began - AFTERMATH_SECONDS < it.ended < look.ended]
        slow = sum(it.ended - it.began > SLOW_SECONDS for it in reads)
        lost = sum(it.outcome != "answered" for it in reads)
        return f"of the last {len(reads)} reads, {slow} were slow and {lost} were lost"

    def records_agree(self):
        shop = self.history.shop
        lines = {line.get("trace_id"): line for line in shop.access_lines()}
        # A killed process has not written its last lines.
        kills = [(it.began - 1, it.ended) for it in shop.outages if it.is_kill] + self.unsettled
        for it in self.requests:
            if it.project != "shop" or it.outcome in ("no reply", "gave up") or overlaps(kills, it.began, it.ended):
                continue
            outcome = lines.get(it.trace_id(), {}).get("wardkeep.outcome")
            if outcome is None:
                yield "the access log lacks a request", it.ended, f"a {it.kind} that was {it.outcome}"
            elif it.detail == "left" and overlaps(self.handovers + self.outages(), it.began, it.ended):
                # Its grace may have ended at the same moment.
                continue
            elif (outcome == "answered") != (it.outcome == "answered" or bool(CALLERS_MISTAKE.match(it.detail))):
                detail = f"a {it.kind} that was {it.outcome} ({it.detail}) is logged as {outcome}"
                yield "the access log disagrees with a caller", it.ended, detail

    # 5. Said

    def commands_succeed(self):
        for played in self.rounds:
            for it in played.done:
                if it.result is None:
                    continue
                last_line = (it.result.text.splitlines() or [""])[-1]
                if it.result.exit and not self.may_not_succeed(played, it):
                    yield f"{it.step.kind} exits with {it.result.exit}", it.ended, last_line
                if not it.result.exit and self.must_not_succeed(played, it):
                    yield f"{it.step.kind} exits with 0, and should not", it.ended, last_line

    def may_not_succeed(self, played, done):
        asked = played.meanwhile
        kind = done.step.kind
        if kind in ("start up", "reboot"):
            return True in asked["file broken"]
        if kind == "stop up":
            return False
        if overlaps(self.outages() + self.unsettled, done.began, done.ended):
            return True

        others = {it.step.kind for it in played.done if it is not done}
        if kind == "add job":
            return bool(others & {"kill program", "restart ward", "apply"}) or False in asked["tasks runs"]
        if done.result.exit == 2:
            can_undo = None not in asked["previous release"] and asked["web runs"] == {True} and not others
            return kind != "undo" or not can_undo or True in asked["file broken"]

        if kind == "undo" and self.project.layout == "in place":
            return True
        has_other_file = self.project.layout == "file behind link" and "a link has moved" in done.result.text
        if kind == "deploy" and (has_other_file or True in asked["file broken"]):
            return True

        has_flaw = any(asked.flaws[release] for release in asked["file release"] | asked["web release"])
        is_rejected = any(True in asked[f"rejected {release}"] for release in asked["file release"])
        is_troubled = overlaps(self.troubles, done.began - AFTERMATH_SECONDS, done.ended)
        has_rival = bool(others & (COMMANDS.keys() - {"upgrade", "restart node"} | FAULTS | {"break file"}))
        return has_flaw or is_troubled or has_rival or (is_rejected and done.result.exit == 6)

    def must_not_succeed(self, played, done):
        asked = played.meanwhile
        kind = done.step.kind
        if kind in COMMANDS and asked["up"] == {False}:
            return True
        if kind in ("apply", "start up", "reboot") and asked["file broken"] == {True}:
            return True
        bad = {"web fails", "web crashes"} | ({"migration fails"} if self.project.migration_seconds else set())
        if self.project.follows("worker") and asked["worker runs"] == {True} and len(played.done) == 1:
            bad |= set() if played.before.may_be_flawed("worker") else {"worker crashes"}
        is_worse = all(asked.flaws[release] in bad for release in asked["file release"])
        return kind == "deploy" and is_worse and not played.before.may_be_flawed("web")

    def restarts_restart(self):
        for played in self.rounds:
            for it in played.done:
                if it.step.kind != "restart ward" or it.result.exit:
                    continue
                for process in self.processes.of("shop", it.step.argument):
                    if process.ready < it.began and played.settled < process.ended and not played.differences:
                        yield "a restart leaves an old process", played.settled, f"{process.pid}, of {process.role}"

    def advice_works(self):
        for played in self.rounds:
            if played.dead_end:
                yield "advice leads in a circle", played.settled, played.dead_end

    # 6. Contained

    def other_programs_stay(self):
        for process in self.processes.by_pid.values():
            ended = min(process.signalled, process.ended)
            is_own_end = (
                process.role in ("migration", "setup", "backup") or process.is_flawed() or process.harmed < NEVER
            )
            if is_own_end or ended > self.history.ended:
                continue
            if overlaps(self.outages(process.project), ended - PROXY_GRACE_SECONDS, ended):
                continue

            played = self.round_at(ended)
            if process.project == "blog":
                yield "a program of the other project is stopped", ended, f"{process.pid}, of {process.role}"
            elif not self.had_reason(played, process) and not overlaps(self.unsettled, ended, ended):
                yield f"a process of {process.role} is stopped for no reason", ended, str(process.pid)

    def had_reason(self, played, process):
        asked = played.meanwhile
        if process.role == "web" and (asked.may_be_flawed("web") or True in asked["still restarting"]):
            return True
        checks = [(it.began - READY_SECONDS, it.ended + READY_SECONDS) for it in self.looks if it.is_checking_undo()]
        if process.role == "web" and overlaps(checks, process.started, process.started):
            return True
        acted = [it.step for it in played.done if it.result and it.result.exit not in REFUSALS]
        return any(asked.may_restart(step, process.role) for step in acted)

    def strangers_are_refused(self):
        for it in self.requests:
            if it.kind == "stranger" and it.outcome == "answered":
                yield "a stranger calls a private ward", it.ended, it.name


def failing_times(runs):
    """For each series of runs that all crash: its first crash, the crash that makes it certain, and its end."""
    for has_crashed, series in itertools.groupby(enumerate(runs), lambda run: run[1].crashed < NEVER):
        series = list(series)
        if not has_crashed:
            continue
        first = series[0][1]
        after = series[-1][0] + 1
        if first.role == "setup":
            yield first.crashed, first.crashed, runs[after].started if after < len(runs) else NEVER
        elif len(series) > 3:
            yield first.crashed, series[2][1].crashed, series[-1][1].crashed
