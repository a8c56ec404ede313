#!/usr/bin/env python3
"""Checks the schemas of `wardkeep config schema` with another implementation, and all example files against them.

python3 testing/steps/test/schemas.py WARDKEEP
"""

import json
import re
import subprocess
import sys
import tomllib

from jsonschema import Draft7Validator
from rig import ROOT

WRONG = [
    "copies = 3",
    "[[ward]]\nname = 'a'",
    "[proxy]\nlissen = 'a:1'",
    "[[ward]]\nname = 'a'\ncommand = 'a'\nserve = 1",
]


def validator(kind: str) -> Draft7Validator:
    schema = json.loads(subprocess.check_output([sys.argv[1], "config", "schema", kind]))
    Draft7Validator.check_schema(schema)
    return Draft7Validator(schema)


def examples() -> list[tuple[str, str]]:
    """The place and the text of each."""
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]
    found = [
        (page.name, text) for page in pages for text in re.findall(r"```toml\n(.*?)```", page.read_text(), re.DOTALL)
    ]
    files = [*ROOT.glob("deploy/*.toml"), *ROOT.glob("examples/*/*.toml"), ROOT / "supervisor/src/cli/init.toml"]
    found += [(file.name, file.read_text()) for file in files]
    return [(place, text) for place, text in found if "dependencies]" not in text]


validators = {kind: validator(kind) for kind in ("up", "node", "supervisor", "proxy")}
for place, text in examples():
    errors = [[error.message for error in it.iter_errors(tomllib.loads(text))] for it in validators.values()]
    if all(errors):
        sys.exit(f"{place}: no schema accepts this: {min(errors, key=len)}\n{text}")
for text in WRONG:
    if validators["up"].is_valid(tomllib.loads(text)):
        sys.exit(f"the schema accepts this:\n{text}")
print(f"schemas: {len(examples())} examples are valid")
