"""Gets the sources and the binary of a release from git history: build.py COMMIT [dev|release]"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from rig import ROOT

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "ci/releases"


def check_out(commit: str, into: Path) -> None:
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit], stdout=subprocess.PIPE, check=True)
    # With the time of now, cargo does not take the build of another release for that of these files.
    subprocess.run(["tar", "-x", "--touch", "-C", into], input=archive.stdout, check=True)


def binary_of(commit: str, profile: str = "dev") -> Path:
    """Builds the `wardkeep` of a commit, unless it is in the cache. Releases share the builds of dependencies."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "wardkeep-ci"
    folder = "debug" if profile == "dev" else profile
    binary = cache / f"wardkeep-{commit}-{folder}"
    if binary.exists():
        return binary
    print(f"building {commit}", flush=True)
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache) as name:
        source = Path(name)
        check_out(commit, source)
        # A later compiler may warn about old code, so flags such as `-D warnings` are left out.
        env = {key: value for key, value in os.environ.items() if not key.endswith("RUSTFLAGS")}
        env |= {
            "CARGO_TARGET_DIR": str(TARGET),
            "CARGO_PROFILE_DEV_DEBUG": "false",
            "CARGO_INCREMENTAL": "0",
        }
        cargo = ["cargo", "build", "--quiet", "--locked", "--package", "wardkeep", "--bin", "wardkeep"]
        subprocess.run([*cargo, "--profile", profile], cwd=source, env=env, check=True)
        shutil.move(TARGET / folder / "wardkeep", binary)
    return binary


if __name__ == "__main__":
    print(binary_of(*sys.argv[1:]))
