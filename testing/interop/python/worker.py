#!/usr/bin/env python3
"""A plain grpcio server that does what each request says. It replies "PID VERSION RESULT".

    python3 worker.py ADDRESS [no-reflection] [stacks] [tls]

With tls, it reads server.key and server.pem from the folder $TLS, and wants client.pem as a caller's certificate.
"""

import concurrent.futures
import faulthandler
import os
import pathlib
import signal
import sys
import threading
import time

import grpc
from google.rpc import error_details_pb2, status_pb2
from grpc_reflection.v1alpha import reflection, reflection_pb2_grpc
from grpc_status import rpc_status

pb, stubs = grpc.protos_and_services(os.environ.get("PROTO", "work.proto"))
VERSION = os.environ.get("VERSION", "1")
mirror = reflection.ReflectionServicer(["test.Work"])
ballast = []
broken = threading.Event()


def stuck_in_here():
    print("waiting for a lock", file=sys.stderr, flush=True)
    time.sleep(3600)


def obey(words, context):
    if broken.is_set() or os.path.exists(os.environ.get("OUTAGE", "")):
        context.abort(grpc.StatusCode.INTERNAL, "db pool is broken")
    match words:
        case ["break"]:
            broken.set()
        case ["sleep", seconds, *call]:
            began = time.time()
            time.sleep(float(seconds) + float(os.environ.get("SLOWER", 0)))
            if "WORK_LOG" in os.environ:
                with open(os.environ["WORK_LOG"], "a") as log:
                    log.write(f"{call[0]} {began} {time.time()}\n")
        case ["note", file, line, seconds]:
            with open(file, "a") as notes:
                notes.write(f"{line} {os.getpid()}\n")
            time.sleep(float(seconds))
        case ["race", file]:  # the first to arrive waits until it is cancelled
            try:
                pathlib.Path(file).touch(exist_ok=False)
            except FileExistsError:
                return "won"
            ended = threading.Event()
            if context.add_callback(ended.set):
                ended.wait()
            pathlib.Path(file).write_text("cancelled")
        case ["hang-once", file] if not os.path.exists(file):
            pathlib.Path(file).touch()
            stuck_in_here()
        case ["die"]:
            os.kill(os.getpid(), signal.SIGKILL)
        case ["grow"]:
            ballast.append(b"x" * (200 << 20))
        case ["header", name]:
            return dict(context.invocation_metadata()).get(name)
        case ["left"]:
            return context.time_remaining()
        case ["echo", text]:
            return text
        case ["missing"]:
            context.set_trailing_metadata([("x-shelf", "7")])
            context.abort(grpc.StatusCode.NOT_FOUND, "no such photo")
        case ["invalid"]:
            status = status_pb2.Status(code=grpc.StatusCode.INVALID_ARGUMENT.value[0], message="no such size")
            violation = {"field": "width", "description": "too wide"}
            status.details.add().Pack(error_details_pb2.BadRequest(field_violations=[violation]))
            context.abort_with_status(rpc_status.to_status(status))
        case ["abort", code, times, *words]:
            context.set_trailing_metadata([("x-shelf", "7")])
            context.abort(grpc.StatusCode[code], " ".join(words * int(times)).replace("PID", str(os.getpid())))
        case ["details", size]:
            context.set_trailing_metadata([("grpc-status-details-bin", b"\xff" * int(size))])
            context.abort(grpc.StatusCode.INTERNAL, "see the details")
        case ["bug"]:
            raise KeyError("DATABASE_URL")
        case ["fail", *message]:
            raise OSError(" ".join(message))
        case ["offer", service]:
            mirror.__init__(["test.Work", service])
    return ""


class Work(stubs.WorkServicer):
    def Do(self, request, context):
        return pb.Text(text=f"{os.getpid()} {VERSION} {obey(request.text.split(), context)}")

    Once = New = Do

    def Watch(self, request, context):
        yield self.Do(pb.Text(), context)
        yield self.Do(request, context)


if VERSION == "broken":
    sys.exit("fatal: cannot read settings.ini")
if "stacks" in sys.argv:
    faulthandler.register(signal.SIGUSR1)
options = [("grpc.max_receive_message_length", -1), ("grpc.max_concurrent_streams", int(os.environ.get("STREAMS", 1000)))]
server = grpc.server(concurrent.futures.ThreadPoolExecutor(32), options=options)
stubs.add_WorkServicer_to_server(Work(), server)
if "no-reflection" not in sys.argv:
    reflection_pb2_grpc.add_ServerReflectionServicer_to_server(mirror, server)
if "tls" in sys.argv:
    key, own, client = (pathlib.Path(os.environ["TLS"], it).read_bytes() for it in ("server.key", "server.pem", "client.pem"))
    server.add_secure_port(sys.argv[1], grpc.ssl_server_credentials([(key, own)], client, require_client_auth=True))
else:
    server.add_insecure_port(sys.argv[1])
server.start()
server.wait_for_termination()
