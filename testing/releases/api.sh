#!/usr/bin/env bash
# Compares the Rust API of the published crates with the newest release in programs/main.rs. Fails on every
# change that cargo-semver-checks does not allow in a minor release, unless api-RELEASE.allowed lists it.
#
# You need the git history and Python 3. The first run installs cargo-semver-checks into your cache.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

RELEASE=$(sed -n 's/^mod release_\(.*\);$/\1/p' testing/releases/programs/main.rs | tail -n 1)
WORK=$(realpath -m "${CARGO_TARGET_DIR:-target}/ci/api")
BASELINE=$WORK/$RELEASE-$(rustc --version | cut -d ' ' -f 2)
readonly RELEASE WORK BASELINE ALLOWED=testing/releases/api-$RELEASE.allowed

# shellcheck source=.ci/tools.sh
source .ci/tools.sh
TOOL=$(cargo_semver_checks)
readonly TOOL

export CARGO_TARGET_DIR=$WORK/target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0

fail() {
  echo "$*" >&2
  exit 1
}

# Prints each published crate of the workspace in a directory, followed by its features.
published() {
  cargo metadata --no-deps --format-version 1 --manifest-path "$1/Cargo.toml" | python3 -c '
import json, sys
for package in json.load(sys.stdin)["packages"]:
    if package["publish"] != []:
        print(package["name"], *package["features"])'
}

# Writes rustdoc JSON: document WORKSPACE DESTINATION. It names the crates and features of the release, so cargo
# fails if one has gone.
document() {
  local flags=() crate features feature
  while read -r crate features; do
    flags+=(--package "$crate")
    for feature in $features; do
      flags+=(--features "$crate/$feature")
    done
  done <"$BASELINE/crates"
  rm -rf "$CARGO_TARGET_DIR/doc" "$2"
  RUSTC_BOOTSTRAP=1 \
    RUSTDOCFLAGS='-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow' \
    cargo doc --manifest-path "$1/Cargo.toml" --lib --no-deps --locked --quiet "${flags[@]}"
  mv "$CARGO_TARGET_DIR/doc" "$2"
}

# Both sides share the builds of their dependencies. Cargo cannot tell their own crates apart, so those are removed.
forget_crates() {
  cut -d ' ' -f 1 "$BASELINE/crates" | sed 's/^/--package=/' | xargs cargo clean --quiet
}

document_release() {
  rm -rf "$BASELINE"
  mkdir -p "$BASELINE/source"
  git archive "$RELEASE" | tar -x -C "$BASELINE/source"
  published "$BASELINE/source" >"$BASELINE/crates"
  forget_crates
  document "$BASELINE/source" "$BASELINE/partial"
  forget_crates
  mv "$BASELINE/partial" "$BASELINE/json"
}

# Prints a line for each finding in a crate: CRATE LINT ITEM. The item ends with its file. findings CRATE
findings() {
  local json=${1//-/_}.json log=$WORK/$1.log status=0
  "$TOOL" semver-checks --release-type minor --color never \
    --baseline-rustdoc "$BASELINE/json/$json" --current-rustdoc "$WORK/current/$json" >"$log" 2>&1 || status=$?
  [[ $status != 0 ]] || return 0
  # 100 means that it has found something.
  [[ $status == 100 ]] || fail "cargo-semver-checks failed on $1: $(cat "$log")"
  awk -v crate="$1" '
    /^--- / { lint = $2 == "failure" ? substr($3, 1, length($3) - 1) : "" }
    !/^  [^ ]/ { listing = lint != "" && $0 == "Failed in:"; next }
    listing { sub(/^  /, ""); sub(/:[0-9]+$/, ""); print crate, lint, $0; found = 1 }
    END { exit !found }' "$log" || fail "cannot read the findings in $log"
}

# Generated messages and services grow by the rules of protobuf. With a new field, a message may lose `Copy` or `Eq`.
is_growth_of_protobuf() {
  local lints='constructible_struct_adds_field|derive_trait_impl_removed|enum_variant_added|trait_method_added'
  [[ $1 =~ ^wardkeep-proto\ ($lints)\ .*/out/wardkeep\.v1\.rs$ ]]
}

# Fails if a finding is not allowed, or if a line of the allowed findings matches none.
judge() {
  local patterns=() pattern finding is_allowed problems=0
  local -A used=()
  [[ ! -f $ALLOWED ]] || mapfile -t patterns < <(grep -v '^\(#\|$\)' "$ALLOWED")
  while read -r finding; do
    is_allowed=false
    for pattern in "${patterns[@]}"; do
      # shellcheck disable=SC2053 # The line is a pattern.
      [[ $finding != $pattern ]] || is_allowed=true used[$pattern]=1
    done
    if ! $is_allowed && ! is_growth_of_protobuf "$finding"; then
      echo "breaks programs of $RELEASE: $finding"
      problems=$((problems + 1))
    fi
  done <"$WORK/findings"
  for pattern in "${patterns[@]}"; do
    if [[ -z ${used[$pattern]:-} ]]; then
      echo "matches no finding, so remove it from $ALLOWED: $pattern"
      problems=$((problems + 1))
    fi
  done
  [[ $problems == 0 ]] || fail "The API check failed. $WORK/CRATE.log explains each lint."
}

git cat-file -e "$RELEASE^{commit}" || fail "commit $RELEASE is missing; run \`git fetch --unshallow\`"
[[ -d $BASELINE/json ]] || document_release
document . "$WORK/current"
while read -r crate _; do
  findings "$crate"
done <"$BASELINE/crates" >"$WORK/findings"
judge
echo "$(wc -l <"$BASELINE/crates") crates keep the API of $RELEASE, with $(wc -l <"$WORK/findings") allowed findings"
