"""One tier of the shop: `shop.py front`, `cart` or `stock`. It passes on no deadline, header or error.

It knows two things about wardkeep: it listens on WARDKEEP_ADDRESS, and it calls the next tier at WARDKEEP_PROXY.

A word in the file $FAULTS/TIER breaks it: fails, slow, hangs, crashes, or calls-back. The variable FLAW makes a bad
release of it: says-done, or asks-six-times.
"""

import os
import pathlib
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from grpc_reflection.v1alpha import reflection  # type: ignore[import-untyped]

# Threads inherit this, so only the last lines get the signal.
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
TIER = sys.argv[1].title()
NEXT = {"Front": "Cart", "Cart": "Stock"}.get(TIER)
FLAW = os.environ.get("FLAW")
protos, services = grpc.protos_and_services("shop.proto")
way_out = grpc.insecure_channel(os.environ["WARDKEEP_PROXY"], options=[("grpc.enable_http_proxy", 0)])
cache = threading.Lock()


def call(tier: str, method: str, request: Any) -> Any:
    return getattr(getattr(services, f"{tier}Stub")(way_out), method)(request)


def suffer(request: Any) -> None:
    file = pathlib.Path(os.environ.get("FAULTS", "."), TIER.lower())
    fault = file.read_text().strip() if file.is_file() else ""
    if fault == "fails":
        raise ConnectionError("the database is not there")
    if fault == "crashes":
        print("cannot read the index", file=sys.stderr, flush=True)
        os._exit(1)
    if fault == "calls-back":
        # A deadlock: the call comes back to this tier, which still holds the lock.
        with cache:
            call("Front", "Put", request)
    time.sleep({"slow": 1, "hangs": 3600}.get(fault, 0.005))


def handle(method: str, request: Any) -> Any:
    suffer(request)
    for _ in range(6 if FLAW == "asks-six-times" else 1):
        if NEXT and call(NEXT, method, request).text != "ok":
            raise ValueError(f"{NEXT} has answered something that I do not understand")
    return protos.Item(text="done" if FLAW == "says-done" and method == "Put" else "ok")


class Tier:
    def Get(self, request: Any, context: grpc.ServicerContext) -> Any:
        return handle("Get", request)

    def Put(self, request: Any, context: grpc.ServicerContext) -> Any:
        return handle("Put", request)


server = grpc.server(ThreadPoolExecutor(32))
getattr(services, f"add_{TIER}Servicer_to_server")(Tier(), server)
reflection.enable_server_reflection([f"shop.{TIER}"], server)
server.add_insecure_port(os.environ["WARDKEEP_ADDRESS"])
server.start()
signal.sigwait([signal.SIGTERM])
server.stop(1).wait()
os._exit(0)
