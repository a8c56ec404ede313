#!/usr/bin/env bash
# Starts the cluster of docker-compose.yml, breaks it as an operator might, and removes it again:
#
#     testing/interop/docker/compose.sh
#
# Uses the existing images, or builds them with images.sh. First it tests the default supervisor, with two
# nodes of one kind, deploys a bad and a good image, and restarts a node while the supervisor is stopped.
# Then it tests the supervisor that has access to the engine's socket: containers that are killed or paused must be
# restarted, while calls still get answers, and one that is stopped must stay so. Last, it pauses the leader of three
# supervisors. Each part ends with a second look when all timers have run out. Stops with status 1 at the first failure.
# Needs docker-compose or its plugin.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
exec </dev/null

export COMPOSE_PROJECT_NAME=wardkeep-test-$$
DOCKER_GID=$(stat -c %g /var/run/docker.sock)
export DOCKER_GID
readonly QUERY='{"query":"fn main","limit":3}'
# Time limit of each check, in seconds.
readonly PATIENCE=${PATIENCE:-90}
# The longest timer after which a supervisor acts is `attend_timeout`, 60 s. This is in seconds, with a margin.
readonly LONGEST_TIMER=65
# The image of a new release.
readonly NEXT=$COMPOSE_PROJECT_NAME-next
work=$(mktemp -d)

compose() {
  if command -v docker-compose >/dev/null; then
    docker-compose --profile docker-launcher --profile ha "$@"
  else
    docker compose --profile docker-launcher --profile ha "$@"
  fi
}

fail() {
  echo "compose.sh: $*" >&2
  exit 1
}

