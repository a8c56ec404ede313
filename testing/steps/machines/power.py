"""Three machines lose their power: each in turn, then two, then all, which start again in each order.

Each machine has `wardkeep up`, and as the control HAProxy in front of the same programs. Both get the same callers.
It fails if a safe request fails at an entrance that is alive, if a write runs twice, or if a session leaves a healthy copy."""

import argparse
import itertools
import os
import time

from lan import machines
from rig.checks import step
from site_and_callers import WHOLE_FLEET, Callers, report, set_up

# Longer than any timeout by which a dead machine is noticed.
OFF_SECONDS = 15


def cut_power(callers, fleet, victims):
    """They start again in this order."""
    callers.during = f"{', '.join(it.name for it in victims)} off"
    step(callers.during)
    for machine in victims:
        callers.disconnect(machine)
    for machine in victims:
        machine.power_off()
    if len(victims) < len(fleet):
        time.sleep(OFF_SECONDS)
    for machine in victims:
        callers.during += f", {machine.name} on"
        machine.power_on()
        callers.connect(machine)
        time.sleep(5)
    fleet[0].until_well(WHOLE_FLEET)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("wardkeep", type=os.path.abspath)
    parser.add_argument(
        "--postgresql", action="store_true", help="all machines are standbys, with a fourth as the store"
    )
    args = parser.parse_args()
    with machines(args.wardkeep, "a", "b", "c", "db") as (*fleet, db):
        set_up(fleet, db if args.postgresql else None)
        callers = Callers(fleet)
        try:
            callers.begin()
            for victims in [*zip(fleet), *itertools.combinations(fleet, 2), *itertools.permutations(fleet)]:
                cut_power(callers, fleet, victims)
        finally:
            callers.end()
            has_kept_promises = report(callers, fleet)
        assert has_kept_promises


main()
