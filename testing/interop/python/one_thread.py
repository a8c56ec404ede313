"""The methods `Once` and `Watch` of work.proto, on a server with a single thread. It answers nothing while it works.

python3 one_thread.py SOCKET
"""

import asyncio
import ctypes
import os
import signal
import sys
import time

from google.protobuf.wrappers_pb2 import StringValue
from grpclib.const import Cardinality, Handler
from grpclib.server import Server, Stream

PTRACE_TRACEME = 0


def compute(seconds: float) -> None:
    """Keeps the thread, but leaves most of the processor to other tests."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        sum(range(500_000))
        time.sleep(0.05)


def wait_for(pipe: str) -> None:
    """Uses no processor until somebody opens this named pipe. Then removes it."""
    os.mkfifo(pipe)
    os.close(os.open(pipe, os.O_RDONLY))
    os.remove(pipe)


class Work:
    async def once(self, stream: Stream[StringValue, StringValue]) -> None:
        request = await stream.recv_message()
        match request.value.split() if request else []:
            case ["compute", seconds]:
                compute(float(seconds))
            case ["sleep", seconds]:
                time.sleep(float(seconds))  # noqa: ASYNC251 It is meant to block.
            case ["wait", file]:
                wait_for(file)
            case ["breakpoint"]:
                if ctypes.CDLL(None).ptrace(PTRACE_TRACEME, 0, 0, 0) == 0:
                    signal.raise_signal(signal.SIGTRAP)
        await stream.send_message(StringValue(value=f"{os.getpid()} 1 done"))

    async def watch(self, stream: Stream[StringValue, StringValue]) -> None:
        await stream.send_message(StringValue(value="begun"))
        await self.once(stream)

    def __mapping__(self) -> dict[str, Handler]:
        return {
            "/test.Work/Once": Handler(self.once, Cardinality.UNARY_UNARY, StringValue, StringValue),
            "/test.Work/Watch": Handler(self.watch, Cardinality.UNARY_STREAM, StringValue, StringValue),
        }


async def serve() -> None:
    server = Server([Work()])
    await server.start(path=sys.argv[1])
    await server.wait_closed()


# The parent is the debugger, if one is wanted.
if os.fork():
    signal.pause()
asyncio.run(serve())
