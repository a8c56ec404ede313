#!/usr/bin/env python3
"""Plays random histories of a project under `wardkeep up`, and holds each against the six promises.

    testing/steps/histories/run.py WARDKEEP --seed 7 --count 20    # the seeds from 7 to 26
    testing/steps/histories/run.py WARDKEEP --seed 7 --shrink      # find the steps that matter
    testing/steps/histories/run.py WARDKEEP --seed 7 --only 3,9    # play only those

Each history has its own network and its own list of processes. Python needs grpcio.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import time
import traceback

import known
import plan
from folder import WEB_MIB
from rig.cgroup import Cgroup

# `sh` is process 1 in there, and collects orphans. When it ends, the kernel ends all that is left.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
ISOLATED += ["sh", "-c", 'ip link set lo up && mount -t tmpfs none /dev/shm && "$@"; exit $?', "sh"]
HISTORY_SECONDS = 1800
# A start takes much CPU, so histories begin one after the other.
START_SECONDS = 2
next_start = threading.Lock()


def generate(args, seed):
    return plan.generate_awkward(seed) if args.awkward else plan.generate(seed)


def play_here(args):
    """Plays one history in this process, and prints its report as JSON."""
    os.environ |= {"GRPC_ENABLE_FORK_SUPPORT": "0", "GRPC_VERBOSITY": "NONE"}
    from awkward import AwkwardHistory
    from history import History
    from promises import Promises

    project, steps = generate(args, args.seed)
    steps = [step for step in steps if args.only is None or step.number in args.only]
    history = (AwkwardHistory if args.awkward else History)(args.wardkeep, pathlib.Path(args.inside), project, steps)
    file = history.shop.file()
    try:
        history.play()
        broken = [dataclasses.asdict(it) for it in (history.broken if args.awkward else Promises(history).check())]
    except Exception:  # noqa: BLE001 Whatever it is, the reader needs the steps that led to it.
        broken = [{"promise": "none", "what": "the history breaks off", "at": time.monotonic()}]
        broken[0]["detail"] = traceback.format_exc()

    for it in broken:
        it["at"] -= history.begun
    transcript = [(at - history.begun, line) for at, line in history.transcript]
    print(json.dumps({"file": file, "transcript": transcript, "broken": broken}), flush=True)
    # Callers may still wait for a reply.
    os._exit(0)


@contextlib.contextmanager
def limited(project):
    """Yields the environment for a history, and its cgroup if it has one."""
    if not project.room:
        yield os.environ, None
        return
    cgroup = Cgroup()
    try:
        # The rest is for wardkeep and the other wards.
        cgroup.limit_memory((project.room * (WEB_MIB + 25) + 130) << 20)
        yield os.environ | {"ENTER_CGROUP": json.dumps(cgroup.command())}, cgroup
    finally:
        cgroup.remove()


def play(args, seed, only):
    with next_start:
        time.sleep(START_SECONDS)
    project = generate(args, seed)[0]
    with tempfile.TemporaryDirectory(prefix="history-") as temporary, limited(project) as (env, cgroup):
        home = pathlib.Path(temporary)
        if args.keep:
            home = pathlib.Path(tempfile.mkdtemp(prefix=f"{seed}-", dir=args.keep))
        command = [*ISOLATED, sys.executable, __file__, args.wardkeep, "--seed", str(seed), "--inside", str(home)]
        command += ["--awkward"] * args.awkward
        if only is not None:
            command += ["--only", ",".join(map(str, only))]
        printed = subprocess.run(command, stdout=subprocess.PIPE, timeout=HISTORY_SECONDS, env=env, check=True).stdout
        kills = cgroup.kills() if cgroup else 0
        (home / "report.json").write_bytes(printed)

    report = json.loads(printed) | {"seed": seed}
    if kills:
        what = "the kernel kills for lack of memory"
        report["broken"].append({"promise": "contained", "what": what, "at": 0, "detail": f"{kills} processes"})
    for broken in report["broken"]:
        broken["known"] = None if args.no_known else known.fault_behind(broken)
    report["new"] = [broken for broken in report["broken"] if not broken["known"]]
    return report


def show(report, args):
    """Prints the project, and what was typed until its last broken promise."""
    print(f"\nSeed {report['seed']}: {generate(args, report['seed'])[0]}\n\n{report['file']}")
    marks = [(it["at"], f"BROKEN ({it['promise']}): {it['what']}: {it['detail']}") for it in report["new"]]
    end = max((at for at, _ in marks), default=float("inf"))
    for at, line in sorted([*map(tuple, report["transcript"]), *marks], key=lambda entry: entry[0]):
        if at <= end:
            print(f"{at:6.1f}  {line}")
    if marks:
        flags = f"--seed {report['seed']} --shrink" + " --awkward" * args.awkward
        print(f"\nTo find the steps that matter: {sys.argv[0]} {args.wardkeep} {flags}\n")


def shrink(args, threads):
    """Leaves out parts of the history for as long as its first broken promise still breaks."""
    numbers = args.only or [step.number for step in generate(args, args.seed)[1]]
    best = play(args, args.seed, numbers)
    if not best["new"]:
        sys.exit(f"Seed {args.seed} has kept its promises this time, so its fault depends on timing. Try again.")
    what = best["new"][0]["what"]

    parts = 2
    while numbers:
        print(f"{what}: with the steps {','.join(map(str, numbers))}", flush=True)
        size = -(-len(numbers) // parts)
        tries = [numbers[:start] + numbers[start + size :] for start in range(0, len(numbers), size)]
        reports = list(threads.map(lambda only: play(args, args.seed, only), tries))
        failing = [(only, it) for only, it in zip(tries, reports) if any(new["what"] == what for new in it["new"])]
        if failing:
            numbers, best = failing[0]
            parts = max(parts - 1, 2)
        elif size == 1:
            break
        else:
            parts *= 2
    print(f"{what}: needs only --only {','.join(map(str, numbers))}")
    return best


def play_all(args, threads):
    seeds = range(args.seed, args.seed + args.count)
    reports = []
    for played in concurrent.futures.as_completed(threads.submit(play, args, seed, args.only) for seed in seeds):
        report = played.result()
        reports.append(report)
        if report["new"] or args.count == 1:
            show(report, args)
        verdict = "BROKEN" if report["new"] else "kept, but for known faults" if report["broken"] else "kept"
        print(f"{len(reports)} of {args.count}: seed {report['seed']}, {verdict}", flush=True)

    seeds_of = collections.defaultdict(set)
    for report in reports:
        for it in report["broken"]:
            seeds_of[f"known: {it['known']}" if it["known"] else f"BROKEN: {it['what']}"].add(report["seed"])
    for what, found_in in sorted(seeds_of.items()):
        print(f"{len(found_in):4}  {what} (seeds {', '.join(map(str, sorted(found_in)[:5]))})")
    if not args.awkward:
        pairs = len(plan.WEIGHTS) ** 2
        print(f"{pairs - len(plan.missing_pairs(seeds))} of {pairs} pairs of kinds of step have occurred")
    return not any(report["new"] for report in reports)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("wardkeep", type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=1, help="how many histories to play")
    parser.add_argument("--jobs", type=int, default=2 * os.cpu_count(), help="how many to play at once")
    parser.add_argument("--only", type=lambda text: [int(it) for it in text.split(",") if it], help="numbers of steps")
    parser.add_argument("--awkward", action="store_true", help="use programs that were written to run alone")
    parser.add_argument("--shrink", action="store_true", help="cut a failing history down to the steps that matter")
    parser.add_argument("--no-known", action="store_true", help="fail for known faults, too")
    parser.add_argument("--keep", metavar="DIR", help="keep each history's folder, with its logs, in DIR")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.inside:
        play_here(args)

    with concurrent.futures.ThreadPoolExecutor(args.jobs) as threads:
        if args.shrink:
            report = shrink(args, threads)
            show(report, args)
            sys.exit(bool(report["new"]))
        sys.exit(not play_all(args, threads))


main()
