"""The keys of the configuration files, and the kinds of values that each one takes.

A line is `DAEMON: KEY = VALUE`, with `[]` for a list of tables: `node: ward[].grace = "1s"`. Each file that is tried
ends with an unknown key. So no daemon starts, and if it complains of that key, it has accepted what came before.
"""

import re
from collections.abc import Iterator
from functools import cache

from lab import Lab

DAEMONS = {"supervisor": "serve supervisor --http-listen off", "node": "serve node", "proxy": "proxy"}

# Keys are read in the order of the file or of the alphabet. This one is the last in both.
UNKNOWN = "zzzzzzzz"

TEXT = '"text"'
VALUES = ["true", "1", "1.5", '["text"]', "[1]", '{ name = "text" }', '{ name = ["text"] }']
# For keys that take only some texts, and do not list them in their error.
SPECIAL_TEXTS = ['"1s"', '"1MiB"', '"adaptive"', '"off"']


@cache
def complaint(lab: Lab, daemon: str, key: str, value: str) -> str:
    """What a daemon says about a file with this key. An empty last part of the key stands for its table alone."""
    *tables, last = key.split(".")
    entries = [f"{last} = {value}"] * bool(last) + [f"{UNKNOWN} = 1"]
    for table in reversed(tables):
        inline = f"{{ {', '.join(entries)} }}"
        entries = [f"{table[:-2]} = [{inline}]" if table.endswith("[]") else f"{table} = {inline}"]
    lab.write("keys.toml", "\n".join(entries + [f"{UNKNOWN}z = 1"]))
    return lab.attempt(f"{DAEMONS[daemon]} --config keys.toml --listen {lab.supervisor}").stderr


def takes(lab: Lab, daemon: str, key: str, value: str) -> bool:
    return f"`{UNKNOWN}`" in complaint(lab, daemon, key, value)


def expected(message: str) -> list[str]:
    return re.findall(r"`(\w+)`", message.partition(", expected")[2]) if f"`{UNKNOWN}`" in message else []


def keys_of(lab: Lab, daemon: str, table: str) -> Iterator[str]:
    for key in (table + name for name in expected(complaint(lab, daemon, table, ""))):
        values = [TEXT] if takes(lab, daemon, key, TEXT) else SPECIAL_TEXTS
        wrong_word = complaint(lab, daemon, key, f'"{UNKNOWN}"')
        words = [f'"{word}"' for word in expected(wrong_word)] if "unknown variant" in wrong_word else []
        inner = [] if words else [*keys_of(lab, daemon, f"{key}."), *keys_of(lab, daemon, f"{key}[].")]
        # The parser also reads a list as the fields of a table, which nobody has promised.
        values = ["true"] if inner else values + VALUES + words
        found = inner + [f"{daemon}: {key} = {it}" for it in values if takes(lab, daemon, key, it)]
        if not found:
            raise ValueError(f"no value fits {key} of the {daemon}; add one to VALUES in keys.py")
        yield from found


def record(lab: Lab) -> set[str]:
    return {line for daemon, command in DAEMONS.items() if lab.has(command) for line in keys_of(lab, daemon, "")}


def lost(lab: Lab, lines: set[str]) -> set[str]:
    return {line for line in lines if not takes(lab, *re.split(": | = ", line, maxsplit=2))}
