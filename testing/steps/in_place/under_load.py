#!/usr/bin/env python3
"""Upgrades `up`, a node, two proxies and nginx again and again, under HTTP and gRPC load with writes.

python3 testing/steps/in_place/under_load.py WARDKEEP [--upgrades 100] [--only Up]
"""

import argparse
import contextlib
import socket
import statistics
import time

from load import Callers
from sites import Nginx, Node, Proxy, Supervised, Up


def upgrade_often(site, upgrades):
    """Every tenth upgrade meets an event stream. Returns the time of each."""
    seconds = []
    host, port = site.http_address.split(":")
    with contextlib.ExitStack() as streams:
        for number in range(upgrades):
            if number % 10 == 0:
                stream = streams.enter_context(socket.create_connection((host, port), 30))
                stream.sendall(b"GET /events HTTP/1.1\r\nHost: a\r\n\r\n")
                assert b" 200 " in stream.recv(100)
            begun = time.monotonic()
            site.upgrade()
            seconds.append(time.monotonic() - begun)
            time.sleep(0.5)
    return seconds


def usage_at_rest(site):
    site.upgrade()
    time.sleep(3)
    return site.usage()


def measure(site, upgrades):
    programs = site.programs()
    with Callers(site, site.kinds) as calm:
        time.sleep(20)
    files_before, memory_before = usage_at_rest(site)
    with Callers(site, site.kinds) as load:
        seconds = upgrade_often(site, upgrades)
    # One successor can take some MiB more than the next. What is handed over too much would be in each.
    files, memory = map(min, zip(*(usage_at_rest(site) for _ in range(3)), strict=True))

    print(
        f"{type(site).__name__}: {upgrades} upgrades of {statistics.median(seconds):.2f} s; "
        f"{len(load.failures)} of {len(load.seconds)} requests failed, {load.wrong_writes()} writes doubled or lost; "
        f"the slowest took {max(load.seconds):.2f} s, and {max(calm.seconds):.2f} s without upgrades",
        flush=True,
    )
    if isinstance(site, Nginx):
        return
    print(f"  open files {files_before} -> {files}, MiB {memory_before:.1f} -> {memory:.1f}", flush=True)
    assert not calm.failures and not load.failures, (calm.failures[:5], load.failures[:5])
    assert load.wrong_writes() == 0
    assert site.programs() == programs
    # Each check of a copy opens a connection for a moment.
    assert files <= files_before + 8 and memory <= memory_before * 1.25
    if isinstance(site, Supervised):
        site.assert_whole_output()
        site.run("status")
        assert "wrong:" not in site.read("log")


parser = argparse.ArgumentParser()
parser.add_argument("wardkeep")
parser.add_argument("--upgrades", type=int, default=100)
parser.add_argument("--only")
args = parser.parse_args()
for kind in Up, Node, Proxy, Nginx:
    if args.only in (None, kind.__name__):
        with kind(args.wardkeep) as started:
            measure(started, args.upgrades)
