"""A WSGI application with a JSON API and pages. The word in the file `flaw` makes another release of it."""

import datetime
import gzip
import json
import pathlib
import random
import secrets
import sys
import time

FLAW = pathlib.Path("flaw").read_text()
if FLAW == "exits":
    sys.exit("a module is missing")


def product(number):
    price = number + (FLAW == "price" and number % 3 == 0)
    found = {"id": number, "price": price, "tags": ["a", "b"], "request": secrets.token_hex(), "at": time.time()}
    if FLAW == "lacks":
        del found["tags"]
    kind = "text/plain" if FLAW == "type" else "application/json"
    return kind, json.dumps(found, sort_keys=FLAW == "layout", indent=2 if FLAW == "layout" else None)


def page(number):
    lines = [
        f'<script nonce="{secrets.token_urlsafe()}"></script>',
        f"<h1>{'Error' if FLAW == 'title' else 'Product'} {number}</h1>",
        f'<input name="csrf" value="{secrets.token_urlsafe()}">',
        "" if FLAW == "button" else "<button>Buy</button>",
        f"<footer>{datetime.datetime.now(datetime.UTC):%d %b %Y %H:%M:%S}</footer>",
    ]
    return "text/html", "\n".join(filter(None, lines))


def application(request, start):
    if request["REQUEST_METHOD"] == "OPTIONS" and FLAW != "silent":
        start("204 No Content", [])
        return []
    kind, _, number = request["PATH_INFO"][1:].partition("/")
    fails = {"fails": 1, "flaky": 0.05, "writes": kind == "orders"}.get(FLAW, 0) > random.random()
    if fails or (FLAW == "route" and kind == "pages"):
        start("500 Internal Server Error" if fails else "404 Not Found", [])
        return []
    time.sleep({"slow": 0.05, "hangs": 60, "silent": 600}.get(FLAW, 0.003))
    kind, text = (page if kind == "pages" else product)(int(number or 0))
    headers = [("Content-Type", kind), ("Set-Cookie", f"visit={secrets.token_hex()}")]
    headers.append(("Cache-Control", "public, max-age=9999" if FLAW == "cache" else "private"))
    start("200 OK", [*headers, ("Content-Encoding", "gzip")])
    return [gzip.compress(text.encode(), 1 if FLAW == "layout" else 9)]
