#!/usr/bin/env python3
"""Prints what callers lose on a small, full machine, beside nginx with a restart loop. It needs root.

testing/steps/full_machine/table.py WARDKEEP [gunicorn|model]...
"""

import concurrent.futures
import dataclasses
import itertools
import os
import signal
import sys
import time

from fronts import COPIES, Nginx, Site, Up, ask
from rig.checks import until
from rig.load import Load
from rig.processes import is_alive

# Apache-2.0. Converted to ONNX by Xenova, from sentence-transformers/all-MiniLM-L6-v2.
MODEL = "Xenova/all-MiniLM-L6-v2"
FULL_PERCENT = [50, 75, 90]
EVENTS = ["restart", "deploy", "leak", "frozen copy", "busy neighbour"]
PROCESSORS = 0.5
REQUESTS_A_SECOND = 5
TROUBLE_SECONDS = 25
AT_ONCE = 3


@dataclasses.dataclass
class Outcome:
    requests: int
    lost: int
    kills: int
    # Workers that served before, and have ended though nothing was wrong with them.
    bystanders: int
    limit: int


def workers(site: Site) -> set[int]:
    found = set()
    until(lambda: found.add(int(ask(site.port, "POST", "/pid") or 0)) or len(found - {0}) == COPIES, "workers", pause=0)
    return found - {0}


def cause(event: str, site: Up | Nginx, healthy: set[int]) -> None:
    """Takes the workers out of `healthy` that the event may end."""
    if event in ("restart", "deploy"):
        healthy.clear()
        getattr(site, event)()
        time.sleep(3)
        return

    if event == "leak":
        healthy.remove(int(ask(site.port, "POST", "/leak") or 0))
    elif event == "frozen copy":
        os.kill(healthy.pop(), signal.SIGSTOP)
    else:
        for _ in range(8):
            site.spawn("sh", "-c", "while :; do :; done")
    time.sleep(TROUBLE_SECONDS)


def play(site: Up | Nginx, event: str, percent: int, limit: int | None) -> Outcome:
    with site:
        site.start()
        healthy = workers(site)
        limit = limit or site.cgroup.used() * 100 // percent
        site.cgroup.limit_memory(limit)

        replies = []
        with concurrent.futures.ThreadPoolExecutor(100) as callers, Load() as load:

            def visit() -> None:
                for method in itertools.cycle(["GET", "POST"]):
                    replies.append(callers.submit(ask, site.port, method, "/"))
                    if load.is_over.wait(1 / REQUESTS_A_SECOND):
                        return

            load.add(visit)
            time.sleep(3)
            cause(event, site, healthy)

        lost = sum(reply.result() is None for reply in replies)
        return Outcome(len(replies), lost, site.cgroup.kills(), sum(not is_alive(pid) for pid in healthy), limit)


def variables_of(server: str) -> dict[str, str]:
    if server == "gunicorn":
        return {}
    from huggingface_hub import hf_hub_download

    return {"MODEL": hf_hub_download(MODEL, "onnx/model.onnx")}


def main() -> None:
    wardkeep = sys.argv[1]
    variables = {server: variables_of(server) for server in sys.argv[2:] or ["gunicorn", "model"]}

    def compare(row: tuple[str, int, str]) -> tuple[Outcome, Outcome]:
        server, percent, event = row
        ours = play(Up(wardkeep, variables[server], PROCESSORS), event, percent, None)
        return ours, play(Nginx(wardkeep, variables[server], PROCESSORS), event, percent, ours.limit)

    print("| server | memory | event | lost: wardkeep | lost: nginx | OOM kills: wardkeep | OOM kills: nginx |")
    print("|---|---|---|--:|--:|--:|--:|")
    rows = list(itertools.product(variables, FULL_PERCENT, EVENTS))
    faults = []
    with concurrent.futures.ThreadPoolExecutor(AT_ONCE) as threads:
        for (server, percent, event), (ours, control) in zip(rows, threads.map(compare, rows)):
            name = f"{server} | {percent} % of {ours.limit >> 20} MiB | {event}"
            losses = f"{ours.lost} of {ours.requests} | {control.lost} of {control.requests}"
            print(f"| {name} | {losses} | {ours.kills} | {control.kills} |", flush=True)

            # At a leak, the kernel sometimes takes a second process at once. Each can lose the write that it has.
            by_chance = ours.kills if event == "leak" else 0
            if ours.lost > max(control.lost, by_chance) or (ours.bystanders and event != "leak"):
                faults.append(f"{name}: {ours}")
    assert not faults, "\n".join(faults)


if __name__ == "__main__":
    main()
