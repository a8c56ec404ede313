"""The command line: commands, flags, values, variables, arguments and aliases. Nothing is run but `-h`.

A line is `COMMAND: WHAT`, with `*` for every command, or `WORDS means COMMAND`.
"""

import re
from collections.abc import Iterator
from functools import cache

from lab import Lab

# What help does not list. A release records those that it understands.
HIDDEN_COMMANDS = ["show", "start", "stop", "restart"]
ALIASES = [
    *("logs", "log", "tail", "ls", "list", "ps", "drain", "undrain", "forget", "apply", "describe"),
    *("nodes", "wards", "groups", "errors", "nodes show", "wards show", "groups show", "errors show", "status x"),
    *(f"{verb} {noun}" for verb in ("ls", "list", "get") for noun in ("nodes", "wards", "groups", "errors")),
    *(f"{verb} {noun} x" for verb in ("get", "show", "describe") for noun in ("node", "ward", "group", "error")),
    *(f"{verb} node" for verb in ("restart", "drain", "undrain", "forget")),
    *(f"{verb} ward" for verb in ("start", "stop", "restart", "logs")),
    "start group",
]


@cache
def help_of(lab: Lab, words: str) -> str:
    ended = lab.attempt(f"{words} -h")
    return "" if ended.returncode else ended.stdout


def meaning(lab: Lab, words: str) -> str | None:
    """The command that these words lead to."""
    usage = re.search(r"^Usage: \S+((?: [a-z][a-z-]*)*)", help_of(lab, words), re.MULTILINE)
    return usage[1].strip() if usage else None


def before_options(lab: Lab, command: str) -> str:
    return help_of(lab, command).split("\nOptions:")[0]


def subcommands(lab: Lab, command: str) -> list[str]:
    listed = "".join(re.findall(r"^[A-Z].*:\n(  [a-z].*\n(?:  .*\n)*)", before_options(lab, command), re.MULTILINE))
    names = re.findall(r"^  ([a-z-]+)", listed, re.MULTILINE)
    aliases = re.findall(r"\[alias(?:es)?: ([^]]+)]", listed)
    names += [alias for found in aliases for alias in re.split(r",\s+", found)]
    return [f"{command} {name}".strip() for name in names if name != "help"]


def walk(lab: Lab, commands: list[str]) -> list[str]:
    return [it for command in commands for it in [command, *walk(lab, subcommands(lab, command))]]


def accepted(lab: Lab, command: str) -> Iterator[str]:
    """What the help of a command says that it takes."""
    entries = re.findall(r"^(?:  -\w, --|      --|  [<\[]).*(?:\n {8,}.*)*", help_of(lab, command), re.MULTILINE)
    position = 0
    for entry in (" ".join(entry.split()) for entry in entries):
        if flag := re.match(r"(?:(-\w), )?(--[\w-]+)( <)?", entry):
            name = flag[2]
            yield f"{name}=VALUE" if flag[3] else name
            yield from [f"{flag[1]} is {name}"] if flag[1] else []
        else:
            position += 1
            name = f"argument {position}"
            yield name
            yield from [f"{name} is optional"] if entry.startswith("[") else []
            yield from [f"{name} repeats"] if entry.split()[0].endswith("...") else []
        yield from (f"reads {variable}" for variable in re.findall(r"\[env: (\w+)", entry))
        for values in re.findall(r"\[possible values: ([^]]+)]", entry):
            yield from (f"{name}={value}" for value in values.split(", "))


def record(lab: Lab) -> set[str]:
    commands = walk(lab, subcommands(lab, "") + [it for it in HIDDEN_COMMANDS if meaning(lab, it) == it])
    takes = {command: set(accepted(lab, command)) for command in commands}
    everywhere = set.intersection(*takes.values())
    lines = {f"*: {it}" for it in everywhere} | {f"wardkeep: {it}" for it in set(accepted(lab, "")) - everywhere}
    lines |= {f"{command}: {it}" for command in commands for it in takes[command] - everywhere | {"exists"}}
    return lines | {f"{alias} means {meant}" for alias in ALIASES if (meant := meaning(lab, alias))}


def takes(lab: Lab, command: str, what: str) -> bool:
    """Whether a command still takes something. What its help does not show is tried, because it may be hidden."""
    shown = set(accepted(lab, command))
    if what in shown:
        return True
    if not what.startswith("-"):
        return False
    short, _, long = what.partition(" is ")
    if long and {long, f"{long}=VALUE"} & shown:
        return False
    ended = lab.attempt(f"{command} {short} -h")
    # The flag is there if only its value is wrong or missing.
    only_its_value = (long or what.endswith("=VALUE")) and "unexpected" not in ended.stderr
    return ended.returncode == 0 or bool(only_its_value)


def lost(lab: Lab, lines: set[str]) -> set[str]:
    commands = sorted(line.removesuffix(": exists") for line in lines if line.endswith(": exists"))
    remaining = [command for command in commands if help_of(lab, command)]

    def holds(line: str) -> bool:
        words, _, meant = line.partition(" means ")
        if meant:
            return meant not in remaining or meaning(lab, words) == meaning(lab, meant)
        command, _, what = line.partition(": ")
        if command == "wardkeep":
            return takes(lab, "", what)
        if command != "*":
            # A command that has gone is one finding, and not one more for each flag.
            return command in remaining if what == "exists" else command not in remaining or takes(lab, command, what)
        without = [command for command in remaining if what not in accepted(lab, command)]
        if what.startswith("reads "):
            return without != remaining
        # A global flag is hidden for many commands at once, so two of them stand for all.
        return all(takes(lab, command, what) for command in without[:1] + without[-1:])

    return {line for line in lines if not holds(line)}
