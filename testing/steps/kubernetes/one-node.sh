#!/usr/bin/env bash
# Runs a real Kubernetes cluster of one node, without an image registry:
#
#     one-node.sh DIR          prints "ready", and runs until it gets SIGKILL. DIR must be empty
#     DIR/in kubectl get pods  runs a command in the cluster's network
#     docker save IMAGE | DIR/in ctr -n k8s.io images import -
#
# PATH must have the programs of Kubernetes, etcd, coredns, the CNI plugins and containerd. You need root, Docker and
# gcc. The cluster has its own network, mounts and process IDs, and no route to anywhere else. It ends with this script.
set -euo pipefail

DIR=$(realpath "$1")
readonly DIR NODE=10.200.0.1 PODS=10.244.0.0/24 SERVICES=10.96.0.0/16
export KUBECONFIG=$DIR/admin.conf

# Each pod needs a container that only holds its namespaces.
make_pause_image() {
  mkdir "$DIR/pause"
  printf '#include <unistd.h>\nint main(void) { for (;;) pause(); }\n' | gcc -static -x c - -o "$DIR/pause/pause"
  tar -C "$DIR/pause" -c pause | docker import --change 'ENTRYPOINT ["/pause"]' - wardkeep-pause:1 >/dev/null
  docker save wardkeep-pause:1 >"$DIR/pause.tar"
  docker rmi wardkeep-pause:1 >/dev/null
}

write_entry_script() {
  cat >"$DIR/in" <<END
#!/bin/sh
export KUBECONFIG="$KUBECONFIG" PATH="$PATH"
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
exec nsenter --all --wd="\$PWD" --target "\$(pgrep --parent $$)" "\$@"
END
  chmod +x "$DIR/in"
}

isolate() {
  local folder key
  unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
  hostname node-1
  mount --make-rshared /
  for folder in /run /var/lib /var/log; do
    mount -t tmpfs tmpfs "$folder"
  done
  # The kubelet sets these, and they hold for the whole machine. It gets plain files instead.
  for key in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
    [[ -e /proc/sys/$key ]] || continue
    echo 0 >"${key##*/}"
    mount --bind "${key##*/}" "/proc/sys/$key"
  done
  ip link add eth0 type veth peer name unplugged
  ip address add "$NODE/24" dev eth0
  for link in lo eth0 unplugged; do
    ip link set "$link" up
  done
  ip route add default dev eth0
}

# Starts a program, with its output in PROGRAM.log.
start() {
  "$@" &>"$1.log" &
}

# Repeats a command until it succeeds, for up to three minutes.
wait_for() {
  local end=$((SECONDS + 180))
  until "$@" &>wait.log; do
    ((SECONDS < end)) || { echo "one-node.sh: \`$*\` keeps failing; see the logs in $DIR" >&2 && exit 1; }
    sleep 1
  done
}

start_control_plane() {
  kubeadm init phase certs all --cert-dir "$DIR/pki" --apiserver-advertise-address "$NODE" --service-cidr "$SERVICES" \
    --kubernetes-version "$(kubeadm version -o short)" &>kubeadm.log
  echo "only-for-tests,admin,admin,system:masters" >tokens.csv
  cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$NODE:6443", certificate-authority: "$DIR/pki/ca.crt"}}]
users: [{name: admin, user: {token: only-for-tests}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END
  chmod 600 "$KUBECONFIG"
  start etcd --data-dir /run/etcd
  start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$NODE" --watch-cache=false \
    --service-cluster-ip-range "$SERVICES" --authorization-mode RBAC --token-auth-file tokens.csv \
    --tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file pki/sa.pub --service-account-signing-key-file pki/sa.key
  wait_for kubectl get --raw /readyz
  start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false \
    --service-account-private-key-file pki/sa.key --root-ca-file pki/ca.crt
  start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
}

start_runtime() {
  mkdir cni
  cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "$PODS", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >containerd.toml <<END
version = 2
root = "$DIR/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/wardkeep-pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$(dirname "$(command -v host-local)")", conf_dir = "$DIR/cni" }
END
  start containerd --config containerd.toml
  wait_for ctr -n k8s.io images import pause.tar
}

start_node() {
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$NODE]
clusterDomain: cluster.local
resolvConf: ""
# It shares the machine, and must leave its memory and disk alone.
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
failSwapOn: false
failCgroupV1: false
END
  start kubelet --kubeconfig "$KUBECONFIG" --config kubelet.yaml --node-ip "$NODE"
  start kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr "$PODS" --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
  cat >Corefile <<END
.:53 {
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG test
    ttl 30
  }
  cache 30
}
END
  start coredns -conf Corefile
  wait_for kubectl wait --for condition=Ready node/node-1 --timeout 5s
}

if [[ $$ != 1 ]]; then
  make_pause_image
  write_entry_script
  exec unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc "$0" "$DIR"
fi
cd "$DIR"
isolate
start_control_plane
start_runtime
start_node
echo ready
wait
