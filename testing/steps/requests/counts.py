#!/usr/bin/env python3
"""Compares records, metrics and the access log with what eight callers and three faulty servers have counted.

python3 testing/steps/requests/counts.py WARDKEEP
"""

import collections
import concurrent.futures
import itertools
import json
import os
import pathlib
import re
import shlex
import sys
from typing import Any

import grpc
from rig.checks import until
from rig.fleet import Fleet
from rig.ports import is_listening
from rig.web import fetch

WARDKEEP = os.path.abspath(sys.argv[1])
SERVER = [sys.executable, str(pathlib.Path(__file__).with_name("server.py").resolve())]
# As many as `wardkeep requests` lists.
REQUESTS = 1000
Record = dict[str, Any]


class Site(Fleet):
    """`up` or `proxy` with three servers."""

    def __init__(self, command: str, protocol: str) -> None:
        super().__init__(WARDKEEP)
        self.command = command
        self.protocol = protocol
        self.address = self.reserve_address()
        self.metrics = self.reserve_address()
        self.channel = self.enter_context(grpc.insecure_channel(self.address, [("grpc.enable_http_proxy", 0)]))

    def start(self, flags: list[str]) -> None:
        line = [*flags, "--listen", self.address, "--http-listen", self.metrics]
        line += ["--access-log=access.log"]
        # The IDs of carts look like tokens.
        line += ["--protocol=http", "--safe=/carts/*"] if self.protocol == "http" else ["--safe=*/GET"]
        if self.command == "up":
            self.up(*line, "--copies=3", "--", *SERVER, self.protocol)
            self.await_copies("app", 3, seconds=60)
            return
        for port in [self.reserve_port() for _ in range(3)]:
            self.spawn(*SERVER, self.protocol, PORT=str(port))
            line += ["--member", f"127.0.0.1:{port}"]
        self.launch("proxy", shlex.join(["proxy", *line]))
        until(lambda: is_listening(self.metrics) and self.metric("proxy_ready_nodes") == 3, "three members", 60)

    def metric(self, name: str) -> float:
        text = fetch(self.metrics, "GET", "/metrics", seconds=30).body.decode()
        return sum(map(float, re.findall(rf"^wardkeep_{name}\b.* (\S+)$", text, re.MULTILINE)))

    def send(self, name: str) -> int | str:
        """Returns the status. One request in ten is a write."""
        verb = "POST" if name.endswith("0") else "GET"
        headers = {"traceparent": f"00-{name}-{'1' * 16}-00"}
        if self.protocol == "http":
            return fetch(self.address, verb, f"/carts/{name}", headers=headers, seconds=30).status
        try:
            self.channel.unary_unary(f"/shop.Cart/{verb}")(name.encode(), 30, tuple(headers.items()))
        except grpc.RpcError as error:
            return error.code().name
        return "OK"

    def records(self) -> list[Record]:
        source = f"--proxy {self.metrics}" if self.command == "proxy" else ""
        return list(map(json.loads, self.attempt(f"requests -o jsonl -n {REQUESTS} {source}").stdout.splitlines()))


def check_runs(site: Site, records: list[Record], *, observes: bool) -> int:
    """Returns how many attempts were cancelled on their way to a server. Nobody but that server can know it."""
    runs = collections.Counter(site.read("runs").split())
    unseen = 0
    for record in records:
        endings = [it["ending"] for it in record["attempts"] if it["ending"] != "not_begun"]
        missing = len(endings) - runs[record["trace_id"]]
        assert 0 <= missing <= endings.count("cancelled"), (runs[record["trace_id"]], record)
        if observes or "POST" in record["route"]:
            assert len(endings) == 1, record
        unseen += missing
    return unseen


def check(site: Site, *, observes: bool) -> str:
    names = [f"{number + 1:032}" for number in range(REQUESTS)]
    with concurrent.futures.ThreadPoolExecutor(8) as callers:
        statuses = dict(zip(names, callers.map(site.send, names), strict=True))
    until(lambda: site.metric("requests_total") == site.read("access.log").count("\n") == REQUESTS, "all counts", 60)

    records = site.records()
    assert {it["trace_id"]: it["status"][site.protocol] for it in records} == statuses
    log = site.read("access.log")
    logged = {it["wardkeep.id"]: it["wardkeep.outcome"] for it in map(json.loads, log.splitlines())}
    assert logged == {it["id"]: it["outcome"] for it in records}
    unseen = check_runs(site, records, observes=observes)

    attempts = [it for record in records for it in record["attempts"] if it["ending"] != "not_begun"]
    sent = collections.Counter(it["reason"] for it in attempts)
    won = collections.Counter(it["reason"] for it in attempts if it["delivered"] and it["ending"] == "answered")
    would_have = collections.Counter(word for record in records for word in record["would_have"])
    counted = {
        "requests_failed": sum(status not in {200, "OK"} for status in statuses.values()),
        "request_retries": sent["retry"],
        "requests_saved": won["retry"],
        "request_hedges": sent["hedge"],
        "request_hedges_won": won["hedge"],
        "requests_would_have_hedged": would_have["hedged"],
        "requests_would_have_retried": would_have["retried"],
    }
    metrics = {name: site.metric(f"{name}_total") for name in counted}
    assert metrics == counted, (metrics, counted)
    assert (len(would_have) == 2) if observes else (won["retry"] and won["hedge"] and not would_have), counted
    shown = ", ".join(f"{name.partition('_')[2]} {count}" for name, count in counted.items() if count)
    return f"{shown}; {unseen} cancelled attempts never arrived"


def main() -> None:
    for command, protocol, flags in itertools.product(["up", "proxy"], ["grpc", "http"], [[], ["--observe"]]):
        with Site(command, protocol) as site:
            site.start(flags)
            print(command, *flags, f"with {protocol}:", check(site, observes=bool(flags)), flush=True)


main()
