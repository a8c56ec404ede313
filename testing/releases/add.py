#!/usr/bin/env python3
"""Records what a release promises in `testing/releases/COMMIT/`. See README.md."""

import argparse
import base64
import gzip
import json
import re
import shutil
import socket
import sys
import tempfile
from pathlib import Path

import build
import check
import commands
import contents
import jobs
import keys
import sources
import stores
import tour
from lab import HERE, Lab, releases
from rig import ROOT
from rig.checks import Failure

# What only some tours see depends on timing, and is not recorded.
TOURS = 3


def record(commit: str, binary: Path, into: Path) -> None:
    with Lab(binary) as lab:
        build.check_out(commit, lab.dir)
        (into / "descriptors.binpb").write_bytes(sources.descriptors(lab.dir))
        lines = {"schemas": sources.schemas(lab.dir), "commands": commands.record(lab), "keys": keys.record(lab)}
        engines = ["sqlite", "postgres"] if lab.has("store") else ["sqlite"]
        has_jobs = lab.has("job")
    if has_jobs:
        jobs.write(binary, into / jobs.ARCHIVE)
    tours = [tour.take(binary) for _ in range(TOURS)]
    lines |= {topic: set.intersection(*(seen[topic] for seen in tours)) for topic in tour.TOPICS}
    # The line with the type of a field also says that it exists.
    lines["json"] -= {line.partition(" is ")[0] for line in lines["json"] if " is " in line}
    for topic, found in lines.items():
        if not found:
            raise Failure(f"found no {topic}")
        (into / f"{topic}.txt").write_text("".join(f"{line}\n" for line in sorted(found)))
    for name in [name for engine in engines for name in stores.write(binary, engine, into)]:
        shown = json.dumps(contents.show(binary, into / f"{name}.tar.gz"), indent=1, sort_keys=True)
        (into / f"{name}.json.gz").write_bytes(gzip.compress(shown.encode(), mtime=0))


def refuse_local_names(folder: Path) -> None:
    local = [f"{path}/" for path in (ROOT, Path.home(), tempfile.gettempdir())] + ["/registry/src/"]
    for file in folder.iterdir():
        content = gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()
        # An export has messages in base64, and a dump in hexadecimal.
        content += b"".join(map(base64.b64decode, re.findall(rb'"base64":"([^"]*)"', content)))
        content += b"".join(map(base64.b16decode, map(bytes.upper, re.findall(rb"\\\\x((?:[0-9a-f]{2})+)", content))))
        if found := re.search(b"(%s)[ -~]*" % "|".join(map(re.escape, local)).encode(), content):
            raise Failure(f"{file.name} has a path of this machine: {found[0].decode()}")
        # A binary that asks the kernel directly gets past elsewhen.c.
        if socket.gethostname() != "test-host" and f"@{socket.gethostname()}".encode() in content:
            raise Failure(f"{file.name} has this machine's name; call it test-host in `unshare --uts`")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the commit of the release; its folder gets this name")
    parser.add_argument("--binary", type=Path, help="the `wardkeep` of that commit [default: build it]")
    args = parser.parse_args()
    commit: str = args.commit
    if not re.fullmatch("[0-9a-f]{7,40}", commit):
        parser.error("name the commit by its hash")
    binary = args.binary.resolve() if args.binary else build.binary_of(commit)
    with tempfile.TemporaryDirectory() as new:
        record(commit, binary, Path(new))
        refuse_local_names(Path(new))
        shutil.rmtree(HERE / commit, ignore_errors=True)
        (HERE / commit).mkdir()
        for file in Path(new).iterdir():
            shutil.copy(file, HERE / commit)
    if commit not in releases():
        (HERE / "releases.txt").write_text("".join(f"{it}\n" for it in [*releases(), commit]))
    # Only the interfaces of the last release are promised.
    for earlier in releases()[:-1]:
        for file in [*(HERE / earlier).glob("*.txt"), *(HERE / earlier).glob("*.binpb")]:
            file.unlink()
    # A release has to keep its own promises. Otherwise the record depends on chance.
    return check.run(binary, [commit])


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(f"add.py: {failure}")
