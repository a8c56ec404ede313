#!/usr/bin/env bash
# Runs a command in its own network namespace. A second namespace is connected to it by a link that loses
# packets:
#
#     lossy_network.sh PERCENT COMMAND...
#
# PERCENT of the packets are lost in each direction. The command has the address 10.99.0.1, the other side has
# 10.99.0.2. To run something on the other side, the command uses the variable FAR_SIDE, which is the PID of a
# process there: `nsenter --net=/proc/$FAR_SIDE/ns/net COMMAND...`.
#
# Needs root, ip, nft, unshare and nsenter. The network of the machine is not changed, and nothing is left when
# the command ends.
set -euo pipefail

if [[ ${1:-} != --inside ]]; then
  exec unshare --net -- "$0" --inside "$@"
fi
percent=$2
shift 2

unshare --net -- sleep infinity &
export FAR_SIDE=$!
trap 'kill "$FAR_SIDE"' EXIT
until [[ $(readlink "/proc/$FAR_SIDE/ns/net") != "$(readlink /proc/self/ns/net)" ]]; do
  sleep 0.01
done
far() {
  nsenter --net="/proc/$FAR_SIDE/ns/net" "$@"
}

ip link add near type veth peer name far
ip link set far netns "$FAR_SIDE"
ip address add 10.99.0.1/24 dev near
far ip address add 10.99.0.2/24 dev far
ip link set lo up
ip link set near up
far ip link set lo up
far ip link set far up

lose() {
  "$@" nft add table inet lossy
  "$@" nft add chain inet lossy input '{ type filter hook input priority 0; }'
  "$@" nft add rule inet lossy input iifname != lo numgen random mod 100 '<' "$percent" drop
}
lose env
lose nsenter --net="/proc/$FAR_SIDE/ns/net"

"$@"
