"""Opens a recorded store, and tells what a binary shows of it."""

import json
import subprocess
from collections.abc import Iterable
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import deploys
import fleet
from lab import Lab
from postgres import Postgres
from rig.checks import Failure
from rig.fleet import wait_for
from stores import OPENED, start_node, start_supervisor, use_certificate

# What a store says about nodes and wards. Their other fields describe the present.
OF_NODES = ("machine", "zone", "labels", "uri", "pid", "boot_id", "version", "started_at", "left")
OF_WARDS = ("kind", "group", "restart", "services", "start_timeout_ms", "grace_ms", "manual_start", "held")


def show(binary: Path, archive: Path) -> dict[str, Any]:
    """Looks at the store before any node is there. Then lets its node return and its jobs run."""
    with Lab(binary, OPENED) as lab:
        subprocess.run(["tar", "-xz", "--no-same-owner", "-f", archive.resolve()], cwd=lab.dir, check=True)
        has_tls, has_jobs = (lab.dir / "members").exists(), "serve = true" in lab.read("n1.toml")
        store = ""
        if dump := lab.read("dump.sql"):
            database = Postgres(lab)
            database.restore(dump)
            store = f"--store {database.url} --store-secret-file secret"
        if export := lab.read("export.jsonl"):
            as_it_was = "--no-hold" * ("--no-hold" in lab.run("store import --help"))
            lab.run(f"store import --data-dir data --tls-dir authority --store-secret-file secret {as_it_was}", export)
        start_supervisor(lab, store, has_tls)
        if not lab.json("status")["at"].startswith(f"{OPENED:%F}"):
            raise Failure("the clock of the binary cannot be set back; use one that is linked dynamically")
        shown = history(lab) | (jobs(lab) if has_jobs else {}) | (certificates(lab, store) if has_tls else {})
        if lab.read("n3.toml"):
            shown |= deploys.stored(lab) | deploys.bring_back(lab, "--tls-dir members/n3")
        start_node(lab, has_tls)
        lab.await_wards({"n1/steady": "running"})
        shown["with its node back, ward"] = {name: lab.wards()[name]["state"] for name in ("n1/held", "n1/crashing")}
        return shown | (run_jobs(lab, shown["job"]) if has_jobs else {})


def by(key: str, entries: Iterable[Any]) -> dict[str, Any]:
    return {str(entry[key]): entry for entry in entries}


def only(fields: tuple[str, ...], entries: dict[str, Any]) -> dict[str, Any]:
    return {name: {field: entry[field] for field in fields if field in entry} for name, entry in entries.items()}


def history(lab: Lab) -> dict[str, Any]:
    def is_stored(at: str) -> bool:
        return datetime.fromisoformat(at) < OPENED - timedelta(seconds=2)

    events = [event for event in lab.json("events")["events"] if is_stored(event["at"])]
    groups = [group for group in lab.json("error ls")["groups"] if is_stored(group["last_at"])]
    ids = {group["last_id"] for group in groups} | {event["error"]["id"] for event in events if event["error"]}
    records = [lab.attempt(f"error show {error} -o json").stdout for error in ids]
    return {
        "event": by("sequence", events),
        "error group": by("group_hash", groups),
        "error": by("id", (json.loads(record)["error"] for record in records if record)),
        "node": only(OF_NODES, by("name", lab.json("node ls")["nodes"])),
        "ward": only(OF_WARDS, lab.wards()),
    }


def jobs(lab: Lab) -> dict[str, Any]:
    found, queues = fleet.jobs(lab), by("name", lab.json("job queues")["queues"])
    # A job that was running waits again after its node has been away for a few seconds. Both count as running.
    for job in found.values():
        if job["state"] in ("running", "waiting") and job["deliveries"]:
            job |= {"state": "running", "due_at": None}
            queue = queues[job["queue"]]
            queue["jobs"]["waiting"] = queue["jobs"].get("waiting", 0) + queue["jobs"].pop("running", 0)
            queue["waiting_since"] = None
    return {"job": found, "queue": queues}


def certificates(lab: Lab, store: str) -> dict[str, Any]:
    use_certificate(lab)
    entries = by("id", lab.json(f"tls ls --tls-dir authority {store}")["entries"])
    tried = {
        "an operator": "job pause limited --tls-dir members/eve",
        "a viewer who looks": "node ls --tls-dir members/val",
        "a viewer who changes": "config apply supervisor -y --tls-dir members/val",
        "a revoked operator": "node ls --tls-dir members/rex",
        "a join with the token": f"join --token-file token --tls-dir new --address {lab.supervisor}",
    }
    return {
        "entry of the authority": entries,
        "exit code of": {who: lab.attempt(line).returncode for who, line in tried.items()},
        "certificate": {name: lab.json(f"tls status --tls-dir members/{name}") for name in ("n1", "eve")},
    }


def run_jobs(lab: Lab, stored: dict[str, Any]) -> dict[str, Any]:
    """Runs every job that is not done. The replies prove that the requests were kept."""

    def are_done(ids: Iterable[str]) -> bool:
        return set(ids) <= {job["id"] for job in fleet.jobs(lab).values() if job["state"] == "done"}

    lab.await_wards({"n1/worker": "running"})
    lab.run("job resume limited")
    due = {job["id"] for job in stored.values() if job["state"] in ("waiting", "running", "done") and not job["due_at"]}
    wait_for("the waiting jobs to run", lambda: are_done(due))
    for job in stored.keys() - due:
        lab.run(f"job retry {job}")
    wait_for("the retried jobs to run", lambda: are_done(stored))
    replies = {job: lab.json(f"job show {job}")["job"]["reply"] for job in stored}
    return {"reply of job": replies, "requests that must not be repeated": lab.read("written").split()}
