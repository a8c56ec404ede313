"""Faults that the histories find and that are not mended yet. Take one off this list when you mend it."""

import re

# A sentence about each fault, and a pattern for "WHAT: DETAIL" of the promises that it breaks.
KNOWN: dict[str, str] = {}


def fault_behind(broken):
    text = f"{broken['what']}: {broken['detail']}"
    return next((fault for fault, pattern in KNOWN.items() if re.search(pattern, text)), None)
