"""A grpcio server that answers as the first line of each request says. It compresses its replies by default.

python3 scripted.py [none|gzip|deflate [no-reflection]]

It listens on WARDKEEP_ADDRESS, or else on a free port until its input ends.
"""

import hashlib
import json
import os
import random
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
from grpc_reflection.v1alpha import reflection

COMPRESSIONS = {"none": grpc.Compression.NoCompression, "gzip": grpc.Compression.Gzip}
COMPRESSIONS["deflate"] = grpc.Compression.Deflate
CODES = {code.value[0]: code for code in grpc.StatusCode}


def metadata(pairs):
    return [(key, bytes.fromhex(value) if key.endswith("-bin") else value) for key, value in pairs]


def act(requests, context):
    first = next(requests)
    script = json.loads(first.partition(b"\n")[0] or "{}")
    if "note" in script:
        with open(script["note"], "a") as notes:
            notes.write("opened\n")
    if "compression" in script:
        context.set_compression(COMPRESSIONS[script["compression"]])
    if "headers" in script:
        context.send_initial_metadata(metadata(script["headers"]))
    if script.get("greets"):
        yield b"hello"
    if script.get("hangs"):
        ended = threading.Event()
        if context.add_callback(ended.set):
            ended.wait()
        return
    got = hashlib.sha256(first)
    for request in requests if script.get("reads", True) else ():
        got.update(len(request).to_bytes(4) + request)
    got.update(repr([tuple(it) for it in context.invocation_metadata() if it[0].startswith("x-")]).encode())
    context.set_trailing_metadata([("x-got", got.hexdigest()), *metadata(script.get("trailers", []))])
    for size in script.get("sizes", [0]):
        yield random.Random(size).randbytes(size // 2) + bytes(size - size // 2)
    if script.get("raises"):
        raise KeyError("a bug")
    if script.get("code"):
        context.abort(CODES[script["code"]], bytes.fromhex(script["message"]))


def serve():
    rows = grpc.protos("scripted.proto").Rows
    grpc.protos("extra.proto")

    def table(request, context):
        keys = random.sample(range(50), 50)
        return b"".join(rows(rows={f"a long key number {key}": key}).SerializeToString() for key in keys)

    unary = grpc.unary_unary_rpc_method_handler(lambda request, context: b"".join(act(iter([request]), context)))
    down = grpc.unary_stream_rpc_method_handler(lambda request, context: act(iter([request]), context))
    handlers = {"Unary": unary, "SafeUnary": unary, "Down": down, "SafeDown": down}
    handlers["Up"] = grpc.stream_unary_rpc_method_handler(lambda requests, context: b"".join(act(requests, context)))
    handlers["Both"] = grpc.stream_stream_rpc_method_handler(act)
    handlers["Table"] = grpc.unary_unary_rpc_method_handler(table)
    server = grpc.server(ThreadPoolExecutor(64), compression=COMPRESSIONS[[*sys.argv, "none"][1]])
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("scripted.Actor", handlers)])
    if "no-reflection" not in sys.argv:
        reflection.enable_server_reflection(["scripted.Actor"], server)
    port = server.add_insecure_port(os.environ.get("WARDKEEP_ADDRESS", "127.0.0.1:0"))
    server.start()
    if "WARDKEEP_ADDRESS" in os.environ:
        server.wait_for_termination()
    print(f"listening on 127.0.0.1:{port}", flush=True)
    sys.stdin.read()
    server.stop(0)


if __name__ == "__main__":
    serve()
