#!/usr/bin/env python3
"""Checks the direction of imports inside each library crate. ARCHITECTURE.md states the rules.

    .ci/imports.py

Prints one line for each finding, and exits with 1 if there is any. An import is a `use` or a path in the code.
Comments, strings and code under `#[cfg(test)]` do not count. A name that lib.rs re-exports counts for the module
that defines it.
"""

import re
import sys
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
CRATES = [
    *("proto", "steward", "balance", "transport", "server", "client", "tls", "process", "node"),
    *("report", "config", "containers", "console", "proxy", "daemon", "supervisor"),
]

# Imports that may close a circle: (crate, importer, imported), and why.
ALLOWED: dict[tuple[str, str, str], str] = {
    ("node", "ward", "serving"): "a program that serves gRPC is a kind of ward",
}
# Modules that only these other modules may import. main.rs is a crate of its own, and may import all that is public.
ONLY_FOR = {("supervisor", "cli"): ("serve",)}

TOKEN = re.compile(
    r"""(?P<skip> \s+ | //[^\n]* | /\*.*?\*/
        | [bc]?r(?P<hashes>\#*)".*?"(?P=hashes) | [bc]?"(?:\\.|[^"\\])*" | b?'(?:\\.[^']*|[^'\\])' )
        | (?:r\#)?\w+ | :: | .""",
    re.VERBOSE | re.DOTALL,
)
CLOSING = {"(": ")", "[": "]", "{": "}"}

Names = tuple[str, ...]


class Mention(NamedTuple):
    """A path in the code, from the root of its crate."""

    module: Names
    path: Names
    # The name under which a `use` makes the path known.
    name: str
    place: str


