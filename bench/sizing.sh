#!/usr/bin/env bash
# Measures an idle fleet of real processes, for docs/guides/production.md: the memory and the CPU of the supervisor and of a node.
#
#     cargo build --release -p wardkeep && bench/sizing.sh target/release/wardkeep NODES WARDS-OF-EACH
set -euo pipefail
wardkeep=$(realpath "$1") nodes=$2 wards=$3
readonly MEASURED_SECONDS=20
work=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}"; wait; rm -rf "$work"' EXIT
cd "$work"
export WARDKEEP_TLS_DIR=$work XDG_STATE_HOME=$work

"$wardkeep" serve supervisor --data-dir data --listen 127.0.0.1:0 --http-listen off &>supervisor.log &
pids+=($!)
until grep -qs 'supervisor up' supervisor.log; do sleep 0.1; done
WARDKEEP_SUPERVISOR=http://$(sed -n 's/.*supervisor up.* address=\([^ ]*\).*/\1/p' supervisor.log)
export WARDKEEP_SUPERVISOR
for ((ward = 0; ward < wards; ward++)); do
  printf '[[ward]]\nname = "w%d"\ncommand = ["sleep", "3600"]\n' "$ward"
done >node.toml
for ((node = 0; node < nodes; node++)); do
  "$wardkeep" serve node --name "n$node" --config node.toml --listen 127.0.0.1:0 &>/dev/null &
  pids+=($!)
done
until [[ $("$wardkeep" ward ls --state running -o name | wc -l) == $((nodes * wards)) ]]; do sleep 1; done
sleep 5

# Prints the CPU time of a process, in ticks of 10 ms.
ticks() {
  awk '{ print $14 + $15 }' "/proc/$1/stat"
}

before=("$(ticks "${pids[0]}")" "$(ticks "${pids[1]}")")
sleep "$MEASURED_SECONDS"
names=("the supervisor" "a node")
for at in 0 1; do
  awk -v name="${names[at]}" -v ticks=$(($(ticks "${pids[at]}") - before[at])) -v seconds="$MEASURED_SECONDS" \
    '/^VmRSS/ { printf "%s: %.0f MiB, %.1f %% of a core\n", name, $2 / 1024, ticks / seconds }' "/proc/${pids[at]}/status"
done
