#!/usr/bin/env python3
"""Tries `wardkeep up` with three copies of a server that has no annotations and no reflection, under checked load.

python3 testing/steps/up/troubles.py WARDKEEP
"""

import collections
import contextlib
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import grpc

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


@dataclass
class Up:
    process: "subprocess.Popen[str]"
    channel: grpc.Channel
    pids: list[int] = field(default_factory=list)


def connect(address: str) -> grpc.Channel:
    return grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)])


def stub(channel: grpc.Channel, method: str) -> "grpc.UnaryUnaryMultiCallable[bytes, bytes]":
    return channel.unary_unary(f"/shop.Cart/{method}")


def request(number: int) -> bytes:
    return b"\x0a\x14%020d" % number


def read_pids(up: Up) -> None:
    for line in up.process.stdout or []:
        if " | pid " in line:
            up.pids.append(int(line.split()[-1]))


@contextlib.contextmanager
def start(*flags: str) -> Iterator[Up]:
    command = [WARDKEEP, "up", "--copies", "3", "--listen", "127.0.0.1:0", *flags, "--", sys.executable, "app.py"]
    begun = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            assert process.stdout
            up = Up(process, connect(process.stdout.readline().split()[1]))
            threading.Thread(target=read_pids, args=[up], daemon=True).start()
            while len(up.pids) < 3 or stub(up.channel, "Get").future(request(0)).exception():
                assert time.monotonic() < begun + 60, "it does not start"
                time.sleep(0.02)
            print(f"three copies answer after {time.monotonic() - begun:.1f} s", flush=True)
            yield up
        finally:
            process.terminate()


class Load(contextlib.AbstractContextManager["Load"]):
    """Calls at a fixed rate. One in ten is a Put."""

    def __init__(self, channel: grpc.Channel) -> None:
        self.times: list[float] = []
        self.ends: collections.Counter[str] = collections.Counter()
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.run, args=[channel])
        self.thread.start()

    def run(self, channel: grpc.Channel) -> None:
        begun, calls = time.monotonic(), list["grpc.Future[bytes]"]()
        while not self.stop.wait(begun + len(calls) / RATE - time.monotonic()):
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

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        self.thread.join()

    def check(self, what: str) -> None:
        print(f"{what}: {dict(sorted(self.ends.items()))}", flush=True)
        notes = pathlib.Path("notes").read_text().split()
        assert not self.ends["Get failed"] + self.ends["Get wrong"], "a read has failed"
        assert len(notes) == len(set(notes)), "a write has run twice"


def tail_with_pauses(up: Up, what: str) -> float:
    with Load(up.channel) as load:
        time.sleep(3)
        load.times.clear()
        for _ in range(40):
            os.kill(up.pids[0], signal.SIGSTOP)
            time.sleep(0.2)
            os.kill(up.pids[0], signal.SIGCONT)
            time.sleep(0.8)
    tail = sorted(load.times)[len(load.times) * 999 // 1000]
    load.check(f"one copy pauses, {what}: p99.9 {tail * 1000:.0f} ms")
    return tail


def bad_release(up: Up) -> None:
    with Load(up.channel) as load:
        pathlib.Path("app.py").write_text(APP.replace("return request +", "return request[:-1] + b'x' +"))
        deploy = subprocess.run([WARDKEEP, "deploy", "app", "-y"], capture_output=True, text=True, check=False)
        pathlib.Path("app.py").write_text(APP)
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
    members = []
    for pid in up.pids:
        variables = pathlib.Path(f"/proc/{pid}/environ").read_text().split("\0")
        members += [it.split("=")[1] for it in variables if it.startswith("WARDKEEP_ADDRESS=")]
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    command = [WARDKEEP, "proxy", "--listen", address, "--safe", "Get", "--member", ",".join(members)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as proxy:
        try:
            both = [(up.process.pid, up.channel), (proxy.pid, connect(address))]
            rounds = [[round(cpu_per_call(*one)) for one in both] for _ in range(4)][1:]
        finally:
            proxy.terminate()
    ratios = sorted(ours / alone for ours, alone in rounds)
    print(f"CPU for a call in µs, up and the proxy alone: {json.dumps(rounds)}, {ratios[1]:.2f} times", flush=True)


with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
    os.environ["WARDKEEP_TLS_DIR"] = folder
    os.environ.pop("WARDKEEP_SUPERVISOR", None)
    pathlib.Path("app.py").write_text(APP)
    with start() as plain:
        without = tail_with_pauses(plain, "without hedging")
    with start("--safe", "*/Get*") as hedged:
        time.sleep(5)
        resident = pathlib.Path(f"/proc/{hedged.process.pid}/statm").read_text().split()[1]
        print(f"idle: {int(resident) * os.sysconf('SC_PAGESIZE') / 2**20:.1f} MiB", flush=True)
        print(f"with hedging, p99.9 is {tail_with_pauses(hedged, 'with hedging') / without:.2f} times that without")
        cost(hedged)
        bad_release(hedged)
