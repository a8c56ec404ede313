"""The job queues for Python that wardkeep is compared with. It does what src/main.rs does:

    peers.py procrastinate|pgqueuer|celery WHAT URL
"""

import asyncio
import os
import sys
import threading
import time

LASTS, BATCH, MANY, SINGLE, PAUSE, WORKERS, HELD, HOLD = 2, 100, 2000, 200, 0.02, 64, 100, 1 << 32

# When each job has begun, by its number.
BEGUN = {}


async def work(number):
    BEGUN.setdefault(number, time.monotonic())
    if number >= HOLD:
        await asyncio.Event().wait()


class Procrastinate:
    async def open(self, url, is_new):
        import procrastinate

        self.app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=url))
        self.task = self.app.task(name="work")(work)
        await self.app.open_async()
        if is_new:
            await self.app.schema_manager.apply_schema_async()

    async def add(self, number):
        await self.task.defer_async(number=number)

    async def add_batch(self):
        await self.task.batch_defer_async(*[{"number": 0}] * BATCH)

    async def work(self, workers):
        await self.app.run_worker_async(concurrency=workers, install_signal_handlers=False)


class Pgqueuer:
    async def open(self, url, is_new):
        self.url = url
        self.queries = await self.connect()
        if is_new:
            await self.queries.install()

    async def connect(self):
        import asyncpg
        from pgqueuer import AsyncpgDriver, Queries

        return Queries(AsyncpgDriver(await asyncpg.connect(self.url)))

    async def add(self, number):
        await self.queries.enqueue("work", str(number).encode())

    async def add_batch(self):
        await self.queries.enqueue(["work"] * BATCH, [b"0"] * BATCH, [0] * BATCH)

    async def work(self, workers):
        from pgqueuer import QueueManager

        manager = QueueManager(await self.connect())

        @manager.entrypoint("work")
        async def _(job):
            await work(int(job.payload))

        await manager.run(batch_size=workers // 2, max_concurrent_tasks=workers)


class Celery:
    add_batch = None

    async def open(self, url, _):
        import celery

        self.app = celery.Celery(broker=url)
        # Otherwise the jobs of a worker that dies are lost.
        self.app.conf.update(task_acks_late=True, task_ignore_result=True, worker_redirect_stdouts=False)

        @self.app.task(name="work")
        def task(number):
            BEGUN.setdefault(number, time.monotonic())
            if number >= HOLD:
                threading.Event().wait()

        self.task = task

    async def add(self, number):
        self.task.delay(number)

    async def work(self, workers):
        from celery.worker import WorkController

        # With threads, it fetches further jobs only once in two seconds. So it may fetch all at once.
        worker = WorkController(app=self.app, pool="threads", concurrency=workers, prefetch_multiplier=0,
                                without_mingle=True, without_gossip=True, without_heartbeat=True)
        await asyncio.to_thread(worker.start)


async def until_begun(jobs):
    while len(BEGUN) < jobs:
        await asyncio.sleep(0.001)


async def rate(add, each):
    begin, added = time.monotonic(), 0
    while time.monotonic() - begin < LASTS:
        await add()
        added += each
    return [added / (time.monotonic() - begin)]


async def measure(peer, what, url):
    await peer.open(url, what != "again")
    if what == "add":
        return await rate(lambda: peer.add(0), 1)
    if what == "batch":
        return await rate(peer.add_batch, BATCH) if peer.add_batch else ["NaN"]
    for number in {"done": range(MANY), "hold": range(HOLD, HOLD + HELD)}.get(what, []):
        await peer.add(number)
    begin = time.monotonic()
    working = asyncio.create_task(peer.work(WORKERS if what in ("done", "delay") else 2 * HELD))
    if what == "done":
        await until_begun(MANY)
        return [MANY / (time.monotonic() - begin)]
    if what == "delay":
        await asyncio.sleep(1)
        added = []
        for number in range(SINGLE):
            await asyncio.sleep(PAUSE)
            added.append(time.monotonic())
            await peer.add(number)
        await until_begun(SINGLE)
        waits = sorted(BEGUN[number] - at for number, at in enumerate(added))
        return [waits[SINGLE * percent // 100] * 1e3 for percent in (50, 99)]
    await until_begun(HELD)
    print(HELD, flush=True)
    await working


async def main(peer, what, url):
    peers = {"procrastinate": Procrastinate, "pgqueuer": Pgqueuer, "celery": Celery}
    print(*await measure(peers[peer](), what, url), flush=True)
    # Workers would wait for more jobs.
    os._exit(0)


asyncio.run(main(*sys.argv[1:]))
