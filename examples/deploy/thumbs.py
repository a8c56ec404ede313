"""A service whose releases have the flaw that the file `flaw` names, such as `fails 0.3`."""

import os
import pathlib
import random
import signal
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from grpc_reflection.v1alpha import reflection  # type: ignore[import-untyped]

FLAW, AMOUNT, *ONLY_ON = pathlib.Path("flaw").read_text().split()
RELEASE = pathlib.Path.cwd().name
STARTED = time.monotonic()
protos, services = grpc.protos_and_services("thumbs.proto")


def has(flaw: str) -> bool:
    return flaw == FLAW and ONLY_ON in ([], [os.environ.get("NODE")])


def strikes(flaw: str) -> bool:
    return has(flaw) and random.random() < float(AMOUNT)


class Thumbs:
    def Resize(self, request: Any, context: grpc.ServicerContext) -> Any:
        trailers = (("release", RELEASE), ("format", "jpeg"))
        context.set_trailing_metadata(trailers[:1] if has("no-trailer") else trailers)
        time.sleep(3600 if strikes("hangs") else 0.005 * (float(AMOUNT) if has("slow") else 1))
        if strikes("fails") or has("fails-after") and time.monotonic() > STARTED + float(AMOUNT):
            context.abort(grpc.StatusCode.INTERNAL, "cannot read the picture")
        is_wrong = strikes("wrong") or has("wrong-for") and request.width == int(AMOUNT)
        tags = {name: name.upper() for name in random.sample("abcde", 5)}
        # Some pictures have a fixed ID, so this field is noise only for the others.
        is_fixed = request.width % 4 == 1
        name = uuid.UUID(int=request.width + has("wrong-id")) if is_fixed else uuid.uuid4()
        made_at = 0 if has("no-time") else time.time()
        return protos.Thumb(width=request.width // 2 + is_wrong, id=str(name), made_at=made_at, tags=tags)

    def Save(self, request: Any, context: grpc.ServicerContext) -> Any:
        if strikes("writes-fail"):
            context.abort(grpc.StatusCode.INTERNAL, "cannot save the picture")
        return self.Resize(request, context)


def leak() -> None:
    kept = []
    while True:
        kept.append(b"x" * int(AMOUNT) * 2**20)
        time.sleep(1)


if has("leaks"):
    threading.Thread(target=leak, daemon=True).start()
if has("exits"):
    sys.exit("cannot load libjpeg")
if has("dies"):
    threading.Timer(float(AMOUNT), os._exit, [3]).start()
server = grpc.server(ThreadPoolExecutor(16))
services.add_ThumbsServicer_to_server(Thumbs(), server)
reflection.enable_server_reflection(["acme.Thumbs"], server)
server.add_insecure_port(os.environ["WARDKEEP_ADDRESS"])
server.start()
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
server.wait_for_termination()
