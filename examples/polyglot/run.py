#!/usr/bin/env python3
"""Runs one service in Rust, Python and Go, and calls it through the proxy while things break.

    python3 examples/polyglot/run.py [FOLDER]

FOLDER has the programs `wardkeep` and `primes`. Without it, cargo builds them.
"""

import collections
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

try:
    import grpc
    import grpc_reflection
    import grpc_tools
    from google.protobuf.wrappers_pb2 import UInt32Value
except ImportError as error:
    sys.exit(f"{error}. Run: pip install grpcio grpcio-reflection grpcio-tools")

HERE = pathlib.Path(__file__).resolve().parent


def call_while(stub, what, fault):
    """Makes calls during a fault, and for two seconds more. Returns how many have failed."""
    print(f"* {what}", flush=True)
    answered, failed, slowest = collections.Counter(), 0, 0
    with ThreadPoolExecutor(1) as background:
        broken = background.submit(lambda: (time.sleep(0.3), fault(), time.sleep(2)))
        while not broken.done():
            begun = time.monotonic()
            try:
                reply, call = stub.Count.with_call(UInt32Value(value=100), timeout=10)
                assert reply.value == 25
                answered[dict(call.initial_metadata())["wardkeep-served-by"].split("/")[0]] += 1
            except grpc.RpcError as error:
                failed += 1
                print(f"  {error.code().name}: {error.details()}")
            slowest = max(slowest, time.monotonic() - begun)
            time.sleep(0.01)
        broken.result()
    print(f"  {answered.total() + failed} calls, {failed} failed, the slowest took {slowest * 1000:.0f} ms")
    print("  answered by", ", ".join(f"{node} {calls}" for node, calls in sorted(answered.items())))
    return failed


def build_rust():
    if len(sys.argv) > 1:
        return pathlib.Path(sys.argv[1]).resolve()
    root = HERE.parent.parent
    subprocess.run(["cargo", "build", "--locked", "--bin", "wardkeep", "--bin", "primes"], cwd=root, check=True)
    return root / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"


def build_go(folder):
    """Builds with Debian's packages. Returns whether that has worked."""
    debian = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
    if not shutil.which("go") or not os.path.isdir("/usr/share/gocode/src/google.golang.org/grpc"):
        print("skipped: Go. To get it: apt install golang-go golang-google-grpc-dev")
        return False
    print("building the Go service ...", flush=True)
    subprocess.run(["go", "build", "-o", folder / "primes", "primes.go"], cwd=HERE, env=os.environ | debian, check=True)
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "primes.proto"]
    subprocess.run([*protoc, "-o", folder / "primes.binpb"], cwd=HERE, check=True)
    return True


def main(stack):
    programs, folder = build_rust(), pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
    wardkeep, anywhere = programs / "wardkeep", ["--listen", "127.0.0.1:0"]
    # The ward runs with this Python, and nothing uses the certificate of a real fleet.
    os.environ.update(PATH=f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}", WARDKEEP_TLS_DIR=str(folder))
    log = stack.enter_context(open(folder / "log", "a"))

    def start(*command, cwd=HERE):
        process = stack.enter_context(subprocess.Popen(command, cwd=cwd, stderr=log))
        stack.callback(lambda: (process.send_signal(signal.SIGCONT), process.terminate()))
        return process

    def wait_for(find):
        for _ in range(600):
            if found := find():
                return found
            time.sleep(0.1)
        sys.exit(f"the cluster has not started:\n{(folder / 'log').read_text()}")

    def logged(pattern):
        return wait_for(lambda: re.search(pattern, (folder / "log").read_text()))[1]

    def run(line):
        return subprocess.check_output([wardkeep, *line.split()], stderr=log, text=True)

    def pid_of(ward):
        return int(wait_for(lambda: re.search(r"PID (\d+)", run(f"ward show {ward}")))[1])

    start(wardkeep, "serve", "supervisor", *anywhere, "--http-listen", "off")
    supervisor = os.environ["WARDKEEP_SUPERVISOR"] = "http://" + logged(r"address=(\S+)")
    rust = start(programs / "primes", supervisor)
    start(wardkeep, "serve", "node", *anywhere, "--config", "python.toml")
    if has_go := build_go(folder):
        start(wardkeep, "serve", "node", *anywhere, "--config", HERE / "go.toml", cwd=folder)
    wait_for(lambda: [ward["state"] for ward in json.loads(run("ward ls -o json"))["wards"]] == ["running"] * (2 + has_go))
    start(wardkeep, "proxy", *anywhere)

    # A generated client, as it is.
    channel = stack.enter_context(grpc.insecure_channel(logged(r"serving gRPC on (\S+)")))
    stub = grpc.services("primes.proto").PrimesStub(channel)
    faults = [
        ("all is well", lambda: None),
        ("the Rust node is frozen (SIGSTOP)", lambda: rust.send_signal(signal.SIGSTOP)),
        has_go and ("the Go program is killed (kill -9)", lambda: os.kill(pid_of("go/primes"), signal.SIGKILL)),
        has_go and ("an operator stops the Go program", lambda: run("ward stop go/primes -y")),
        ("one Python copy is killed (kill -9)", lambda: os.kill(pid_of("python/primes"), signal.SIGKILL)),
        ("all Python copies are restarted", lambda: run("ward restart python/primes -y")),
        ("the Rust node continues", lambda: rust.send_signal(signal.SIGCONT)),
    ]
    failed = sum(call_while(stub, *fault) for fault in faults if fault)
    print(f"\n{failed} calls failed")
    return 1 if failed else 0


if __name__ == "__main__":
    with contextlib.ExitStack() as stack:
        sys.exit(main(stack))
