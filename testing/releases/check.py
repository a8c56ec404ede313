#!/usr/bin/env python3
"""Checks that a binary and this checkout keep the interfaces of the last release, and open what each release has stored. See README.md."""

import argparse
import gzip
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import commands
import contents
import jobs
import keys
import postgres
import sources
import tour
from lab import HERE, Lab, releases
from rig import ROOT
from rig.checks import Failure

# The findings of each check, by its name, such as `da87370 jobs`.
Findings = dict[str, list[str]]


def recorded(release: str, topic: str) -> set[str]:
    lines = set((HERE / release / f"{topic}.txt").read_text().splitlines())
    if not lines:
        raise Failure(f"{release}/{topic}.txt is empty")
    return lines


def untrue(lines: set[str]) -> list[str]:
    return [f"gone or changed: {line}" for line in sorted(lines)]


def check_sources(release: str) -> Findings:
    promised = sources.contract((HERE / release / "descriptors.binpb").read_bytes())
    return {
        f"{release} protos": untrue(promised - sources.contract(sources.descriptors(ROOT))),
        f"{release} schemas": [
            f"{line.split()[0]} has changed or gone; add a migration instead"
            for line in sorted(recorded(release, "schemas") - sources.schemas(ROOT))
        ],
    }


def check_input(binary: Path, release: str) -> Findings:
    with Lab(binary) as lab:
        lost = {"commands": commands.lost, "keys": keys.lost}
        return {f"{release} {topic}": untrue(lost[topic](lab, recorded(release, topic))) for topic in lost}


def check_output(binary: Path, release: str) -> Findings:
    seen = tour.take(binary)
    return {f"{release} {topic}": untrue(recorded(release, topic) - seen[topic]) for topic in tour.TOPICS}


def differences(was: Any, now: Any, path: str) -> Iterator[str]:
    """Everything that was shown must still be shown. More fields and entries are fine."""
    if isinstance(was, dict) and isinstance(now, dict):
        for key, value in was.items():
            place = f"{path} {key}".strip()
            yield from differences(value, now[key], place) if key in now else [f"{place} is missing"]
    elif isinstance(was, list) and isinstance(now, list) and len(was) == len(now):
        for index, pair in enumerate(zip(was, now, strict=True)):
            yield from differences(pair[0], pair[1], f"{path}[{index}]")
    elif was != now:
        yield f"{path} was {json.dumps(was):.200}, and is {json.dumps(now):.200}"


def check_store(binary: Path, archive: Path, name: str) -> Findings:
    was = json.loads(gzip.decompress(archive.with_name(archive.name.replace(".tar", ".json")).read_bytes()))
    if not was["event"]:
        raise Failure("the record has no events")
    return {name: list(differences(was, contents.show(binary, archive), ""))}


def check_jobs(binary: Path, release: str) -> Findings:
    return {f"{release} jobs": list(jobs.check(binary, HERE / release / jobs.ARCHIVE))}


def guarded(name: str, check: Callable[[], Findings]) -> Findings:
    try:
        return check()
    except (Failure, OSError, subprocess.SubprocessError) as failure:
        return {name: [f"stopped: {failure}"]}
    except (LookupError, TypeError, ValueError) as error:
        return {name: [f"stopped at output that it cannot read: {error!r}"]}


def run(binary: Path, names: list[str]) -> int:
    last = names[-1]
    checks: dict[str, Callable[[], Findings]] = {
        "tour": partial(check_output, binary, last),
        "commands and keys": partial(check_input, binary, last),
        "sources": partial(check_sources, last),
    }
    for release in names:
        # The first release has no jobs.
        if release != releases()[0]:
            checks[f"{release} jobs"] = partial(check_jobs, binary, release)
        kinds = {it.name.split(".")[0] for it in (HERE / release).glob("*.gz") if it.name != jobs.ARCHIVE}
        for kind in sorted({"sqlite"} | kinds):
            name = f"{release} {kind} store"
            if kind == "postgres" and not postgres.programs() and os.environ.get("WARDKEEP_CI") != "1":
                print(f"skipped {name}: PostgreSQL is not installed")
            else:
                checks[name] = partial(check_store, binary, HERE / release / f"{kind}.tar.gz", name)
    with ThreadPoolExecutor(3) as pool:
        results = {name: found for it in pool.map(guarded, checks, checks.values()) for name, found in it.items()}
    failed = 0
    for name, found in sorted(results.items()):
        print("\n".join(f"FAILED {name}: {finding}" for finding in found) or f"ok     {name}")
        failed += bool(found)
    print(f"{len(results) - failed} passed, {failed} failed")
    return 1 if failed else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the `wardkeep` to check")
    binary = parser.parse_args().binary.resolve()
    return run(binary, releases())


if __name__ == "__main__":
    sys.exit(main())