class Source:
    """The tokens of one file, and a position among them."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.tokens: list[tuple[str, int]] = []
        self.at = 0
        line = 1
        for match in TOKEN.finditer(file.read_text(encoding="utf-8")):
            if not match["skip"]:
                self.tokens.append((match[0], line))
            line += match[0].count("\n")

    def peek(self, ahead: int = 0) -> str:
        at = self.at + ahead
        return self.tokens[at][0] if 0 <= at < len(self.tokens) else ""

    def take(self) -> str:
        self.at += 1
        return self.peek(-1)

    def accept(self, *tokens: str) -> bool:
        """Takes these tokens if they come next."""
        found = all(self.peek(ahead) == token for ahead, token in enumerate(tokens))
        self.at += len(tokens) if found else 0
        return found

    def skip_past(self, end: str) -> None:
        while (token := self.take()) not in (end, ""):
            if token in CLOSING:
                self.skip_past(CLOSING[token])

    def skip_item(self) -> None:
        """Skips one item, field or statement."""
        # In the head of these items, a comma stands between generic parameters.
        has_head = False
        while self.peek() not in ("", *CLOSING.values()):
            token = self.take()
            has_head |= token in ("fn", "impl", "struct", "enum", "trait", "type", "const", "static", "let")
            if token in CLOSING:
                self.skip_past(CLOSING[token])
            if token in ("{", ";") or (token == "," and not has_head):
                return

    def paths(self, prefix: Names = ()) -> Iterator[tuple[Names, str, int]]:
        """Takes a path, or a tree of paths as in `use`. Yields each path with its name and its line."""
        while self.peek() == "*" or self.peek().removeprefix("r#").isidentifier():
            prefix += (self.take(),)
            if not self.accept("::"):
                break
        if self.peek(-1) in ("::", "{", ",") and self.accept("{"):
            while self.peek() and not self.accept("}"):
                yield from self.paths(prefix)
                if self.peek() != "}":
                    self.take()
            return
        line = self.tokens[self.at - 1][1]
        name = prefix[-2] if len(prefix) > 1 and prefix[-1] == "self" else "".join(prefix[-1:])
        yield prefix, self.take() if self.accept("as") else name, line


def absolute(module: Names, path: Names) -> Names:
    """Resolves `crate`, `self` and `super` in a path that is written in this module."""
    for name in path:
        if name == "crate":
            module = ()
        elif name == "super":
            module = module[:-1]
        elif name != "self":
            module += (name,)
    return module


def mentions(source: Source, module: Names, folder: Path) -> Iterator[Mention]:
    """Yields the paths into the crate that a module and its submodules mention. `folder` has the submodules."""
    depth = 0
    while source.peek() and depth >= 0:
        if source.accept("#", "[", "cfg", "(", "test", ")", "]"):
            source.skip_item()
        elif source.accept("mod"):
            name = source.take()
            inner = source
            if source.take() == ";":
                file = folder / f"{name}.rs"
                inner = Source(file if file.exists() else folder / name / "mod.rs")
            yield from mentions(inner, (*module, name), folder / name)
        elif (source.peek() in ("crate", "super", "self") and source.peek(1) == "::") or (
            not module and source.peek(1) != "<" and source.accept("use")
        ):
            for path, name, line in source.paths():
                yield Mention(module, absolute(module, path), name, f"{source.file.relative_to(ROOT)}:{line}")
        else:
            depth += {"{": 1, "}": -1}.get(source.take(), 0)


def imports(crate: str) -> Iterator[tuple[str, str, str]]:
    """Yields the imports between top-level modules as (importer, imported, place). The root is called `lib`."""
    folder = ROOT / crate / "src"
    found = list(mentions(Source(folder / "lib.rs"), (), folder))
    modules = {entry.stem for entry in folder.iterdir()}
    homes = {}
    for export in (mention for mention in found if not mention.module):
        if export.name != "*":
            homes[export.name] = export.path[0]
        else:
            homes |= dict.fromkeys(public_names(folder.joinpath(*export.path[:-1])), export.path[0])
    for mention in found:
        if mention.module and mention.path:
            first = mention.path[0]
            home = first if first in modules else homes.get(first, "lib")
            # Any other home is another crate.
            if home in modules and home != mention.module[0]:
                yield mention.module[0], home, mention.place


def imports_of_files(crate: str) -> dict[str, dict[str, str]]:
    """Returns the imports between files. A file and those of its submodules are one unit."""
    folder = ROOT / crate / "src"

    def file_of(path: Names) -> Names:
        while path and not any((folder / f"{'/'.join(path)}{end}").exists() for end in (".rs", "/mod.rs")):
            path = path[:-1]
        return path

    graph: dict[str, dict[str, str]] = {}
    for mention in mentions(Source(folder / "lib.rs"), (), folder):
        importer = file_of(mention.module)
        imported = file_of(mention.path)
        if any(a != b for a, b in zip(importer, imported, strict=False)):
            graph.setdefault("/".join(importer), {}).setdefault("/".join(imported), mention.place)
    return graph


def public_names(module: Path) -> Iterator[str]:
    """Yields the names that `use module::*` may bring in."""
    item = re.compile(r"^pub(?:\(\w+\))? (?:(?:async|const|enum|fn|static|struct|trait|type) )+(\w+)", re.MULTILINE)
    for file in [*module.parent.glob(f"{module.name}.rs"), *module.rglob("*.rs")]:
        yield from item.findall(file.read_text(encoding="utf-8"))


def shortest_way(graph: dict[str, dict[str, str]], start: str, end: str) -> Names:
    """Returns the modules from `start` to `end` along imports, or nothing if there is no way."""
    ways: deque[Names] = deque([(start,)])
    seen = {start}
    while ways:
        way = ways.popleft()
        if way[-1] == end:
            return way
        following = sorted(graph.get(way[-1], {}).keys() - seen)
        seen.update(following)
        ways.extend((*way, module) for module in following)
    return ()


def circles(graph: dict[str, dict[str, str]]) -> Iterator[str]:
    """Describes circles, the shortest first, until there is none that shares no import with an earlier one."""
    graph = {importer: dict(imported) for importer, imported in graph.items()}
    while ways := [way for a in graph for b in graph[a] if (way := shortest_way(graph, b, a))]:
        way = min(ways, key=lambda way: (len(way), way))
        steps = zip(way, (*way[1:], way[0]), strict=True)
        yield ", ".join(f"{a} imports {b} ({graph[a].pop(b)})" for a, b in steps)


def findings(crate: str) -> Iterator[str]:
    graph: dict[str, dict[str, str]] = {}
    for importer, imported, place in dict.fromkeys(imports(crate)):
        users = ONLY_FOR.get((crate, imported))
        if users is not None and importer not in users:
            yield f"{place}: {importer} imports {imported}; only main and {', '.join(users)} may"
        else:
            graph.setdefault(importer, {}).setdefault(imported, place)
    for importer, imported in (key[1:] for key in ALLOWED if key[0] == crate):
        closes_circle = shortest_way(graph, imported, importer)
        if not (graph.get(importer, {}).pop(imported, None) and closes_circle):
            yield f"{crate}: the exception for {importer} -> {imported} is not needed; remove it from .ci/imports.py"
    for circle in dict.fromkeys([*circles(graph), *circles(imports_of_files(crate))]):
        yield f"{crate}: a circle of imports: {circle}"


def main() -> int:
    found = [finding for crate in CRATES for finding in findings(crate)]
    for finding in found:
        print(finding, file=sys.stderr)
    if not found:
        print(f"{len(CRATES)} crates: imports between their modules are fine")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
