#!/usr/bin/env python3
"""Upgrades `up`, a node and two proxies of an earlier release in place, under HTTP and gRPC load with writes and sessions.

python3 testing/steps/in_place/from_release.py WARDKEEP EARLIER_WARDKEEP
"""

import os
import sys
import time
from pathlib import Path

from load import Callers
from rig.checks import until
from sites import Node, Proxy, Site, Supervised, Up


def executables(site: Site) -> set[str]:
    """What serves. The first process of each daemon only waits for its successors, and stays as it is."""
    first = {daemon.pid for daemon in site.upgradable}
    return {os.readlink(f"/proc/{pid}/exe") for pid in site.own_processes() if pid not in first}


def web_releases(site: Site) -> set[str]:
    lines = [line for line in site.processes().values() if "app.py http" in line]
    return {part for line in lines for part in line.split("/") if part.startswith("release-")}


def upgrade(site: Site, wardkeep: str) -> None:
    if isinstance(site, Supervised):
        site.link_release(1)
        with Callers(site, site.kinds):
            site.run("deploy web -y")
        until(lambda: len(site.programs("app.py http")) == 4, "the end of the old copies", 90)
    programs = site.programs()

    with Callers(site, site.kinds) as load:
        time.sleep(5)
        site.binary = Path(wardkeep)
        site.install()
        site.upgrade()
        time.sleep(10)
    print(f"{type(site).__name__}: {len(load.failures)} of {len(load.seconds)} requests failed", flush=True)
    assert not load.failures and load.wrong_writes() == 0, load.failures[:5]
    assert site.programs() == programs and all(daemon.poll() is None for daemon in site.upgradable)
    until(lambda: executables(site) == {wardkeep}, "the new program", 60)

    if isinstance(site, Supervised):
        site.run("status")
        site.run("deploy web --undo -y")
        until(lambda: web_releases(site) == {"release-0"}, lambda: f"the undo: {site.processes()}", 90)
        print("  the PIDs have stayed, and the deploy from before is undone", flush=True)


current, earlier = map(os.path.realpath, sys.argv[1:])
for kind in Up, Node, Proxy:
    with kind(earlier) as started:
        upgrade(started, current)
