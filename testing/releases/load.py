"""Calls through a proxy and jobs, from a client that knows only the .proto files of a release. It checks all answers."""

import itertools
import uuid
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    duration_pb2,
    message_factory,
    timestamp_pb2,
)
from google.protobuf.wrappers_pb2 import StringValue
from lab import HERE
from rig.checks import Failure
from rig.fleet import PATIENCE, wait_for
from rig.load import Load

CALLERS = ("Read", "Read", "Write", "Write")


def connect(address: str) -> grpc.Channel:
    # Retries of the library would hide failed calls.
    options = [("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0), ("grpc.max_reconnect_backoff_ms", 200)]
    return grpc.insecure_channel(address, options)


class CallsAndJobs(Load):
    def __init__(self, release: str, supervisor: str, proxy: str) -> None:
        super().__init__()
        self.types = descriptor_pool.DescriptorPool()
        for module in (duration_pb2, timestamp_pb2):
            self.types.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
        for file in descriptor_pb2.FileDescriptorSet.FromString(
            (HERE / release / "descriptors.binpb").read_bytes()
        ).file:
            self.types.Add(file)
        self.supervisor, self.proxy = connect(supervisor), connect(proxy)
        self.numbers = itertools.count()
        self.failures: list[str] = []
        self.writes: list[str] = []
        # Requests by the ID of their job.
        self.jobs: dict[str, str] = {}
        work: list[tuple[Callable[[], None], float]] = [(partial(self.call, method), 0.01) for method in CALLERS]
        work += [(self.add_job, 0.1)]
        self.rounds = [0] * len(work)
        for index, (step, pause) in enumerate(work):
            self.repeat(partial(self.play_round, index, step), pause)

    @property
    def calls(self) -> int:
        return sum(self.rounds[: len(CALLERS)])

    def play_round(self, index: int, step: Callable[[], None]) -> None:
        try:
            step()
        except grpc.RpcError as error:
            self.failures.append(f"{error.code().name}: {error.details()}")
        self.rounds[index] += 1

    def call(self, method: str) -> None:
        request = f"call-{next(self.numbers)}"
        call: Any = self.proxy.unary_unary(
            f"/test.Worker/{method}", StringValue.SerializeToString, StringValue.FromString
        )
        reply = call(StringValue(value=request), timeout=PATIENCE).value
        if reply != request.upper():
            self.failures.append(f"{request} got the reply {reply}")
        if method == "Write":
            self.writes.append(request)

    def ask(self, name: str, **fields: Any) -> Any:
        """Calls `wardkeep.v1.Jobs`. It waits while the supervisor is down."""
        method = self.types.FindMethodByName(f"wardkeep.v1.Jobs.{name}")
        request, reply = (message_factory.GetMessageClass(it) for it in (method.input_type, method.output_type))
        call: Any = self.supervisor.unary_unary(
            f"/wardkeep.v1.Jobs/{name}", request.SerializeToString, reply.FromString
        )
        return call(request(**fields), timeout=PATIENCE, wait_for_ready=True)

    def add_job(self) -> None:
        """Adds a slow job, so some run at each step of an upgrade. Those in the queue `once` must not be repeated."""
        job_id, request = str(uuid.uuid4()), f"slow-{next(self.numbers)}"
        once = len(self.jobs) % 2 == 0
        job: dict[str, Any] = {"id": job_id, "request": StringValue(value=request).SerializeToString()}
        job |= {"method": "test.Worker/Write", "queue": "once"} if once else {"method": "test.Worker/Read"}
        job["repeatable"] = not once
        while not self.is_over.is_set():
            try:
                self.ask("AddJobs", jobs=[job])
            except grpc.RpcError as error:
                # The supervisor has stopped during the request. With the same ID, it is safe to repeat.
                if error.code() != grpc.StatusCode.UNAVAILABLE:
                    raise
            else:
                self.jobs[job_id] = request
                self.writes += [request] * once
                return

    def await_progress(self, jobs: bool = True) -> None:
        """Waits for 20 more calls of each caller, and 5 more jobs."""
        goals = [done + more for done, more in zip(self.rounds, [20] * len(CALLERS) + [5 * jobs], strict=True)]
        wait_for("the load to go on", lambda: all(map(int.__ge__, self.rounds, goals)))

    def move_to(self, proxy: str) -> None:
        """Sends new calls to another proxy, and waits for those that the last one has."""
        self.proxy = connect(proxy)
        self.await_progress()

    def verify(self, written: Path) -> None:
        """Fails unless all was answered correctly. The file `written` has what `Write` has carried out."""
        if self.failures:
            raise Failure(f"{len(self.failures)} calls failed, the first with {self.failures[0]}")
        for job_id, request in self.jobs.items():
            record = self.ask("GetJob", id=job_id, wait=True)
            if StringValue.FromString(record.reply).value != request.upper():
                raise Failure(f"the job {request} has no correct reply: {record.job.why} {record.job.error.what}")
        runs = Counter(written.read_text().split())
        for request in self.writes:
            if runs[request] != 1:
                raise Failure(f"{request} was carried out {runs[request]} times")
