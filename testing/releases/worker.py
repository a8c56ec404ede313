"""The program that serves `test.Worker` on the nodes of these checks.

A request that begins with `slow` takes half a second. While the file `trouble` exists, the request `hang` never ends,
`invalid` fails for good, and `busy` fails and asks for a pause of ten minutes. Only the first word counts.
"""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from google.protobuf.wrappers_pb2 import StringValue
from google.rpc.error_details_pb2 import RetryInfo  # type: ignore[import-untyped]
from google.rpc.status_pb2 import Status  # type: ignore[import-untyped]
from grpc_reflection.v1alpha import reflection  # type: ignore[import-untyped]


class Worker:
    def Read(self, request: StringValue, context: grpc.ServicerContext) -> StringValue:
        trouble = request.value.partition(" ")[0] if os.path.exists("trouble") else None
        if trouble == "hang":
            threading.Event().wait()
        if trouble == "invalid":
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request is not valid")
        if trouble == "busy":
            status = Status(code=grpc.StatusCode.ABORTED.value[0], message="try again later")
            status.details.add().Pack(RetryInfo(retry_delay={"seconds": 600}))
            context.set_trailing_metadata((("grpc-status-details-bin", status.SerializeToString()),))
            context.abort(grpc.StatusCode.ABORTED, status.message)
        if request.value.startswith("slow"):
            time.sleep(0.5)
        return StringValue(value=request.value.upper())

    def Write(self, request: StringValue, context: grpc.ServicerContext) -> StringValue:
        with open("written", "a") as written:
            written.write(f"{request.value}\n")
        return self.Read(request, context)


if __name__ == "__main__":
    services: Any = grpc.services("worker.proto")
    server = grpc.server(ThreadPoolExecutor(32))
    services.add_WorkerServicer_to_server(Worker(), server)
    reflection.enable_server_reflection(["test.Worker"], server)
    server.add_insecure_port(os.environ["WARDKEEP_ADDRESS"])
    server.start()
    server.wait_for_termination()
