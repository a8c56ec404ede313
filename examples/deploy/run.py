#!/usr/bin/env python3
"""Deploys a release that gives wrong answers, then a good one, and undoes that, all under 100 calls a second.

    pip install grpcio grpcio-reflection grpcio-tools
    python3 examples/deploy/run.py [WARDKEEP]

WARDKEEP is the path of the command. Without it, cargo builds it.
"""

import subprocess
import sys

from fleet import Fleet, program

STEPS = [
    ("A release that gets three widths in ten wrong", "wrong 0.3", [], 1),
    ("A good release", "none 0", [], 0),
    ("Back to the first release", None, ["--undo"], 0),
]

with Fleet(program(sys.argv[1] if sys.argv[1:] else None)) as fleet:
    print("starting a supervisor, three nodes and a proxy ...", flush=True)
    fleet.begin()
    for title, flaw, flags, expected in STEPS:
        if flaw:
            fleet.release(flaw)
        print(f"\n# {title}\n$ wardkeep deploy thumbs", *flags, flush=True)
        ran = subprocess.run([fleet.wardkeep, "deploy", "thumbs", "-y", *flags], env=fleet.env, check=False)
        if ran.returncode != expected:
            sys.exit(f"that has ended with {ran.returncode}, not with {expected}")
    calls = fleet.calls.copy()
    failures = fleet.failures.copy()
print(f"\nOf {calls.total()} calls, {calls['failed']} failed and {calls['wrong']} got a wrong answer.")
for status, count in failures.most_common(5):
    print(f"  {count} {status}")
sys.exit(1 if calls["failed"] or calls["wrong"] else 0)
