#!/usr/bin/env bash
# Runs a Kubernetes cluster with one node on a host of host.sh. Its components are plain processes.
set -euo pipefail
shopt -s inherit_errexit

usage() {
  cat <<EOF
Usage, as root: $0 COMMAND

  start DIR [SECONDS]   Start Kubernetes on the plain host in DIR. Its DNS caches answers for SECONDS, by default 30.
  load DIR FILE         Load an image that "host.sh save-image" has saved

Afterwards, "host.sh exec DIR" runs kubectl and helm, and "host.sh stop DIR" removes everything. The logs are in
DIR/shared/logs. The programs come from conda-forge, as .ci/release installs them, or from PATH.
EOF
}

host_script=$(dirname "$(realpath "$0")")/host.sh
address=192.0.2.2
pod_network=10.244.0.0/16
service_network=10.96.0.0/16
pki=/etc/kubernetes/pki
kubeconfig=/root/.kube/config
# A released volume is not used again, so this limits the claims in the life of a cluster.
volume_count=24

start() {
  local dir=$1 cache=${XDG_CACHE_HOME:-$HOME/.cache}/mqcontainer program path
  mkdir "$dir"/shared/{bin,logs}
  for program in etcd coredns helm kubeadm kubectl kubelet kube-{apiserver,controller-manager,scheduler,proxy}; do
    if ! path=$(PATH=$(printf '%s:' "$cache"/{kubelet,etcd,coredns,helm}/bin)$PATH command -v "$program"); then
      echo "$0: $program is not installed" >&2
      exit 1
    fi
    # The host sees the cache, but not the rest of this machine.
    if [[ $path = "$cache"/* ]]; then ln -s "$path" "$dir/shared/bin"; else cp "$path" "$dir/shared/bin"; fi
  done
  "$host_script" exec "$dir" /repo/tests/interop/deploy/kubernetes.sh boot "${2:-30}"
}

load() {
  "$host_script" exec "$1" ctr --namespace k8s.io images import - <"$2"
}

# The remaining functions run on the host.

# Starts a command in the background, with the log $1.
daemon() {
  local log=/shared/logs/$1.log
  shift
  # shellcheck disable=SC2016,SC2094 # The inner shell expands its arguments, and does not read the log.
  setsid --fork sh -c '"$@"; echo "$0" >>/run/logs-of-exited-daemons' "$log" "$@" </dev/null &>"$log"
}

# Repeats a command until it succeeds. The time limit only detects a hang.
await() {
  local deadline=$((SECONDS + 600))
  until "$@" &>/dev/null; do
    if [ -e /run/logs-of-exited-daemons ] || ((SECONDS > deadline)); then
      echo "$0: Kubernetes did not start; the last check was: $*" >&2
      xargs tail --verbose </run/logs-of-exited-daemons >&2
      exit 1
    fi
    sleep 1
  done
}

start_control_plane() {
  cat >/run/kubeadm.yaml <<EOF
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output short)
encryptionAlgorithm: ECDSA-P256
networking: {serviceSubnet: $service_network}
EOF
  kubeadm init phase certs all --config /run/kubeadm.yaml
  kubeadm init phase kubeconfig super-admin --config /run/kubeadm.yaml
  install -D -m 600 /etc/kubernetes/super-admin.conf "$kubeconfig"
  daemon etcd etcd --data-dir /run/etcd
  daemon kube-apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 \
    --service-cluster-ip-range "$service_network" --client-ca-file $pki/ca.crt \
    --tls-cert-file $pki/apiserver.crt --tls-private-key-file $pki/apiserver.key \
    --kubelet-client-certificate $pki/apiserver-kubelet-client.crt --kubelet-client-key $pki/apiserver-kubelet-client.key \
    --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file $pki/sa.pub --service-account-signing-key-file $pki/sa.key
  await kubectl get --raw /readyz
  # On an overloaded machine, a component would lose its lease and exit, and the node would count as lost.
  local options=(--kubeconfig "$kubeconfig" --leader-elect=false --secure-port 0)
  daemon kube-scheduler kube-scheduler "${options[@]}"
  daemon kube-controller-manager kube-controller-manager "${options[@]}" --node-monitor-grace-period 1h \
    --root-ca-file $pki/ca.crt --service-account-private-key-file $pki/sa.key
}

start_containerd() {
  mkdir -p /etc/cni/net.d
  cat >/etc/cni/net.d/pods.conflist <<EOF
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "$pod_network", "routes": [{"dst": "0.0.0.0/0"}]}}
]}
EOF
  cat >/etc/containerd/config.toml <<EOF
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:latest"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
EOF
  daemon containerd containerd
  await ctr version
}

# Creates the image whose process holds the namespaces of a pod.
load_pause_image() (
  cd "$(mktemp -d)"
  { echo /usr/bin/sleep && ldd /usr/bin/sleep | grep -o '/[^ ]*'; } | cut -c 2- | tar -chf layer.tar -C / -T -
  cat >config.json <<EOF
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "config": {"Entrypoint": ["/usr/bin/sleep", "infinity"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}}
EOF
  echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:latest"], "Layers": ["layer.tar"]}]' >manifest.json
  tar -c manifest.json config.json layer.tar | ctr --namespace k8s.io images import -
)

start_node() {
  local setting file
  cat >/run/kubelet.yaml <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $pki/ca.crt}}
clusterDNS: [$address]
clusterDomain: cluster.local
# Updates a mounted Secret sooner than the default of a minute.
syncFrequency: 10s
# The rest leaves the kernel's settings, the memory and the disk to the machine.
protectKernelDefaults: true
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
localStorageCapacityIsolation: false
evictionHard: {memory.available: "0%"}
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
EOF
  # The kubelet insists on these kernel settings. It reads them from plain files, so the machine keeps its own.
  for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
    kernel/keys/root_max{keys=1000000,bytes=25000000}; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount -o bind,ro "$file" "/proc/sys/${setting%=*}"
  done
  # The kubelet opens the kernel's log, which the host does not have.
  ln -s null /dev/kmsg
  # The kubelet requires the memory controller. It gets a read-only view, because that cgroup is the machine's.
  daemon kubelet unshare --mount --propagation unchanged sh -ec "
    mount --make-private /sys/fs/cgroup
    mount --mkdir -t cgroup -o memory cgroup /sys/fs/cgroup/memory
    mount -o remount,bind,ro /sys/fs/cgroup/memory
    exec kubelet --config /run/kubelet.yaml --kubeconfig $kubeconfig"
  await kubectl wait --for condition=Ready node/host
  daemon kube-proxy kube-proxy --kubeconfig "$kubeconfig" --cluster-cidr "$pod_network" --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
}

# Starts CoreDNS with a cache time of $1 seconds. kubeadm configures 30.
start_dns() {
  cat >/run/Corefile <<EOF
. {
  bind $address
  errors
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $kubeconfig $(kubectl config current-context)
    ttl $1
  }
  cache $1
}
EOF
  daemon coredns coredns -conf /run/Corefile
}

print_volumes() {
  local number
  cat <<EOF
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
allowVolumeExpansion: true
EOF
  for number in $(seq "$volume_count"); do
    cat <<EOF
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  storageClassName: local
  capacity: {storage: 10Ti}
  accessModes: [ReadWriteOnce]
  local: {path: /shared/volumes/$number}
  nodeAffinity: {required: {nodeSelectorTerms: [matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]]}}
EOF
  done
}

boot() {
  # This stops a call on the machine itself, whose files the next steps would overwrite.
  [ "$0" = /repo/tests/interop/deploy/kubernetes.sh ] && [ -d /sys/class/net/nowhere ] || exit 2
  # On a busy machine, the host's cgroup would otherwise give all its servers the CPU time of a single thread.
  echo $((6 * 1024)) >/sys/fs/cgroup/cpu/cpu.shares
  ln -s /shared/bin/* /usr/local/bin
  start_containerd
  load_pause_image
  start_control_plane
  start_dns "$1"
  start_node
  seq -f /shared/volumes/%g "$volume_count" | xargs mkdir -p
  print_volumes | kubectl create --validate=false --filename -
  kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
  await kubectl get serviceaccount default
  # This needs both CoreDNS and kube-proxy.
  await curl --cacert $pki/ca.crt https://kubernetes.default.svc.cluster.local
}

case "${1:-}:$#" in
  start:[23] | load:3 | boot:2) "$@" ;;
  -h:1 | --help:1) usage ;;
  *) usage >&2 && exit 2 ;;
esac
