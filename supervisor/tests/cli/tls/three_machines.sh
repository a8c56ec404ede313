# Types the README's commands on three machines, which are network namespaces. `strangers.rs` runs it.
set -eux
program=$1
mount -t tmpfs tmpfs /run
ip link add switch up type bridge
for n in 1 2 3; do
  ip netns add "m$n"
  ip link add "port$n" up master switch type veth peer eth0 netns "m$n"
  ip -n "m$n" address add "10.0.0.$n/24" dev eth0
  ip -n "m$n" link set eth0 up
  ip -n "m$n" link set lo up
done
on() { ip netns exec "m$1" env -i WARDKEEP_TLS_DIR="$PWD/m$1" "$program" "${@:2}"; }
soon() { for _ in {1..300}; do "$@" && return; sleep 0.1; done; false; }

token=$(on 1 tls init --name 10.0.0.1 -o name)
on 1 serve supervisor &
soon on 2 join "$token" --name shop-1
on 2 serve node &
on 3 join "$(on 1 tls token --role operator -o name)" --name eve
soon on 3 call grpc.health.v1.Health/Check '{}' --address https://10.0.0.2:7500
soon on 3 node restart shop-1 -y
on 3 status | grep 'all well'

# Other machines do not hear of a node that has no certificate.
on 1 serve node --name local --supervisor http://127.0.0.1:7400 &
soon on 3 node show local
view=$(on 3 call wardkeep.v1.Directory/Watch '{}' --address 10.0.0.1:7400 --timeout 3s || true)
[[ $view == *https://10.0.0.2:7500* && $view != *127.0.0.1* ]]

# Without TLS, other machines can only check the health.
on 3 health --address http://10.0.0.2:7500
on 3 status --supervisor http://10.0.0.1:7400 2>&1 | grep 'connect to https://'
on 3 call grpc.health.v1.Health/Check '{}' --address http://10.0.0.2:7500 2>&1 | grep 'connect to https://'
