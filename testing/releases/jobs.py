"""A store with jobs in every state, and what an operator's commands have to do to them in every later release.

Each job has a queue of its own, which is named after what has happened to the job.
"""

import shutil
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import fleet
from lab import Lab
from rig.fleet import wait_for
from stores import OPENED, WRITTEN, pack, start_node

ARCHIVE = "jobs.tar.gz"

# These must not be repeated, and may have been carried out. Filters skip them.
UNKNOWN = {"held", "held-cancelled", "lost", "lost-cancelled", "cut-short", "running"}
# These stay as they are until they are retried.
RESTING = {"done": "done", "dead": "dead", "cancelled": "cancelled", "later": "waiting", "failed": "failed"}
# The worker notes the runs of all others.
REPEATABLE = {"failed", "running-repeatable"}


def latest(lab: Lab) -> dict[str, Any]:
    """The newest job of each queue."""
    return {job["queue"]: job for job in reversed(fleet.jobs(lab).values())}


def reach(lab: Lab, state: str, queues: Iterable[str]) -> None:
    wanted = set(queues)
    wait_for(
        f"the jobs {sorted(wanted)} to be {state}",
        lambda: wanted <= {queue for queue, job in latest(lab).items() if job["state"] == state},
    )


def runs(lab: Lab) -> list[str]:
    return sorted(line.split()[1] for line in lab.read("written").splitlines())


def start_worker(lab: Lab) -> None:
    start_node(lab, has_tls=False)
    wait_for("the worker to be offered", lambda: lab.attempt("""call test.Worker/Read '"x"'""").returncode == 0)


def add(lab: Lab, queue: str, behaviour: str = "work", flags: str = "") -> None:
    method = "Read" if queue in REPEATABLE else "Write"
    lab.run(f"""job add test.Worker/{method} '"{behaviour} {queue}"' --queue {queue} {flags}""")


def begin(lab: Lab, queue: str) -> None:
    add(lab, queue, "hang")
    wait_for(f"the job {queue} to begin", lambda: queue in runs(lab))


def cancel(lab: Lab, queue: str) -> None:
    lab.run(f"job cancel {latest(lab)[queue]['id']}")


def hold_by_a_restore(lab: Lab) -> None:
    # They are due by the time that the store is opened.
    add(lab, "held", flags="--in 3m")
    add(lab, "held-cancelled", flags="--in 3m")
    lab.stop("n1")
    lab.stop("supervisor")

    backup = lab.run("store export --data-dir data")
    shutil.rmtree(lab.dir / "data")
    lab.run("store import --data-dir data", backup)

    lab.supervise("--data-dir data")
    start_worker(lab)
    reach(lab, "held", ["held", "held-cancelled"])
    cancel(lab, "held-cancelled")


def lose_with_their_node(lab: Lab) -> None:
    begin(lab, "lost")
    begin(lab, "lost-cancelled")
    lab.kill("n1")
    start_worker(lab)
    reach(lab, "dead", ["lost", "lost-cancelled"])
    cancel(lab, "lost-cancelled")


def use_up_a_rate(lab: Lab) -> None:
    lab.run("job limit over-rate --key-rate 1/h")
    add(lab, "over-rate", flags="--key one")
    reach(lab, "done", ["over-rate"])
    add(lab, "over-rate", flags="--key one")
    wait_for("the job over-rate to be put off", lambda: latest(lab)["over-rate"]["due_at"])


def write(binary: Path, archive: Path) -> None:
    with Lab(binary, WRITTEN) as lab:
        lab.write("n1.toml", fleet.WORKER)
        lab.write("trouble", "")
        lab.supervise("--data-dir data")
        start_worker(lab)
        # da87370 holds no jobs, and does not note that one waits for its rate.
        if "--no-hold" in lab.run("store import --help"):
            hold_by_a_restore(lab)
            use_up_a_rate(lab)
        lose_with_their_node(lab)

        add(lab, "done")
        add(lab, "dead", "invalid")
        add(lab, "failed", "busy")
        add(lab, "later", flags="--in 1h")
        add(lab, "cancelled", flags="--in 1h")
        cancel(lab, "cancelled")
        for queue, state in RESTING.items():
            reach(lab, state, [queue])

        lab.run("job limit paused --concurrency 1")
        lab.run("job pause paused")
        add(lab, "paused")

        begin(lab, "cut-short")
        cancel(lab, "cut-short")
        begin(lab, "running")
        add(lab, "running-repeatable", "hang")
        reach(lab, "running", ["running-repeatable"])

        lab.stop("supervisor")
        lab.kill("n1")
        pack(lab, ["n1.toml", "data"], archive)


def change(lab: Lab, action: str, queue: str, *, is_skipped: bool) -> Iterator[str]:
    """Applies a filter to the job of a queue. Yields a finding if it has the wrong effect."""
    line = f"job {action} --queue {queue} --state {latest(lab)[queue]['state']} -y"
    result = lab.json(line)
    if (result["changed"], result["skipped"]) != ((0, 1) if is_skipped else (1, 0)):
        yield f"`{line}` changed {result['changed']} and skipped {result['skipped']}"


def ran_once(lab: Lab, queues: set[str]) -> Iterator[str]:
    """Waits for these jobs. Yields a finding if another one has run, or one has run twice."""
    reach(lab, "done", queues)
    if runs(lab) != sorted(queues - REPEATABLE):
        yield f"the worker ran {runs(lab)} instead of {sorted(queues - REPEATABLE)}"


def check(binary: Path, archive: Path) -> Iterator[str]:
    """Resumes, limits, retries, cancels and purges the jobs of a store. Yields what went wrong."""
    with Lab(binary, OPENED) as lab:
        subprocess.run(["tar", "-xz", "--no-same-owner", "-f", archive.resolve()], cwd=lab.dir, check=True)
        lab.supervise("--data-dir data")
        queues = set(latest(lab))
        start_worker(lab)
        reach(lab, "dead", ["running"])
        yield from ran_once(lab, {"running-repeatable"})

        lab.run("job resume paused")
        lab.run("job limit over-rate --key-rate 100/s")
        for queue, state in RESTING.items():
            reach(lab, state, [queue])
            yield from change(lab, "retry", queue, is_skipped=False)

        actions = {"held": ["retry", "cancel"], "dead": ["retry", "cancel", "purge"], "cancelled": ["retry", "purge"]}
        for queue in sorted(queues & UNKNOWN):
            for action in actions[latest(lab)[queue]["state"]]:
                if findings := list(change(lab, action, queue, is_skipped=True)):
                    # The steps below need the job as it was.
                    yield from findings
                    return
        yield from ran_once(lab, queues - UNKNOWN)

        for queue in sorted(queues & UNKNOWN):
            yield from change(lab, "retry --include-unknown", queue, is_skipped=False)
        yield from ran_once(lab, queues)

        lab.run("job purge --state done -y")
        if left := sorted(latest(lab)):
            yield f"a purge has left {left}"
