#!/usr/bin/env bash
# Builds programs of this workspace that run in an otherwise empty image:
#
#     testing/interop/docker/static.sh DIRECTORY PROGRAM...
#
# The programs are linked statically and stripped, with debug assertions and failpoints. They are written to
# DIRECTORY.
#
# All callers use this script, so that everything is compiled only once. It always builds all programs
# together, because a program that is built alone gets other features.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
exec </dev/null

readonly TARGET=${CARGO_TARGET_DIR:-target}
# `cargo run` sets these for the fault suite. ring watches them, so it and all that depends on it would be compiled
# again for the next caller.
unset OUT_DIR "${!CARGO_MANIFEST_@}" "${!CARGO_PKG_@}"
out=$1
shift
host=$(rustc -vV | sed -n 's/^host: //p')
# The target is given explicitly, even though it is the host's, so that the flag does not apply to build
# scripts and macros. The flag makes cargo build all dependencies again. Without optimisation this takes a
# minute.
CARGO_INCREMENTAL=0 RUSTFLAGS="-C target-feature=+crt-static" cargo build --quiet --locked \
  --bin trouble --bin wardkeep --bin code-search --bin wardkeep-faults --target "$host" --profile static \
  --config 'profile.static.inherits="dev"' --config 'profile.static.debug=false'
for program in "$@"; do
  strip -o "$out/$program" "$TARGET/$host/static/$program"
done
