"""Checks a condition, at once or within a time limit."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class Failure(AssertionError):
    """Something is not as the check needs it."""


def check(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failure(otherwise)


def until(
    find: Callable[[], T | None], what: str | Callable[[], object], seconds: float = 120, pause: float = 0.2
) -> T:
    """Returns what `find` returns, once that is true. `what` is a text, or a function that says what is wrong."""
    deadline = time.monotonic() + seconds
    while not (found := find()):
        if time.monotonic() > deadline:
            raise Failure(what() if callable(what) else f"waited {seconds} s in vain for {what}")
        time.sleep(pause)
    return found


def step(text: str) -> None:
    """Prints what a long check does next."""
    print(time.strftime("%T"), text, flush=True)
