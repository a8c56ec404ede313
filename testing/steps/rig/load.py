"""Callers that work in the background until the end of a `with` block."""

import random
import threading
from collections import Counter
from collections.abc import Callable
from typing import Self


class Load:
    """Each caller has a thread. If one raises an error, the check fails: it would otherwise pass without load."""

    def __init__(self) -> None:
        self.is_over = threading.Event()
        self.threads: list[threading.Thread] = []
        self.errors: list[Exception] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.end()
        if not failure:
            self.check_callers()

    def add(self, caller: Callable[..., object], *arguments: object) -> None:
        """Starts a caller. It has to return once `is_over` is set."""

        def work() -> None:
            try:
                caller(*arguments)
            except Exception as error:
                self.errors.append(error)
                raise

        self.threads.append(threading.Thread(target=work))
        self.threads[-1].start()

    def repeat(self, request: Callable[[], object], pause: float | Callable[[], float]) -> None:
        """Starts a caller that pauses for so many seconds before each request."""

        def caller() -> None:
            while not self.is_over.wait(pause() if callable(pause) else pause):
                request()

        self.add(caller)

    def end(self) -> None:
        self.is_over.set()
        for thread in self.threads:
            thread.join()

    def check_callers(self) -> None:
        if self.errors:
            raise self.errors[0]


class CountedLoad(Load):
    """Four callers with seeded pauses. `request` makes one request, and returns "ok" or what went wrong."""

    def __init__(self, request: Callable[[random.Random], object], longest_pause: float) -> None:
        super().__init__()
        self.ends: Counter[object] = Counter()

        def begin(dice: random.Random) -> None:
            self.repeat(lambda: self.count(request(dice)), lambda: dice.uniform(0, longest_pause))

        for seed in range(4):
            begin(random.Random(seed))

    def count(self, end: object) -> None:
        self.ends[end] += 1

    def harmed(self) -> int:
        return self.ends.total() - self.ends["ok"]

    def take(self) -> tuple[int, dict[object, int]]:
        """The number of requests since the last time, and how they have failed."""
        ends = self.ends
        self.ends = Counter()
        return ends.total(), {end: count for end, count in ends.items() if end != "ok"}
