#!/usr/bin/env python3
"""A new release takes more memory than wardkeep expects. The kernel has to take the newcomer, once. It needs root.

testing/steps/full_machine/wrong_estimate.py WARDKEEP
"""

import contextlib
import sys

from fronts import Up, ask
from rig.checks import until
from rig.load import Load
from rig.processes import is_alive
from table import workers


@contextlib.contextmanager
def site_with_larger_release():
    """There is room for one more old copy, and for all three new ones, but not for a new one beside the old ones."""
    with Up(sys.argv[1], {}, None) as site:
        site.add_release(holds_mib=150)
        site.start()
        before = workers(site)
        used = site.cgroup.used()
        site.cgroup.limit_memory(used + used // 3 + (20 << 20))
        site.add_release(holds_mib=205)

        replies = []
        with Load() as load:
            load.repeat(lambda: replies.append(ask(site.port, "GET", "/")), 0.1)
            yield site, before
        assert all(replies), replies
        assert 1 <= site.cgroup.kills() <= 2, site.cgroup.kills()


with site_with_larger_release() as (site, before):
    said = site.ok("ward restart web -y")
    assert "stopped before the next one starts" in said, said
    assert not workers(site) & before
    until(
        lambda: "short of memory: the kernel has killed" in " ".join(site.printed("status", exits=None).split()),
        "status",
    )
    print(f"restart: went on without overlap after {site.cgroup.kills()} kill")

with site_with_larger_release() as (site, before):
    ended = site.attempt("deploy web -y")
    assert ended.returncode != 0 and "OOM" in ended.stdout + ended.stderr, ended
    assert all(map(is_alive, before))
    shown = " ".join((site.printed("status", exits=None) + site.ok("ward show web")).split())
    assert "rejected" not in shown.replace("is not rejected", ""), shown
    said = site.ok("deploy web -y")
    assert "One old copy on main is stopped first" in said, said
    print(f"deploy: stopped after {site.cgroup.kills()} kill, rejected nothing, and passed at the second try")
