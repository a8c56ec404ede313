"""A random history of three machines: power loss, partial partitions, and commands meanwhile.

The promises are those of `power.py`. A command that reaches no trouble has to succeed. In the end, everything is put
right, and each machine has to run each program once. Even seeds use SQLite, and odd ones PostgreSQL."""

import argparse
import math
import os
import random
import time

from lan import machines
from rig.checks import step, until
from site_and_callers import WHOLE_FLEET, Callers, report, set_up

STEPS = 14
# Shorter and longer than the times after which a node or a connection is given up.
PAUSES = [0, 1, 3, 6, 12]
# So long after its trouble has ended, an entrance may not have noticed that a machine is back.
AFTERMATH_SECONDS = 15
# A silent machine is given up within this time. Two that reset their connections sooner seem to be killed by a request.
SILENCE_SECONDS = 9
# What a partition drops: everything, the supervisor's traffic, or the calls.
TRAFFIC = ["", "tcp dport 7400", "tcp dport 7500"]
COMMANDS = ["wardkeep ward restart {}/web -y", "wardkeep ward restart {}/api -y", "wardkeep upgrade -y"]


def until_each_program_runs_once(machine):
    """There are three wards, and the two programs of the control."""
    count = "pgrep -fc '^[^ ]*python3 current/shop.py'"
    until(lambda: machine.run(count, exits=None) == "5\n", lambda: machine.run("ps ax"), 30, 1)


class History:
    def __init__(self, seed, fleet, callers):
        self.dice = random.Random(seed)
        self.fleet = fleet
        self.callers = callers
        # Each has the machine that drops packets, the one that has sent them, and the traffic.
        self.partitions = []
        self.calm_from = 0
        self.power_cuts = []

    def say(self, text):
        step(text)
        self.callers.during = text

    def running(self):
        return [machine for machine in self.fleet if machine.is_on]

    def play(self):
        kinds = [self.power_off, self.power_on, self.partition, self.mend, self.command]
        for _ in range(STEPS):
            self.dice.choice(kinds)()
            time.sleep(self.dice.choice(PAUSES))

        self.mend()
        while len(self.running()) < len(self.fleet):
            self.power_on()
        for machine in self.fleet:
            machine.until_well(WHOLE_FLEET)
            until_each_program_runs_once(machine)

    def note_trouble(self):
        """A session may leave a machine that is off, or that some entrance cannot call."""
        now = time.monotonic()
        cut_off = {it for *pair, traffic in self.partitions for it in pair if "7400" not in traffic}
        for machine in self.fleet:
            if machine in cut_off or not machine.is_on:
                self.callers.lost_at[machine.name] = math.inf
            elif self.callers.lost_at[machine.name] == math.inf:
                self.callers.lost_at[machine.name] = now + AFTERMATH_SECONDS
        is_calm = not self.partitions and self.running() == self.fleet
        self.calm_from = min(self.calm_from, now + AFTERMATH_SECONDS) if is_calm else math.inf

    def drop_packets(self):
        for machine in self.running():
            rules = [f"ip saddr {far.address} {traffic}" for near, far, traffic in self.partitions if near is machine]
            machine.drop_packets(*rules)

    def power_off(self):
        if not self.running():
            return
        machine = self.dice.choice(self.running())
        self.say(f"{machine.name} loses its power")
        self.callers.disconnect(machine)
        machine.power_off()
        self.power_cuts.append(time.monotonic())
        self.note_trouble()

    def power_on(self):
        dead = [machine for machine in self.fleet if not machine.is_on]
        if not dead:
            return
        machine = self.dice.choice(dead)
        if len(self.power_cuts) >= 2 and self.power_cuts[-1] - self.power_cuts[-2] < SILENCE_SECONDS:
            time.sleep(max(0, self.power_cuts[-1] + SILENCE_SECONDS - time.monotonic()))
        self.say(f"{machine.name} starts")
        machine.power_on()
        self.drop_packets()
        self.callers.connect(machine)
        self.note_trouble()

    def partition(self):
        near, far = self.dice.sample(self.fleet, 2)
        traffic = self.dice.choice(TRAFFIC)
        self.say(f"{near.name} drops {traffic or 'everything'} from {far.name}")
        self.partitions.append((near, far, traffic))
        self.note_trouble()
        self.drop_packets()

    def mend(self):
        if not self.partitions:
            return
        self.say("the network is whole again")
        self.partitions = []
        self.drop_packets()
        self.note_trouble()

    def command(self):
        first = self.fleet[0]
        line = self.dice.choice(COMMANDS).format(self.dice.choice(["main", "b", "c"]))
        if not first.is_on:
            return
        self.say(f"{first.name}$ {line}")
        first.run(line, exits=0 if self.calm_from < time.monotonic() else None)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("wardkeep", type=os.path.abspath)
    parser.add_argument("--seed", type=int, required=True)
    args = parser.parse_args()
    with machines(args.wardkeep, "a", "b", "c", "db") as (*fleet, db):
        set_up(fleet, db if args.seed % 2 else None)
        callers = Callers(fleet)
        try:
            callers.begin()
            History(args.seed, fleet, callers).play()
        finally:
            callers.end()
            has_kept_promises = report(callers, fleet)
        assert has_kept_promises


main()
