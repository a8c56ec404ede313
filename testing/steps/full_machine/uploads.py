#!/usr/bin/env python3
"""1,000 slow uploads of 10 MB have to stay within the bounds of docs/reference/http.md. It needs root.

testing/steps/full_machine/uploads.py WARDKEEP
"""

import asyncio
import collections
import contextlib
import os
import resource
import sys
import time
from pathlib import Path

from fronts import Up, ask
from rig.checks import until
from rig.processes import memory_kib

UPLOADS = 1_000
LENGTH = 10_000_000
PART = b"x" * 10_000
# Each sends 20 kB a second for so long, which fills the disk's bound. Then some send the rest, and the others leave.
SLOW_SECONDS = 40
FINISHES_EVERY = 20
MAX_DISK = 500 << 20
MAX_MEMORY_EACH = 256 << 10


def spooled(site):
    size = 0
    for file in Path(f"/proc/{site.pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            if os.readlink(file).startswith(str(site.dir / "tmp")) and file.stat().st_nlink == 0:
                size += file.stat().st_size
    return size


def resident(site):
    return memory_kib(site.pid, "RssAnon") << 10


async def upload(site, number):
    await asyncio.sleep(2 * number / UPLOADS)
    reader, writer = await asyncio.open_connection("127.0.0.1", site.port)
    writer.write(f"POST /upload HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {LENGTH}\r\n\r\n".encode())
    reply = asyncio.ensure_future(reader.read())
    with contextlib.closing(writer), contextlib.suppress(OSError):
        for _ in range(2 * SLOW_SECONDS):
            writer.write(PART)
            await asyncio.sleep(0.5)
        if number % FINISHES_EVERY:
            reply.cancel()
            return "left"
        left = LENGTH - 2 * SLOW_SECONDS * len(PART)
        while left and not reply.done():
            writer.write(PART * 10)
            left -= 10 * len(PART)
            await writer.drain()
        await reply

    text = b"" if not reply.done() or reply.exception() else reply.result()
    assert text[9:12] != b"200" or text.endswith(b"\r\n%d" % LENGTH), text
    return text[9:12].decode() or "closed"


async def measure(site):
    memory_before = resident(site)
    uploads = asyncio.gather(*(upload(site, number) for number in range(UPLOADS)))
    begun = time.monotonic()
    disk = memory = 0
    while not uploads.done():
        disk = max(disk, await asyncio.to_thread(spooled, site))
        memory = max(memory, resident(site) - memory_before)
        if disk < MAX_DISK // 2:
            assert await asyncio.to_thread(ask, site.port, "GET", "/"), "a page was lost while there was room"
        await asyncio.sleep(0.5)

    print(f"{dict(collections.Counter(await uploads))} in {time.monotonic() - begun:.0f} s")
    print(f"at most {disk >> 20} MiB on disk, and {memory >> 20} MiB more memory")
    assert MAX_DISK // 2 < disk <= MAX_DISK and memory <= UPLOADS * MAX_MEMORY_EACH


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
with Up(sys.argv[1], {}, None) as site:
    (site.dir / "tmp").mkdir()
    site.env["TMPDIR"] = str(site.dir / "tmp")
    site.start()
    asyncio.run(measure(site))
    until(lambda: spooled(site) == 0, "the files to vanish")
    until(lambda: ask(site.port, "GET", "/"), "a page")
