# shellcheck shell=bash
# `.ci/run full`: runs all steps in lanes, goes on after a failure, and resumes. .ci/run reads this file.

# Each lane can run alone, also on a machine of its own.
readonly LANES=(
  "quick: ${QUICK[*]:1} ${BESIDE[*]}"
  "long: long explore more_days histories"
  "programs: faults polyglot deploys trees up etcd http requests applications everyday full_machine"
  "fleets: machines application upgrade in_place"
  "containers: containers compose labels labels_v1 labels_single labels_workers kubernetes"
  "packages: docs package macos lean bench counts builds tutorial deb dist dist_arm64"
)
# For each step: STEP.log, and STEP with its commit, its result and its seconds.
readonly RESULTS=$WORK/results

# Prints the steps of these lanes, or of all: steps_of [LANE...]
steps_of() {
  local name lane names=("$@")
  [[ $# -gt 0 ]] || names=("${LANES[@]%%:*}")
  for name in "${names[@]}"; do
    lane=$(printf '%s\n' "${LANES[@]}" | grep "^$name:") || fail "unknown lane $name; use some of: ${LANES[*]%%:*}"
    tr ' ' '\n' <<<"${lane#*: }"
  done
}

# Prints the commit. With changes that are not committed, their hash follows it.
state_of_tree() {
  local changes
  changes=$(git diff HEAD && git ls-files --others --exclude-standard | git hash-object --stdin-paths)
  echo "$(git rev-parse --short=8 HEAD)${changes:++$(git hash-object --stdin <<<"$changes" | cut -c 1-4)}"
}

# Runs a step as a run of its own, unless it has passed on this state.
run_unless_passed() {
  local step=$1 state result=ok started=$SECONDS
  state=$(state_of_tree)
  ! grep -qs "^$state ok " "$RESULTS/$step" || return 0

  printf '%s ... ' "$step"
  if ! .ci/run "$step" >"$RESULTS/$step.log" 2>&1; then
    result=FAILED
  elif grep -q '^skipped' "$RESULTS/$step.log"; then
    result=skipped
  fi
  echo "$state $result $((SECONDS - started))" >"$RESULTS/$step"
  echo "$result, $((SECONDS - started)) s"
  [[ $result != FAILED ]] || tail -n 20 "$RESULTS/$step.log"
}

# Ends with a table, and fails if a step has: run_lanes [LANE...]
run_lanes() {
  local steps step state result seconds failures=0
  steps=$(steps_of "$@")
  mkdir -p "$RESULTS"
  install_tools true
  echo "The output of each step is in $RESULTS."
  for step in $steps; do
    run_unless_passed "$step"
  done

  printf '\n%-14s %-14s %-8s %7s\n' step commit result time
  for step in $steps; do
    read -r state result seconds <"$RESULTS/$step"
    printf '%-14s %-14s %-8s %5d s\n' "$step" "$state" "$result" "$seconds"
    [[ $result != FAILED ]] || failures=$((failures + 1))
  done
  [[ $failures == 0 ]] || fail "Failed steps: $failures. The same command runs only those again."
}
