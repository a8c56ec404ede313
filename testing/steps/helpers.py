"""What the end-to-end checks share. Each folder that needs this file has a link to it."""

import pathlib
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]


def until(find, what, seconds=120, pause=0.2):
    """Returns what `find` returns, once that is true. `what` is a text, or a function that says what is wrong."""
    end = time.monotonic() + seconds
    while not (found := find()):
        assert time.monotonic() < end, what() if callable(what) else f"waited too long for {what}"
        time.sleep(pause)
    return found
