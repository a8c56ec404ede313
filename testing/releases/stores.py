"""Writes small stores with the binary of a release.

Stores age: finished jobs go after a day, events after 30 days, and certificates expire. So they are written at a fixed
date and opened five minutes after it, whatever the real date is.
"""

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import deploys
import fleet
from lab import Lab
from postgres import Postgres
from rig.fleet import wait_for

# More than ten years ago, so that everything would have expired if the clock were not set back.
WRITTEN = datetime(2010, 1, 1, tzinfo=UTC)
OPENED = WRITTEN + timedelta(minutes=5)

NOTICE = "Test data. The keys, the token and the secret in here are public, and protect nothing.\n"
MEMBERS = {"n1": "node", "n2": "node", "n3": "node", "eve": "operator", "val": "viewer", "rex": "operator"}


def write(binary: Path, engine: str, into: Path) -> list[str]:
    """Writes archives with a store of the engine `sqlite` or `postgres`, and returns their names."""
    with Lab(binary, WRITTEN) as lab:
        database = Postgres(lab) if engine == "postgres" else None
        has_tls, has_deploys = lab.has("tls"), lab.has("deploy")
        lab.write("NOTICE", NOTICE)
        lab.write("secret", "a public secret, only for tests of wardkeep")
        lab.write("n1.toml", fleet.node_file(lab))
        store = f"--store {database.url} --store-secret-file secret" if database else ""
        if has_tls:
            lab.run(f"tls init --name localhost --tls-dir authority {store} --token-file token")
        if has_deploys:
            lab.write("supervisor.toml", deploys.SCHEDULE)
        start_supervisor(lab, store, has_tls)
        if has_tls:
            enrol(lab, store)
        start_node(lab, has_tls)
        fleet.make_history(lab)
        lab.serve("n2", f"serve node --name n2 {'--tls-dir members/n2' * has_tls}")
        wait_for("n2 to connect", lambda: lab.attempt("node show n2").returncode == 0)
        lab.stop("n2")
        if has_deploys:
            deploys.make(lab, WRITTEN, "--tls-dir members/n3")
        if lab.has("job"):
            fleet.make_jobs(lab)
        lab.stop("supervisor")
        lab.kill("n1")

        # It has the port and the folder of this run.
        (lab.dir / "authority/store.json").unlink(missing_ok=True)
        common = ["NOTICE", "secret", "n1.toml", *(["token", "members"] * has_tls), *(deploys.FILES * has_deploys)]
        if database:
            lab.write("dump.sql", database.dump())
        archives = {engine: ["dump.sql" if database else "data", *(["authority"] * has_tls)]}
        if not database and lab.has("store export"):
            lab.write(
                "export.jsonl", lab.run("store export --data-dir data --tls-dir authority --store-secret-file secret")
            )
            archives["export"] = ["export.jsonl"]
        for name, files in archives.items():
            pack(lab, common + files, into / f"{name}.tar.gz")
        return list(archives)


def enrol(lab: Lab, store: str) -> None:
    """Lets machines join, revokes one, and leaves a token that can still be used."""
    authority = f"--tls-dir authority {store}"
    for name, role in MEMBERS.items():
        token = lab.run(f"tls token --role {role} {authority} -o name").strip()
        lab.run(f"join {token} --name {name} --tls-dir members/{name} --address {lab.supervisor}")
        # It has the port of this run.
        (lab.dir / "members" / name / "supervisor").unlink()
    lab.run(f"tls revoke operator/rex {authority}")
    lab.run(f"tls token --role client --ttl 1h {authority} --token-file token")
    use_certificate(lab)


def use_certificate(lab: Lab) -> None:
    lab.env |= {"WARDKEEP_SUPERVISOR": f"https://{lab.supervisor}", "WARDKEEP_TLS_DIR": "members/eve"}


def start_supervisor(lab: Lab, store: str, has_tls: bool) -> None:
    config = "--config /proc/self/cwd/supervisor.toml" if lab.read("supervisor.toml") else ""
    lab.supervise(f"{store or '--data-dir data'} {'--tls-dir authority' * has_tls} {config}")


def start_node(lab: Lab, has_tls: bool) -> None:
    # The store gets the absolute path of the file. This one is the same on every machine.
    lab.serve("n1", f"serve node --name n1 --config /proc/self/cwd/n1.toml {'--tls-dir members/n1' * has_tls}")


def pack(lab: Lab, files: list[str], archive: Path) -> None:
    tar = ["tar", "-c", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", f"--mtime={WRITTEN}", *files]
    packed = subprocess.run(tar, cwd=lab.dir, stdout=subprocess.PIPE, check=True).stdout
    archive.write_bytes(subprocess.run(["gzip", "-9n"], input=packed, stdout=subprocess.PIPE, check=True).stdout)
