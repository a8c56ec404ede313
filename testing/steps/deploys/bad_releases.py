#!/usr/bin/env python3
"""Checks deploys under load, and prints the tables behind docs/explanation/deploys.md. Exits with 1 if a promise fails."""

import argparse
import sys
import time
from typing import Any

from fleet import NODES, Fleet, program
from rig.checks import until

# What the release does, its file `flaw`, and the most calls that it may harm.
BAD = [
    ("exits at its start", "exits 0", 0),
    ("dies after 5 s", "dies 5", 0),
    ("hangs", "hangs 1", 0),
    ("fails all calls", "fails 1", 0),
    ("fails 30 %", "fails 0.3", 0),
    ("fails 3 %", "fails 0.03", 0),
    ("is 10 times slower", "slow 10", 0),
    ("has a wrong field in 30 %", "wrong 0.3", 0),
    ("has a wrong field for one request in 200", "wrong-for 77", None),
    ("fails only in writes", "writes-fail 1", 8),
    ("is wrong on one node only", "wrong 0.3 n3", 0),
    ("is wrong in a field that is noise for other requests", "wrong-id 1", 0),
    ("no longer sets a field that is noise", "no-time 1", 0),
    ("no longer sends a trailer", "no-trailer 1", 0),
    ("gives a field another number", "renumbered 1", 0),
    ("lacks a method", "no-save 1", 0),
    ("leaks 10 MiB a second", "leaks 10", 0),
]
broken: list[str] = []


def row(is_kept: bool, *cells: object) -> None:
    line = "| " + " | ".join(map(str, cells)) + " |"
    print(line, flush=True)
    broken.extend([] if is_kept else [line])


def latest(fleet: Fleet) -> Any:
    return (fleet.json("status").get("deploys") or [{}])[-1]


def harm(fleet: Fleet) -> int:
    return fleet.calls["failed"] + fleet.calls["wrong"]


def serving(fleet: Fleet) -> set[str]:
    """Who answers the next hundred calls."""
    time.sleep(0.5)
    before = fleet.calls.copy()
    until(lambda: fleet.calls.total() > before.total() + 100, "calls", pause=0.05)
    return set(fleet.calls - before)


def bad(fleet: Fleet) -> None:
    print("\n| the new release | verdict | after | calls harmed |\n|---|---|--:|--:|")
    for what, flaw, most in BAD:
        old, before, name, begun = serving(fleet), harm(fleet), fleet.release(flaw), time.monotonic()
        # Three hundred calls may not have the one request.
        deploy = fleet.json("deploy", "thumbs", "-y", *(["--calls", "2000"] if most is None else []))
        took, now = time.monotonic() - begun, serving(fleet)
        harmed = harm(fleet) - before + (fleet.calls[name] if "slow" in flaw else 0)
        is_kept = deploy["outcome"] == "worse" and now == old and harmed <= (most or 0)
        row(is_kept, what, deploy["text"].removeprefix("stopped: the new release "), f"{took:.1f} s", harmed)


def good(fleet: Fleet, number: int) -> None:
    print("\n| good release | outcome | after | calls harmed |\n|---|---|--:|--:|")
    for _ in range(number):
        before, name, begun = harm(fleet), fleet.release("none 0"), time.monotonic()
        deploy = fleet.json("deploy", "thumbs", "-y")
        took, now = time.monotonic() - begun, serving(fleet)
        row(now == {name} and harm(fleet) == before, name, deploy["text"], f"{took:.1f} s", harm(fleet) - before)


def watch(fleet: Fleet) -> None:
    """A release passes, and begins to fail a minute after its start."""
    old, before, begun = serving(fleet), harm(fleet), time.monotonic()
    fleet.release("fails-after 60")
    deploy = fleet.json("deploy", "thumbs", "-y", "--watch", "10m")
    took, is_back = time.monotonic() - begun, serving(fleet) == old
    verdict = deploy["text"].removeprefix("stopped: ")
    row(deploy["outcome"] == "worse" and is_back, "fails after 60 s", verdict, f"{took:.1f} s", harm(fleet) - before)


def latency(fleet: Fleet) -> None:
    """Compares callers' p99 with and without shadowing, in turns."""
    times: list[list[float]] = [[], []]
    fleet.release("none 0")
    for turn in range(6):
        if turn % 2:
            fleet.json("deploy", "thumbs", "-y", "--detach", "--calls", "100000", "--node", NODES[0])
            until(lambda: latest(fleet)["stage"] == "shadow", "the shadow", pause=0.05)
        time.sleep(1)
        first = len(fleet.times)
        time.sleep(10)
        times[turn % 2] += fleet.times[first:]
        if turn % 2:
            fleet.json("deploy", "thumbs", "-y", "--undo")
    calm, shadowed = (sorted(part)[len(part) * 99 // 100] * 1e3 for part in times)
    print(f"\ncallers' p99: {calm:.1f} ms without a deploy, {shadowed:.1f} ms in the shadow ({shadowed / calm:.2f})")


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("parts", nargs="+", choices=["bad", "watch", "good", "latency"])
parser.add_argument("--wardkeep", help="path of the command [default: cargo builds it]")
parser.add_argument("-n", type=int, default=1, help="number of good releases")
args = parser.parse_args()
with Fleet(program(args.wardkeep)) as running:
    running.begin()
    for part in args.parts:
        good(running, args.n) if part == "good" else {"bad": bad, "watch": watch, "latency": latency}[part](running)
sys.exit("\n".join(["broken:", *broken]) if broken else 0)
