"""A small fleet in which much has happened. The tour looks at it, and the recorded stores are what it leaves behind."""

from typing import Any

from lab import Lab
from rig.fleet import wait_for

# Python's gRPC would spin with a shifted clock.
WORKER = """
[[ward]]
name = "worker"
command = ["env", "-u", "LD_PRELOAD", "python3", "worker.py"]
serve = true
grace = "100ms"
"""

NODE = """
zone = "test-zone"
labels = { tier = "test" }

[[group]]
name = "outer"

[[group]]
name = "inner"
parent = "outer"

[[group]]
name = "fragile"
intensity = 1
period = "1h"
backoff_first = "10ms"
escalate = "quarantine"

[[ward]]
name = "steady"
command = ["sh", "-c", "echo hello; exec sleep 3600"]
group = "inner"

[[ward]]
name = "held"
command = ["sleep", "3600"]

[[ward]]
name = "crashing"
command = ["sh", "-c", "echo 'the disk is full' >&2; exit 3"]
group = "fragile"
manual_start = true

[[ward]]
name = "stalling"
command = ["sh", "-c", "echo starting; exec sleep 3600"]
notify = true
start_timeout = "200ms"
restart = "temporary"
manual_start = true
"""


def node_file(lab: Lab) -> str:
    return NODE + WORKER * lab.has("job")


def make_history(lab: Lab) -> None:
    """Makes the node `n1`, which has just been started, go through restarts, a stall, a hold and a quarantine."""
    lab.await_wards({"n1/steady": "running", "n1/held": "running"})
    lab.run("ward start n1/crashing -y --detach")
    lab.run("ward start n1/stalling -y --detach")
    lab.run("ward restart n1/steady -y --reason 'a new version'")
    lab.run("ward stop n1/held -y --reason 'für später ✓'")
    lab.run("node drain n1 -y")
    lab.run("node undrain n1 -y")
    wait_for("n1/stalling to stall", lambda: "stalled" in (it["verdict"] for it in lab.json("events")["events"]))
    # Early releases, which have no page, make no error of a stall.
    if lab.has("web"):
        wait_for("the error of the stall", lambda: lab.wards()["n1/stalling"]["last_error_id"])
    lab.await_wards({"n1/crashing": "quarantined", "n1/stalling": "stopped", "n1/held": "stopped"})


def jobs(lab: Lab) -> dict[str, Any]:
    return {job["id"]: job for job in lab.json("job ls -n 1000")["jobs"]}


def make_jobs(lab: Lab) -> dict[str, str]:
    """Leaves jobs in every state, and a paused queue with limits. Returns their IDs by their requests."""
    lab.await_wards({"n1/worker": "running"})
    wait_for("the worker to be offered", lambda: lab.attempt("""call test.Worker/Read '"x"'""").returncode == 0)
    lab.write("trouble", "")
    ids: dict[str, str] = {}

    def add(request: str, flags: str = "", method: str = "Read") -> None:
        ids[request] = lab.run(f"""job add test.Worker/{method} '"{request}"' {flags}""").strip()

    def reach(states: dict[str, str]) -> None:
        wanted = {ids[request]: state for request, state in states.items()}
        wait_for(
            f"jobs to be {states}", lambda: wanted.items() <= {i: it["state"] for i, it in jobs(lab).items()}.items()
        )

    add("first", "--queue limited --key one --priority critical")
    reach({"first": "done"})
    lab.run("job limit limited --concurrency 4 --rate 100/m --key-rate 50/10s")
    lab.run("job pause limited")
    add("replaced", "--queue limited --key two")
    add("newer", "--queue limited --key two --priority batch")
    add("once", "--queue limited", "Write")
    add("later", "--in 1h")
    for request in ("hang", "invalid", "busy"):
        add(request)
    reach({"hang": "running", "invalid": "dead", "busy": "failed", "replaced": "cancelled", "newer": "waiting"})
    kinds = {"grpc.status/ABORTED", "grpc.status/INVALID_ARGUMENT"}
    wait_for("the errors of jobs", lambda: kinds <= {group["kind"] for group in lab.json("error ls")["groups"]})
    return ids
