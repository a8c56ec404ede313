"""Passes on only the requests to the engine that docs/reference/containers.md lists. SIGUSR1 cuts all connections, and refuses new
ones for 8 s."""

import asyncio
import contextlib
import re
import signal
import time

ALLOWED = re.compile(
    r"GET (/version|/events|/containers/json|/containers/\w+/(json|logs|stats)|/images/json|/images/.+/json)"
    r"|POST (/containers/\w+/(start|restart|stop|unpause|rename)|/containers/create|/networks/[^/]+/connect|/images/.+/tag)"
    r"|POST /containers/\w+/exec|POST /exec/\w+/start|GET /exec/\w+/json"
    r"|DELETE (/containers/\w+|/images/wardkeep-kept:.+)"
)
writers, away_until = set(), 0


def go_away():
    global away_until
    away_until = time.monotonic() + 8
    for writer in list(writers):
        writer.close()


async def copy(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


async def serve(reader, writer):
    line = await reader.readline()
    request = re.sub(r"^(\w+ )(?:/v[\d.]+)?([^? ]*).*", r"\1\2", line.decode().strip())
    # A client that has given up may have sent nothing.
    if request and not ALLOWED.fullmatch(request):
        print("refused", request, flush=True)
    if not ALLOWED.fullmatch(request) or time.monotonic() < away_until:
        return writer.close()
    from_engine, to_engine = await asyncio.open_unix_connection("/var/run/docker.sock")
    to_engine.write(line)
    writers.add(writer)
    await asyncio.gather(copy(reader, to_engine), copy(from_engine, writer))
    writers.discard(writer)


async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, go_away)
    await (await asyncio.start_server(serve, port=2375)).serve_forever()


asyncio.run(main())
