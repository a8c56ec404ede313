"""Reads the page of a tutorial: its commands, its files and the output that it shows."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# The paragraph before a file begins with its name.
FILE_NAME = re.compile(r"`([\w/]+\.\w+)`")


@dataclass(frozen=True)
class Block:
    """Fenced code, and the prose around it."""

    before: str
    language: str
    code: str
    after: str


def blocks(page: str) -> Iterator[Block]:
    parts = BLOCK.split(page)
    for at in range(0, len(parts) - 1, 3):
        before, language, code, after = parts[at : at + 4]
        yield Block(before.strip().split("\n\n")[-1], language, code, " ".join(after.split()))


def comparable(output: str, varying: list[tuple[str, str]]) -> list[str]:
    """The lines without what varies. `varying` has patterns, and what they are replaced by."""
    lines = [" ".join(line.split()) for line in output.splitlines() if line.strip()]
    for pattern, replacement in varying:
        lines = [re.sub(pattern, replacement, line) for line in lines]
    return lines
