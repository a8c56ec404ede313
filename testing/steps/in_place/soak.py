#!/usr/bin/env python3
"""Runs `up` under generated ordinary traffic, with a fault or a deploy every few minutes.

It is one process throughout, and its bounded records are filled first, so that a slow leak shows. `--upgrades` adds
upgrades in place, and changes of `[proxy]`, which also start a new process.

python3 testing/steps/in_place/soak.py WARDKEEP [--minutes 120] [--every 150] [--upgrades]
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import os
import random
import signal
import statistics
import time

from load import Caller, Callers
from sites import Up

# So many deploys stay in memory.
KEPT_DEPLOYS = 32


class Visitors(Callers):
    """They read pages and think. Some load a burst of assets, wait for a report or a long poll, or write."""

    def call(self, seed):
        dice = random.Random(seed)
        with contextlib.closing(Caller(self.site)) as caller:
            while not self.is_over.wait(dice.expovariate(1 / self.pause)):
                self.time(caller, "get", f"/page?{dice.lognormvariate(-5, 1):.4f}")
                self.time(caller, dice.choice(["grpc_get", "grpc_get", "grpc_put", "post", "relay"]))
                chance = dice.random()
                if chance < 0.05:
                    with concurrent.futures.ThreadPoolExecutor(6) as browser:
                        list(browser.map(self.load_assets, range(6)))
                elif chance < 0.08:
                    self.time(caller, "get", f"/report?{dice.uniform(1, 5):.1f}")
                elif chance < 0.09:
                    self.time(caller, "get", "/poll?12")
            self.written += caller.written

    def load_assets(self, connection):
        with contextlib.closing(Caller(self.site)) as caller:
            for number in range(4):
                self.time(caller, "get", f"/static/{connection}{number}.png")


class Soaked(Up):
    grace = "30s"
    releases = itertools.count(1)

    def start_daemon(self):
        # Otherwise glibc keeps megabytes of free memory at one time and not at another, which would hide a leak.
        self.upgradable = [self.spawn(self.installed, "up", MALLOC_TRIM_THRESHOLD_="131072")]

    def web_copy(self):
        (ward,) = [it for it in self.status()["wards"] if it["ward"] == "web"]
        return ward["copies"]["processes"][0]["pid"]

    def kill_web(self):
        os.kill(self.web_copy(), signal.SIGKILL)

    def freeze_web(self):
        os.kill(self.web_copy(), signal.SIGSTOP)

    def kill_stock(self):
        os.kill(self.programs("app.py grpc")[0], signal.SIGKILL)

    def freeze_db(self):
        os.kill(self.programs("app.py db")[0], signal.SIGSTOP)

    def deploy(self):
        self.link_release(next(self.releases))
        self.run("deploy web -y")

    def usage(self):
        if args.upgrades:
            return super().usage()
        assert self.own_processes() == [self.upgradable[0].pid]
        return self.usage_of(self.own_processes())

    def change_proxy(self):
        text = self.read("wardkeep.toml")
        key = "trusted_proxies = ['10.0.0.0/8']\n"
        self.write("wardkeep.toml", text.replace(key, "") if key in text else text + key)
        self.run("config apply -y")


# Each with the ward that it harms.
EVENTS = [
    ("kill_web", "web"),
    ("deploy", None),
    ("freeze_db", "db"),
    ("kill_stock", "stock"),
    ("freeze_web", "web"),
    ("deploy", None),
]


def fill_records(site):
    with Visitors(site, range(12), pause=0.05) as load:
        for number in range(1, KEPT_DEPLOYS + 1):
            site.deploy()
            print(time.strftime("%X"), f"deploy {number} of {KEPT_DEPLOYS}: {site.usage()[1]:.1f} MiB", flush=True)
    assert not load.failures, load.failures


def soak(site, events, seconds):
    """Returns what was wrong, and the memory after each event."""
    wrong = []
    sizes = []
    with Visitors(site, range(6), pause=1.5) as load, concurrent.futures.ThreadPoolExecutor() as threads:
        for event, ward in itertools.islice(itertools.cycle(EVENTS), events):
            end = time.monotonic() + seconds
            known = len(load.failures)
            action = threads.submit(getattr(site, event))
            alarms = set()
            while time.monotonic() < end or not action.done():
                time.sleep(5)
                alarms.update(str(problem) for problem in site.status().get("problems", []))

            failures = load.failures[known:]
            news = [it for it in failures if "get" in it[0] or not ward]
            news += [alarm for alarm in alarms if not ward or ward not in alarm]
            news += filter(None, [action.exception()])
            files, memory = site.usage()
            sizes.append(memory)
            wrong += news
            figures = f"{len(failures)} failed, {len(alarms)} alarms, {files} files, {memory:.1f} MiB"
            print(time.strftime("%X"), f"{event}: {figures}", *news, flush=True)

    print(f"{len(load.seconds)} requests, {len(load.failures)} failed, {load.wrong_writes()} writes doubled or lost")
    assert load.wrong_writes() == 0
    return wrong, sizes


parser = argparse.ArgumentParser()
parser.add_argument("wardkeep")
parser.add_argument("--minutes", type=int, default=120)
parser.add_argument("--every", type=int, default=150, help="seconds between two events")
parser.add_argument("--upgrades", action="store_true")
args = parser.parse_args()
if args.upgrades:
    EVENTS = [("upgrade", None), *EVENTS, ("change_proxy", None)]
with Soaked(args.wardkeep) as started:
    fill_records(started)
    found, measured = soak(started, args.minutes * 60 // args.every, args.every)
    starts = [0, len(measured) // 2, len(measured) - len(EVENTS)]
    first, middle, last = [statistics.median(measured[start:][: len(EVENTS)]) for start in starts]
    print(f"median MiB: first round {first:.1f}, middle {middle:.1f}, last {last:.1f}; at most {max(measured):.1f}")
    assert not found, found
    assert last <= first * 1.1 and max(measured) <= first * 1.5
