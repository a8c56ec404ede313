#!/usr/bin/env python3
"""Tries `wardkeep up` with three copies of a server that has no annotations and no reflection, under checked load.

python3 testing/steps/up/troubles.py WARDKEEP
"""

import collections
import json
import os
import pathlib
import re
import signal
import sys
import time

import grpc
from rig.checks import until
from rig.fleet import Fleet
from rig.load import Load
from rig.processes import memory_kib, variables_of

# The reply has the request in field 1, and the time in field 2. Each Put is noted.
APP = r"""
import concurrent.futures, os, time, grpc
notes = os.open("notes", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
def get(request, context):
    return request + b"\x12\x14" + b"%020d" % time.time_ns()
def put(request, context):
    os.write(notes, request[2:] + b"\n")
    return get(request, context)
server = grpc.server(concurrent.futures.ThreadPoolExecutor(8))
methods = {"Get": grpc.unary_unary_rpc_method_handler(get), "Put": grpc.unary_unary_rpc_method_handler(put)}
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("shop.Cart", methods)])
server.add_insecure_port(f"127.0.0.1:{os.environ['PORT']}")
server.start()
print("pid", os.getpid(), flush=True)
server.wait_for_termination()
"""
WARDKEEP = os.path.abspath(sys.argv[1])
RATE = 100


def connect(address: str) -> grpc.Channel:
    return grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)])


def stub(channel: grpc.Channel, method: str) -> "grpc.UnaryUnaryMultiCallable[bytes, bytes]":
    return channel.unary_unary(f"/shop.Cart/{method}")


def request(number: int) -> bytes:
    return b"\x0a\x14%020d" % number


class Up(Fleet):
    def start(self, *flags: str) -> None:
        self.write("app.py", APP)
        begun = time.monotonic()
        self.pid = self.up("--copies", "3", "--listen", "127.0.0.1:0", *flags, "--", sys.executable, "app.py").pid
        self.channel = connect(self.entrance())

        def answers() -> bool:
            return len(self.copies()) >= 3 and not stub(self.channel, "Get").future(request(0)).exception()

        until(answers, "the start", begun + 60 - time.monotonic(), pause=0.02)
        print(f"three copies answer after {time.monotonic() - begun:.1f} s", flush=True)

    def copies(self) -> list[int]:
        """The PID of each copy that has started."""
        return [int(pid) for pid in re.findall(r" \| pid (\d+)\n", self.read("up.log"))]


class Calls(Load):
    """Calls at a fixed rate. One in ten is a Put."""

    def __init__(self, up: Up) -> None:
        super().__init__()
        self.up = up
        self.times: list[float] = []
        self.ends: collections.Counter[str] = collections.Counter()
        self.add(self.run, up.channel)

    def run(self, channel: grpc.Channel) -> None:
        begun, calls = time.monotonic(), list["grpc.Future[bytes]"]()
        while not self.is_over.wait(begun + len(calls) / RATE - time.monotonic()):
            calls.append(self.call(channel, "Get" if len(calls) % 10 else "Put"))
        for call in calls:
            call.exception()

    def call(self, channel: grpc.Channel, method: str) -> "grpc.Future[bytes]":
        sent, begun = request(time.time_ns()), time.monotonic()

        def ended(call: "grpc.Future[bytes]") -> None:
            end = "failed" if call.exception() else "ok" if call.result().startswith(sent) else "wrong"
            self.ends[f"{method} {end}"] += 1
            if method == "Get":
                self.times.append(time.monotonic() - begun)

        call = stub(channel, method).future(sent, timeout=10)
        call.add_done_callback(ended)
        return call

    def check(self, what: str) -> None:
        print(f"{what}: {dict(sorted(self.ends.items()))}", flush=True)
        notes = (self.up.dir / "notes").read_text().split()
        assert not self.ends["Get failed"] + self.ends["Get wrong"], "a read has failed"
        assert len(notes) == len(set(notes)), "a write has run twice"


def tail_with_pauses(up: Up, what: str) -> float:
    paused = up.copies()[0]
    with Calls(up) as load:
        time.sleep(3)
        load.times.clear()
        for _ in range(40):
            os.kill(paused, signal.SIGSTOP)
            time.sleep(0.2)
            os.kill(paused, signal.SIGCONT)
            time.sleep(0.8)
    tail = sorted(load.times)[len(load.times) * 999 // 1000]
    load.check(f"one copy pauses, {what}: p99.9 {tail * 1000:.0f} ms")
    return tail


def bad_release(up: Up) -> None:
    with Calls(up) as load:
        up.write("app.py", APP.replace("return request +", "return request[:-1] + b'x' +"))
        deploy = up.attempt("deploy app -y")
        up.write("app.py", APP)
    assert deploy.returncode == 1 and "by the numbers of their fields" in deploy.stdout, deploy
    load.check("a bad release is stopped")


def cpu_per_call(pid: int, channel: grpc.Channel) -> float:
    """In microseconds, with eight calls at a time."""

    def used() -> int:
        return sum(int(it.read_text().split()[0]) for it in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat"))

    get, before = stub(channel, "Get"), used()
    for _ in range(500):
        for call in [get.future(request(0), wait_for_ready=True) for _ in range(8)]:
            call.result()
    return (used() - before) / 4000 / 1000


def cost(up: Up) -> None:
    members = ",".join(variables_of(pid)["WARDKEEP_ADDRESS"] for pid in up.copies())
    address = up.serve("proxy", f"proxy --safe Get --member {members}")
    with connect(address) as channel:
        both = [(up.pid, up.channel), (up.daemons["proxy"].pid, channel)]
        rounds = [[round(cpu_per_call(*one)) for one in both] for _ in range(4)][1:]
    up.stop("proxy")

    ratios = sorted(ours / alone for ours, alone in rounds)
    print(f"CPU for a call in µs, up and the proxy alone: {json.dumps(rounds)}, {ratios[1]:.2f} times", flush=True)


with Up(WARDKEEP) as plain:
    plain.start()
    without = tail_with_pauses(plain, "without hedging")
with Up(WARDKEEP) as hedged:
    hedged.start("--safe", "*/Get*")
    time.sleep(5)
    print(f"idle: {memory_kib(hedged.pid, 'VmRSS') / 1024:.1f} MiB", flush=True)
    print(f"with hedging, p99.9 is {tail_with_pauses(hedged, 'with hedging') / without:.2f} times that without")
    cost(hedged)
    bad_release(hedged)
