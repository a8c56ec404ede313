#!/usr/bin/env python3
"""Deploys bad and good releases of an HTTP service under load, for the figures in docs/benchmarks/end-to-end.md.

python3 testing/steps/http/releases.py WARDKEEP [FLAW...]
"""

import gzip
import json
import sys
import time

from lab import PYTHON, Lab, ask, callers

# The flaw, what it is, and what the report must say.
RELEASES = [
    ("exits", "exits at its start", "has failed"),
    ("silent", "opens its port, and never answers", "does not answer"),
    ("hangs", "hangs in its handlers", "fails more calls"),
    ("fails", "answers 500", "fails more calls"),
    ("flaky", "answers 500 to 5 %", "fails more calls"),
    ("writes", "answers 500 only to `POST`", "fails more calls"),
    ("slow", "is 10 times slower", "is slower"),
    ("route", "has lost a route, and answers 404", "GET /pages/{id}:@status"),
    ("price", "has a wrong field in a third of its JSON", "`price` differs"),
    ("lacks", "lacks a field", "GET /products/{id}:tags"),
    ("type", "has another content type", "`content-type` differs"),
    ("cache", "lets caches keep private replies", "`cache-control` differs"),
    ("title", "has a wrong word in a page", "1 line differs"),
    ("button", "lacks a line in a page", "1 line differs"),
    ("none", "is the same, with new tokens, nonces and dates", "passed"),
    ("layout", "orders, indents and compresses differently", "passed"),
]


def buy(dice):
    number = dice.randrange(1, 1000)
    verb, kind = dice.choices([("GET", "products"), ("GET", "pages"), ("POST", "orders")], [5, 4, 1])[0]
    status, body = ask(lab.address, verb, f"/{kind}/{number}", headers={"Accept-Encoding": "gzip"})
    if status != 200:
        return status
    text = gzip.decompress(body).decode()
    if kind == "pages":
        return "ok" if f"Product {number}" in text and "Buy" in text else "wrong"
    return "ok" if json.loads(text)["price"] == number and "tags" in text else "wrong"


print("| the new release | verdict | after | requests harmed |\n|---|---|--:|--:|")
wrong = []
for flaw, what, expected in RELEASES:
    if sys.argv[2:] and flaw not in sys.argv[2:]:
        continue
    with Lab() as lab:
        lab.copy("shop.py")
        (lab.dir / "flaw").write_text("")
        lab.start(PYTHON, "-m", "gunicorn", "--preload", "--threads", "8", "-b", "127.0.0.1:{port}", "shop")
        with callers(buy) as load:
            time.sleep(3)
            (lab.dir / "flaw").write_text(flaw)
            begun = time.monotonic()
            deploy = lab.attempt("deploy app -y")
            took = time.monotonic() - begun
        print(f"| {what} | {expected} | {took:.1f} s | {load.harmed()} |", flush=True)
        is_right = expected in " ".join(deploy.stdout.split()) and (deploy.returncode == 0) == (expected == "passed")
        if not is_right or (load.harmed() and flaw != "writes"):
            print(deploy.stdout, deploy.stderr, dict(load.ends), flush=True)
            wrong.append(flaw)
sys.exit(f"wrong: {wrong}" if wrong else 0)
