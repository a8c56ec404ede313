"""Prints the rustdoc JSON of a crate as if it were `wardkeep`, and as if one of its modules were `supervisor`.

python3 as_facade.py FILE MODULE
"""

import json
import sys
from pathlib import Path

crate = json.loads(Path(sys.argv[1]).read_text())
root = crate["index"][str(crate["root"])]
root["name"] = "wardkeep"
for child in root["inner"]["module"]["items"]:
    item = crate["index"][str(child)]
    if "module" in item["inner"] and item["name"] == sys.argv[2]:
        item["name"] = "supervisor"
json.dump(crate, sys.stdout)
