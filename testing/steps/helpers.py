"""What the end-to-end checks share. Each folder that needs this file has a link to it."""

import pathlib
import signal
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]

# Otherwise a step that runs out of time leaves its containers behind, with the ports of the next step.
signal.signal(signal.SIGTERM, signal.default_int_handler)


def until(find, what, seconds=120, pause=0.2):
    """Returns what `find` returns, once that is true. `what` is a text, or a function that says what is wrong."""
    end = time.monotonic() + seconds
    while not (found := find()):
        assert time.monotonic() < end, what() if callable(what) else f"waited too long for {what}"
        time.sleep(pause)
    return found
