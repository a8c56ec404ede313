"""Faults that the histories find and that are not mended yet. Take one off this list when you mend it."""

import re

# A sentence about each fault, and a pattern for "WHAT: DETAIL" of the promises that it breaks.
KNOWN = {
    "workers stay on their release after a deploy, unseen": "^`status` hides that another ward runs another release",
    "before the first deploy, a new copy starts what is in the files": (
        "^(web (release|secret) is not as asked|`status` hides that the copies of web).* before the first deploy"
        "|^web count is not as asked.* before the first deploy; status: .*new copies fail to start"
    ),
    "after a deploy, a new secret counts as a release": "^web secret is not as asked.* after a deploy",
    "if `up` is killed, its programs get no grace": "is cut off when `up` is killed",
}


def fault_behind(broken):
    text = f"{broken['what']}: {broken['detail']}"
    return next((fault for fault, pattern in KNOWN.items() if re.search(pattern, text)), None)
