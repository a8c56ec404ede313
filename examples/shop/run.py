#!/usr/bin/env python3
"""Starts a shop on two nodes, with ten requests a second, and breaks one tier after the other.

An HTTP front calls three tiers of gRPC.

pip install grpcio grpcio-reflection grpcio-tools
python3 examples/shop/run.py              # a tour
python3 examples/shop/run.py --stay       # break it yourself
"""

import argparse
import contextlib
import http.client
import os
import pathlib
import random
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import TypeVar

HERE = pathlib.Path(__file__).resolve().parent
TOUR = [("stock", "fails"), ("cart", "slow"), ("stock", "hangs")]
T = TypeVar("T")


def until(find: Callable[[], T | None], what: str) -> T:
    end = time.monotonic() + 120
    while not (found := find()):
        if time.monotonic() > end:
            sys.exit(f"waited too long for {what}")
        time.sleep(0.5)
    return found


class Shop(contextlib.ExitStack):
    def __init__(self, program: str) -> None:
        super().__init__()
        self.program = program
        self.dir = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="shop-")))
        self.env = os.environ | {name: str(self.dir) for name in ("WARDKEEP_TLS_DIR", "XDG_STATE_HOME", "FAULTS")}
        self.last_error = ""

    def start(self, name: str, pattern: str, *args: str) -> str:
        """Starts a daemon, and returns the address that it logs."""
        log = self.dir / f"{name}.log"
        with open(log, "w") as file:
            command = [self.program, *args, "--listen", "127.0.0.1:0"]
            process = self.enter_context(subprocess.Popen(command, env=self.env, stdin=subprocess.DEVNULL, stderr=file))
        self.callback(process.terminate)
        return until(lambda: re.search(pattern, log.read_text()), name)[1]

    def wardkeep(self, *args: str) -> str:
        return subprocess.run([self.program, *args], env=self.env, capture_output=True, text=True, check=False).stdout

    def problems(self) -> str:
        return self.wardkeep("status").split("\nsupervisor ")[0]

    def open(self) -> None:
        address = self.start("supervisor", r"address=(\S+)", "serve", "supervisor", "--http-listen", "off")
        self.env["WARDKEEP_SUPERVISOR"] = address
        wards = "".join(
            f'[[ward]]\nname = "{tier}"\ncommand = ["{sys.executable}", "-B", "shop.py", "{tier}"]\ndir = "{HERE}"\n'
            'serve = true\nstall_timeout = "8s"\n'
            for tier in ("front", "cart", "stock")
        )
        wards += f'[[ward]]\nname = "web"\ncommand = ["{sys.executable}", "-B", "web.py"]\ndir = "{HERE}"\n'
        wards += 'serve = { protocol = "http" }\n'
        for node in ("n1", "n2"):
            file = self.dir / f"{node}.toml"
            file.write_text(f'name = "{node}"\n{wards}')
            self.start(node, r"address=(\S+)", "serve", "node", "--config", str(file))
        proxy = self.start("proxy", r"serving HTTP on (\S+)", "proxy", "--protocol", "http", "--service", "web")
        until(lambda: len(self.wardkeep("ward", "ls", "--state", "running", "-o", "name").split()) == 8, "the wards")
        threading.Thread(target=self.attract_customers, args=[proxy], daemon=True).start()

    def attract_customers(self, proxy: str) -> None:
        while True:
            threading.Thread(target=self.buy, args=[proxy], daemon=True).start()
            time.sleep(0.1)

    def buy(self, proxy: str) -> None:
        with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(proxy)) as connection:
            connection.request("POST" if random.random() < 0.2 else "GET", f"/items/{random.randrange(1000)}")
            self.last_error = connection.getresponse().getheader("Wardkeep-Error-Id", self.last_error)

    def show(self, tier: str, fault: str) -> None:
        print(f"\n$ echo {fault} > {self.dir / tier}", flush=True)
        (self.dir / tier).write_text(fault)
        until(lambda: re.search(rf"wards: (n./)?{tier}\b.*because of that.*front", self.problems(), re.DOTALL), tier)
        time.sleep(3)
        print(f"$ wardkeep status\n{self.problems()}\n$ wardkeep graph\n{self.wardkeep('graph')}", flush=True)
        if fault == "fails":
            error = self.last_error
            cause = until(
                lambda: re.search("CAUSED BY.*stock.*", self.wardkeep("error", "show", error), re.DOTALL), error
            )
            print(f"$ wardkeep error show {error}    # the ID that a user got\n...\n{cause[0]}", flush=True)
        (self.dir / tier).unlink()
        print(f"mending {tier} ...", flush=True)
        until(lambda: re.search("all well|nothing is wrong", self.problems()), "the shop to be well")


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("--stay", action="store_true", help="leave the shop running until Ctrl-C, and break nothing")
parser.add_argument("--wardkeep", help="the path of the command [default: cargo builds it]")
given = parser.parse_args()
if not given.wardkeep:
    subprocess.run(["cargo", "build", "--locked", "--bin", "wardkeep"], cwd=HERE, check=True)
built = HERE.parent.parent / os.environ.get("CARGO_TARGET_DIR", "target") / "debug" / "wardkeep"

with contextlib.suppress(KeyboardInterrupt), Shop(os.path.abspath(given.wardkeep or built)) as shop:
    print("starting a supervisor, two nodes and a proxy ...", flush=True)
    shop.open()
    time.sleep(5)
    print(f"$ wardkeep graph\n{shop.wardkeep('graph')}", end="", flush=True)
    if given.stay:
        print(f"\nIn another terminal:\n  export WARDKEEP_SUPERVISOR={shop.env['WARDKEEP_SUPERVISOR']}")
        print(f"  echo fails > {shop.dir}/stock    # or slow, hangs, crashes, calls-back; also for cart and front")
        print(f"  {shop.program} status    # or graph, top, web\n  rm {shop.dir}/stock", flush=True)
        threading.Event().wait()
    for broken_tier, its_fault in TOUR:
        shop.show(broken_tier, its_fault)
