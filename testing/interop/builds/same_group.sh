#!/usr/bin/env bash
# Checks that the same failure gets the same group in every build and on every machine, and a new ID each
# time:
#
#     testing/interop/builds/same_group.sh
#
# Builds `trouble` for debugging, for release, and static and stripped. Runs each build here, and the static
# one also in two containers if Docker is available. Each node has to fail in the same four ways. Prints one
# line per failure. Ends with 1 if the groups differ or an ID occurs twice.
#
# Needs Linux, Rust and binutils. Leaves nothing behind but build output.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
exec </dev/null

readonly KINDS=(WELL_FORMED BARE_STATUS INTERNAL_STATUS PANIC)
readonly SERVICE=wardkeep.examples.v1.Trouble
readonly TARGET=${CARGO_TARGET_DIR:-target}
# Name of everything that is created in Docker.
readonly OURS=wardkeep-trouble-test-$$
# Time limit for anything that is started here to become ready, in tenths of a second.
readonly PATIENCE=300

unset WARDKEEP_SUPERVISOR WARDKEEP_LOG_FORMAT RUST_LOG

# ------------------------------------------------------------------------------------------- the builds

# Builds three binaries from the same source. They differ in optimisation, debug information, symbols and
# linking.
build() {
  cargo build --locked --bin trouble --bin wardkeep
  # With these packages selected, the dependencies are those that were built for the instruction counts.
  cargo build --locked --release -p wardkeep -p wardkeep-examples -p wardkeep-measure --bin trouble
  mkdir "$work/static"
  testing/interop/docker/static.sh "$work/static" trouble wardkeep
}

# ------------------------------------------------------------------------------------ what runs them here

# Starts a program. Its output goes to $work/NAME.log: start NAME PROGRAM ARGUMENT...
start() {
  "${@:2}" >"$work/$1.log" 2>&1 &
  pids+=($!)
}

# Prints the address that NAME listens on, from its output.
listens() {
  local address
  for ((i = 0; i < PATIENCE; i++)); do
    address=$(sed -n 's/^listening on //p; s/.*supervisor up.* address=\([^ ]*\).*/\1/p' "$work/$1.log" | head -n 1)
    if [[ -n $address ]]; then
      echo "http://$address"
      return
    fi
    sleep 0.1
  done
  cat "$work/$1.log" >&2
  fail "$1 does not print the address that it listens on"
}

wardkeep() {
  "$TARGET/debug/wardkeep" "$@"
}

# -------------------------------------------------------------------------------------------- containers

# Creates an image that contains only the two static binaries, a network, and a supervisor in it.
containers() {
  tar -C "$work/static" -c trouble wardkeep | docker import - "$OURS" >/dev/null
  docker network create "$OURS" >/dev/null
  container supervisor 7400 /wardkeep serve supervisor --listen 0.0.0.0:7400 --insecure
}

# Starts a container whose PORT is published on this machine's loopback: container NAME PORT COMMAND...
container() {
  docker run --detach --name "$OURS-$1" --hostname "$1" --network "$OURS" --publish "127.0.0.1::$2" \
    "$OURS" "${@:3}" >/dev/null
}

# Prints the address of a container's port on this machine: published NAME PORT
published() {
  echo "http://$(docker port "$OURS-$1" "$2/tcp" | head -n 1)"
}

# ---------------------------------------------------------------------------------------- the comparison

# Prints a field of a JSON document that is on one line.
field() {
  sed -n "s/.*\"$1\":\"\([^\"]*\)\".*/\1/p"
}

# Makes the node of a build fail in each way, and asks its supervisor for the group:
# ask BUILD NODE-ADDRESS SUPERVISOR-ADDRESS
ask() {
  local build=$1 node=$2 supervisor=$3 kind id group
  ready "$build" health --address "$node" --service "$SERVICE"
  for kind in "${KINDS[@]}"; do
    id=$({ wardkeep call "$SERVICE/Make" "{\"kind\": \"$kind\"}" --address "$node" -o json || true; } 2>&1 | field id)
    [[ -n $id ]] || fail "$build: $kind did not return an error with an ID"
    # The supervisor gets the error a moment later.
    ready "$build: $kind, error $id" error show "$id" --supervisor "$supervisor"
    group=$(wardkeep error show "$id" --supervisor "$supervisor" -o json | field group_hash)
    printf '%-12s %-16s %-20s %s\n' "$build" "$kind" "$group" "$id" | tee -a "$work/table"
  done
}

# Repeats a `wardkeep` command until it succeeds: ready WHAT ARGUMENT...
ready() {
  for ((i = 0; i < PATIENCE; i++)); do
    ! wardkeep "${@:2}" >"$work/answer" 2>&1 || return 0
    sleep 0.1
  done
  cat "$work/answer" >&2
  fail "$1: not in $((PATIENCE / 10)) s"
}

# Fails unless each kind of failure has one group, and all IDs are different.
compare() {
  local kind groups bad=""
  for kind in "${KINDS[@]}"; do
    groups=$(awk -v kind="$kind" '$2 == kind { print $3 }' "$work/table" | sort -u)
    if [[ $(wc -l <<<"$groups") != 1 || $groups != g* ]]; then
      echo "$kind: expected one group, got: ${groups//$'\n'/ }" >&2
      bad=1
    fi
  done
  if [[ -n $(awk '{ print $4 }' "$work/table" | sort | uniq -d) ]]; then
    echo "two failures share an ID" >&2
    bad=1
  fi
  [[ -z $bad ]] || exit 1
  echo "each failure has the same group in all builds, and an ID of its own"
}

# ----------------------------------------------------------------------------------------------- plumbing

fail() {
  echo "same_group.sh: $*" >&2
  exit 1
}

work=$(mktemp -d)
pids=()
docker=""

on_exit() {
  local code=$? pid name
  trap - EXIT
  for pid in "${pids[@]}"; do
    kill "$pid" 2>/dev/null || true
  done
  wait
  if [[ -n $docker ]]; then
    for name in supervisor container-1 container-2; do
      docker rm --force --volumes "$OURS-$name" >/dev/null 2>&1 || true
    done
    docker network rm "$OURS" >/dev/null 2>&1 || true
    docker rmi --force "$OURS" >/dev/null 2>&1 || true
  fi
  rm -rf "$work"
  exit "$code"
}
trap on_exit EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

main() {
  [[ $(uname -s) == Linux ]] || fail "a static build needs Linux"
  build
  printf '%-12s %-16s %-20s %s\n' build kind group_hash id
  start supervisor "$TARGET/debug/wardkeep" serve supervisor --listen 127.0.0.1:0
  local supervisor name program
  supervisor=$(listens supervisor)
  for name in debug release static; do
    program=$TARGET/$name/trouble
    [[ $name != static ]] || program=$work/static/trouble
    start "$name" "$program" --listen 127.0.0.1:0 --name "$name" --supervisor "$supervisor"
    ask "$name" "$(listens "$name")" "$supervisor"
  done
  if docker info >/dev/null 2>&1; then
    docker=1
    containers
    supervisor=$(published supervisor 7400)
    for name in container-1 container-2; do
      container "$name" 7500 /trouble --listen 0.0.0.0:7500 --insecure --name "$name" \
        --supervisor "http://$OURS-supervisor:7400"
      ask "$name" "$(published "$name" 7500)" "$supervisor"
    done
  else
    printf '%-12s skipped: Docker does not answer\n' container-1 container-2
  fi
  compare
}

main
