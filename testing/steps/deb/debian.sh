#!/usr/bin/env bash
# Runs a supervisor and a node from the Debian package, outside of the checkout:
#
#     testing/steps/deb/debian.sh PACKAGE.deb
#
# Unpacks the package into a temporary folder, so it changes nothing on this machine.
set -euo pipefail
exec </dev/null

work=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
dpkg-deb --extract "$1" "$work/root"
cd "$work"
export PATH=$work/root/usr/bin:$PATH WARDKEEP_TLS_DIR=$work/tls

fail() {
  tail -n 20 ./*.log >&2 || true
  echo "$*" >&2
  exit 1
}

# Runs a command until it succeeds, for up to 30 s.
eventually() {
  for _ in {1..300}; do
    "$@" &>last.log && return
    sleep 0.1
  done
  fail "this does not succeed: $*"
}

# Whether the ward runs, and has been started this often.
runs() {
  wardkeep ward show sleeper -o json | tr -d ' \n' | grep '"state":"running"' | grep "\"incarnation\":$1[,}]"
}

for unit in wardkeep-supervisor wardkeep-node@; do
  program=$(sed -n 's/^ExecStart=\([^ ]*\).*/\1/p' "root/usr/lib/systemd/system/$unit.service")
  [[ -f root$program && -x root$program ]] || fail "$unit.service starts $program, which is not in the package"
done

wardkeep serve supervisor --config root/etc/wardkeep/supervisor.toml --data-dir data \
  --listen 127.0.0.1:0 --http-listen off &>supervisor.log &
pids+=($!)
eventually grep 'supervisor up' supervisor.log
WARDKEEP_SUPERVISOR=http://$(sed -n 's/.*supervisor up.* address=\([^ ]*\).*/\1/p' supervisor.log)
export WARDKEEP_SUPERVISOR

printf '[[ward]]\nname = "sleeper"\ncommand = ["sleep", "600"]\n' >node.toml
wardkeep serve node --name packaged --config node.toml --listen 127.0.0.1:0 &>node.log &
pids+=($!)
eventually runs 1
wardkeep ward restart sleeper --yes
eventually runs 2
wardkeep status
