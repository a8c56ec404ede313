#!/usr/bin/env python3
"""A new release takes more memory than wardkeep expects. The kernel has to take the newcomer, once. It needs root.

testing/steps/full_machine/wrong_estimate.py WARDKEEP
"""

import concurrent.futures
import contextlib
import sys
import threading
from pathlib import Path

from fronts import Up, ask
from helpers import until
from table import lives, workers


@contextlib.contextmanager
def site_with_larger_release():
    """There is room for one more old copy, and for all three new ones, but not for a new one beside the old ones."""
    with contextlib.closing(Up({}, None)) as site, concurrent.futures.ThreadPoolExecutor() as threads:
        site.add_release(holds_mib=150)
        site.start(str(Path(sys.argv[1]).resolve()))
        before = workers(site)
        used = site.cgroup.used()
        site.cgroup.limit_memory(used + used // 3 + (20 << 20))
        site.add_release(holds_mib=205)

        is_over = threading.Event()

        def visit():
            replies = []
            while not is_over.wait(0.1):
                replies.append(ask(site.port, "GET", "/"))
            return replies

        replies = threads.submit(visit)
        try:
            yield site, before
        finally:
            is_over.set()
        assert all(replies.result()), replies.result()
        assert 1 <= site.cgroup.kills() <= 2, site.cgroup.kills()


with site_with_larger_release() as (site, before):
    said = site.ok("ward restart web -y")
    assert "stopped before the next one starts" in said, said
    assert not workers(site) & before
    until(lambda: "short of memory: the kernel has killed" in " ".join(site.run("status").stdout.split()), "status")
    print(f"restart: went on without overlap after {site.cgroup.kills()} kill")

with site_with_larger_release() as (site, before):
    ended = site.run("deploy web -y")
    assert ended.returncode != 0 and "OOM" in ended.stdout, ended.stdout
    assert all(map(lives, before))
    shown = " ".join((site.run("status").stdout + site.ok("ward show web")).split())
    assert "rejected" not in shown.replace("is not rejected", ""), shown
    said = site.ok("deploy web -y")
    assert "One old copy on main is stopped first" in said, said
    print(f"deploy: stopped after {site.cgroup.kills()} kill, rejected nothing, and passed at the second try")