cleanup() {
  local code=$?
  trap - EXIT
  [[ $code == 0 ]] || compose logs --tail 20 >&2 || true
  compose down --volumes --timeout 5 >/dev/null 2>&1 || true
  docker rmi --force "$NEXT" >/dev/null 2>&1 || true
  rm -rf "$work"
  exit "$code"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# Runs the command `wardkeep` in the supervisor's container.
wardkeep() {
  compose exec -T "$supervisor" /wardkeep "$@"
}

# Repeats a check until it succeeds: until_so WHAT COMMAND...
until_so() {
  local end=$((SECONDS + PATIENCE))
  until "${@:2}" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "$1: not within $PATIENCE s"
    sleep 0.3
  done
  echo "$1: ok"
}

# Whether this many nodes are healthy. Those that have left do not count.
well() {
  [[ $(wardkeep node ls -o table | awk '$2 == "healthy"' | wc -l) == "$1" ]]
}

# Prints when the containers of the project were started, and whether they run.
starts() {
  compose ps -q | sort | xargs docker inspect --format '{{.Name}} {{.State.Status}} {{.State.StartedAt}}'
}

# Looks again when every timer has run out: this many nodes are healthy, `status` sees no problem, and nothing was
# started or stopped meanwhile.
stays_well() {
  local before
  before=$(starts)
  sleep "$LONGEST_TIMER"
  { well "$1" && wardkeep status >/dev/null; } || fail "$LONGEST_TIMER s after all was well: $(wardkeep status)"
  [[ $(starts) == "$before" ]] || fail "containers have changed after all was well: $(diff <(echo "$before") <(starts))"
  echo "$1 nodes, $LONGEST_TIMER s later: ok"
}

call() {
  wardkeep call wardkeep.examples.v1.Search/Search "$QUERY" -n 3
}

call_sidecar() {
  docker run --rm --network "container:$(container proxy)" --user 1000 \
    wardkeep call wardkeep.examples.v1.Search/Search "$QUERY" --address http://127.0.0.1:7600
}

# Stops the supervisor, and restarts a node and the sidecar. In the end, only that node is left to answer.
serve_without_supervisor() {
  local restart others
  compose stop --timeout 20 supervisor >/dev/null 2>&1
  docker restart "$(container trigram)" >/dev/null &
  restart=$!
  while kill -0 "$restart" 2>/dev/null; do
    call_sidecar >/dev/null || fail "a call, while the supervisor is stopped and a node restarts"
  done
  wait "$restart"
  until_so "the node, restarted without the supervisor" \
    docker exec "$(container trigram)" /wardkeep health --address http://127.0.0.1:7500
  mapfile -t others < <(compose ps -q scan sqlite)
  docker pause "${others[@]}" >/dev/null
  until_so "a call that only the restarted node can answer" call_sidecar
  docker restart "$(container proxy)" >/dev/null
  until_so "a call through the sidecar, restarted without the supervisor" call_sidecar
  docker unpause "${others[@]}" >/dev/null
  docker start "$(compose ps -a -q supervisor)" >/dev/null
}

container() {
  compose ps -q "$1" | sed -n 1p
}

# Prints the name of a service's node, which contains the ID of its container.
node() {
  echo "$1-$(container "$1" | cut -c 1-12)"
}

# Whether `explain` says that the container of a service's node was restarted.
is_explained() {
  wardkeep explain "$(node "$1")" | grep -q "its launcher's container"
}

# Starts a candidate from a new image, which has a file with this text in its corpus, and deploys it.
deploy() {
  local method=wardkeep.examples.v1.Search/Search
  echo "$1" >"$work/0.rs"
  printf 'FROM wardkeep-code-search\nCOPY 0.rs /corpus/\n' >"$work/Dockerfile"
  docker build --quiet --tag "$NEXT" "$work" >/dev/null
  echo "services: {trigram: {image: $NEXT}}" >"$work/next.yml"
  candidate=$(COMPOSE_FILE=docker-compose.yml:$work/next.yml compose run --detach --no-deps -e WARDKEEP_TRIAL=1 trigram 2>/dev/null)
  candidate=$(docker inspect --format '{{.Config.Hostname}}' "$candidate")
  until_so "a node on trial" wardkeep node show "trigram-$candidate"
  # The nodes are unlike on purpose.
  echo "{\"method\": \"$method\", \"request\": $QUERY}" | wardkeep deploy --node "trigram-$candidate" -y --calls 30 \
    --requests /dev/stdin --expect-change "$method:data_path" --expect-change "$method:@latency"
}

docker info >/dev/null 2>&1 || { echo "skipped: Docker does not answer"; exit 0; }
docker image inspect wardkeep wardkeep-code-search >/dev/null 2>&1 || testing/interop/docker/images.sh

supervisor=supervisor
compose up --no-build --detach --scale scan=2 supervisor scan trigram sqlite proxy >/dev/null 2>&1 || fail "cannot start the cluster"
until_so "four nodes, two of them alike" well 4
until_so "a call" call
until_so "a call through the sidecar, without a certificate" call_sidecar
wardkeep status
[[ $(wardkeep tls ls -o name | grep -c '^node/') == 4 ]] || fail "not all four nodes have a certificate"
deploy "fn main, a hit that the old release does not have" >"$work/said" && fail "an image with other answers has passed"
grep "answers differently" "$work/said" || fail "a bad image: $(cat "$work/said")"
docker stop "$candidate" >/dev/null && docker rm --volumes "$candidate" >/dev/null
deploy "no hit" || fail "a good image has not passed"
docker restart "$candidate" >/dev/null
until_so "the new node, admitted also after a restart" docker exec "$candidate" /wardkeep health --address http://127.0.0.1:7500
docker stop "$candidate" >/dev/null && docker rm --volumes "$candidate" >/dev/null
serve_without_supervisor
until_so "four nodes, with the supervisor back" well 4
stays_well 4
compose stop --timeout 20 supervisor >/dev/null 2>&1
compose rm --force supervisor >/dev/null 2>&1

supervisor=supervisor-with-docker
compose up --no-build --detach "$supervisor" >/dev/null 2>&1 || fail "cannot start the supervisor with the engine's socket"
until_so "three nodes, with the engine's socket" well 3
docker kill "$(container scan)" >/dev/null
docker pause "$(container trigram)" >/dev/null
for _ in 1 2 3 4 5; do
  call >/dev/null || fail "a call, with one node killed and one paused"
done
echo "calls, with one node killed and one paused: ok"
for service in scan trigram; do
  until_so "$service restarted and explained" is_explained "$service"
done
until_so "three nodes again" well 3
stays_well 3
compose stop sqlite >/dev/null 2>&1
until_so "two nodes, after one was stopped" well 2
stays_well 2
compose down --volumes --timeout 5 >/dev/null 2>&1

# Runs the command in the container of the supervisor `standby`.
wardkeep() {
  docker exec "$standby" /wardkeep "$@"
}

# Prints the container of the leader.
leader() {
  wardkeep status -o json | sed -n 's|.*"leader":"https://\([0-9a-f]*\):.*|\1|p'
}

has_new_leader() {
  [[ -n $(leader) && $(leader) != "$old" ]]
}

testing/interop/docker/postgres-image.sh
compose up --no-build --detach ha-scan ha-trigram ha-sqlite >/dev/null 2>&1 || fail "cannot start the profile ha"
standby=$(container supervisors)
until_so "three nodes, with three supervisors" well 3
old=$(leader)
standby=$(compose ps -q supervisors | grep -v "^$old" | tail -n 1)
docker pause "$old" >/dev/null
until_so "another leader" has_new_leader
until_so "three nodes, with the new leader" well 3
until_so "a call" call
docker unpause "$old" >/dev/null
stays_well 3
wardkeep status
