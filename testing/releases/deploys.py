"""What deploys and schedules leave behind: in the supervisor's store, and in the folders of the node `n3`."""

import os
from datetime import datetime
from typing import Any

from lab import Lab
from rig.fleet import wait_for

# It runs once a year, half a minute after the date at which stores are written.
SCHEDULE = """
[[schedule]]
name = "yearly"
method = "test.Worker/Read"
request = '"scheduled"'
cron = "30 0 0 1 1 *"
queue = "scheduled"
"""

NODE = """
output_dir = "output"

[[ward]]
name = "shop"
command = ["./shop.sh"]
env = {{ RELEASE = "{release}" }}
serve.stop_first = false
grace = "100ms"
"""

SCRIPT = '#!/bin/sh\necho "release $RELEASE ✓"\nexec env -u LD_PRELOAD python3 worker.py\n'
DEPLOY = "deploy shop --allow-unproven --within 200ms --warm-up 0s -y"
FILES = ["supervisor.toml", "n3.toml", "shop.sh", "state/wardkeep/nodes", "output"]


def install(lab: Lab, release: int) -> None:
    lab.write("n3.toml", NODE.format(release=release))


def start_node(lab: Lab, flags: str = "") -> None:
    lab.serve("n3", f"serve node --name n3 --config /proc/self/cwd/n3.toml {flags}")
    lab.await_wards({"n3/shop": "running"})


def start_first_release(lab: Lab, date: datetime, flags: str = "") -> None:
    lab.write("shop.sh", SCRIPT)
    (lab.dir / "shop.sh").chmod(0o755)
    # A node knows the file by this time, and an archive restores it.
    os.utime(lab.dir / "shop.sh", (date.timestamp(), date.timestamp()))
    install(lab, 1)
    start_node(lab, flags)


def make(lab: Lab, date: datetime, flags: str) -> None:
    """Deploys release 2 of a ward, leaves release 3 in its file, and waits for the run of the schedule."""
    start_first_release(lab, date, flags)
    install(lab, 2)
    lab.run(DEPLOY)
    install(lab, 3)
    lab.stop("n3")
    wait_for("the scheduled job", lambda: lab.json("job ls --queue scheduled --state done")["jobs"])
    move_state(lab, bytes(lab.dir), placeholder(lab))


def placeholder(lab: Lab) -> bytes:
    return b"/recorded".ljust(len(bytes(lab.dir)), b"_")


def move_state(lab: Lab, old: bytes, new: bytes) -> None:
    """A node stores absolute paths. Its files stay valid if a folder gets another name of the same length."""
    for file in (lab.dir / "state").rglob("*"):
        if file.is_file():
            file.write_bytes(file.read_bytes().replace(old, new))


def stored(lab: Lab) -> dict[str, Any]:
    return {"deploy": lab.json("status")["deploys"], "schedule": lab.json("job schedules")["schedules"]}


def bring_back(lab: Lab, flags: str) -> dict[str, Any]:
    """Lets the node return, and undoes the deploy. Its output says which releases have ever started."""

    def output_of(starts: int) -> list[str] | None:
        lines = [line["text"] for line in lab.json("ward logs n3/shop --since 1h")["lines"]]
        releases = [line for line in lines if line.startswith("release ")]
        return releases if len(releases) >= starts else None

    move_state(lab, placeholder(lab), bytes(lab.dir))
    start_node(lab, flags)
    returned = wait_for("the output from before the restart, and that of the start", lambda: output_of(3))
    lab.run("deploy shop --undo -y")
    undone = wait_for("the output of the undo", lambda: output_of(len(returned) + 1))
    lab.stop("n3")
    return {"releases that have started": {"with the node back": returned, "after an undo": undone}}
