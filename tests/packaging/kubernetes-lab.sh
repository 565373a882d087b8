#!/usr/bin/env bash
# Runs a command beside a real Kubernetes of one machine, which has the image `stegcluster`.
#
#   tests/packaging/kubernetes-lab.sh BINARY COMMAND...
#
# It needs root and cgroup v1. The PATH must have kube-apiserver, kube-scheduler,
# kube-controller-manager, kubelet and kubectl; `packaging/scripts/setup.sh kubernetes` installs the
# rest.
#
# The lab has its own network, mounts, processes and cgroups, and cannot write the machine's
# sysctls. It has no kube-proxy, so only headless services work. dnsmasq stands in for CoreDNS.
set -eu
hierarchies="cpu cpuacct cpuset memory devices freezer blkio pids systemd unified"
broken() { echo "SETUP FAILED: $*"; exit 2; }

if [ -z "${LAB:-}" ]; then
  [ -d /sys/fs/cgroup/memory ] && [ "$(id -u)" = 0 ] || broken "needs root and cgroup v1"
  for tool in kube-apiserver kube-scheduler kube-controller-manager kubelet kubectl; do
    command -v $tool >/dev/null || broken "$tool is not on the PATH; CONTRIBUTING.md says how to get it"
  done
  STEGCLUSTER=$(realpath "$1")
  shift
  LAB=$(mktemp -d)
  export LAB STEGCLUSTER
  groups=()
  for name in $hierarchies; do
    key=${name/systemd/name=systemd}
    parent=/sys/fs/cgroup/$name$(grep "^[0-9]*:${key/unified/}:" /proc/self/cgroup | cut -d: -f3)
    mkdir "$parent/kube-lab.$$"
    groups+=("$parent/kube-lab.$$")
    [ $name != cpuset ] || for f in cpus mems; do cat "$parent/cpuset.$f" >"$parent/kube-lab.$$/cpuset.$f"; done
    [ $name != cpu ] || echo "${LAB_CPU_SHARES:-1024}" >"$parent/kube-lab.$$/cpu.shares"
  done
  trap 'sleep 1; find "${groups[@]}" -depth -type d -delete; rm -rf "$LAB"' EXIT
  (
    for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc bash "$0" "$@"
  )
  exit
fi

# Show only our own cgroups, and let the kubelet see the sysctls that it wants without setting them.
[ $$ = 1 ] || broken "LAB is set outside of the lab"
umount -R /sys/fs/cgroup
mount -t tmpfs none /sys/fs/cgroup
for name in $hierarchies; do
  mkdir /sys/fs/cgroup/$name
  case $name in
    unified) mount -t cgroup2 none /sys/fs/cgroup/$name ;;
    systemd) mount -t cgroup -o none,name=systemd none /sys/fs/cgroup/$name ;;
    *) mount -t cgroup -o $name none /sys/fs/cgroup/$name ;;
  esac
done
for dir in /proc/sys/vm /proc/sys/kernel /proc/sys/fs; do mount -o bind,ro $dir $dir; done
for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$(mktemp -p "$LAB") && echo ${pair#*=} >"$file" && mount --bind "$file" /proc/sys/${pair%=*}
done
for dir in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 none $dir; done
hostname lab
ip link set lo up; ip link add cni0 up type bridge; ip addr add 10.88.0.1/24 dev cni0; ip route add default dev cni0
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
start_dir=$PWD; cd "$LAB"; chmod 755 .; export HOME=$LAB KUBECONFIG=$LAB/kubeconfig
await() { for _ in $(seq 240); do "$@" >/dev/null 2>&1 && return; sleep 1; done; tail -n 5 ./*.log; broken "$*"; }

# Takes a name and a JSON configuration, and imports the directory of that name as an image.
image() {
  tar --numeric-owner -C $1 -cf layer.tar .
  jq -n --argjson config "$2" --arg layer "sha256:$(sha256sum <layer.tar | cut -c 1-64)" \
    '{architecture: "amd64", os: "linux", config: $config, rootfs: {type: "layers", diff_ids: [$layer]}}' >image.json
  jq -n --arg tag $1:latest '[{Config: "image.json", RepoTags: [$tag], Layers: ["layer.tar"]}]' >manifest.json
  tar -c manifest.json image.json layer.tar | ctr -n k8s.io images import - >/dev/null
}

mkdir cni pause stegcluster stegcluster/{data,tmp}
cat >cni/lab.conflist <<END
{"cniVersion": "0.4.0", "name": "lab", "plugins": [{"type": "bridge", "bridge": "cni0",
  "ipam": {"type": "host-local", "subnet": "10.88.0.0/24", "gateway": "10.88.0.1"}}]}
END
cat >containerd.toml <<END
version = 2
root = "$LAB/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:latest"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$LAB/cni"}
END
containerd --config containerd.toml >containerd.log 2>&1 &
etcd --data-dir /var/lib/etcd >etcd.log 2>&1 &
openssl genrsa -out accounts.key 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --token-auth-file tokens.csv \
  --advertise-address 10.88.0.1 --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer lab \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
  --kubelet-preferred-address-types InternalIP --enable-priority-and-fairness=false \
  --disable-admission-plugins ServiceAccount >apiserver.log 2>&1 &
jq -n --arg token "$token" '{apiVersion: "v1", kind: "Config", "current-context": "lab",
  clusters: [{name: "lab", cluster: {server: "https://127.0.0.1:6443", "insecure-skip-tls-verify": true}}],
  users: [{name: "lab", user: {token: $token}}], contexts: [{name: "lab", context: {cluster: "lab", user: "lab"}}]}' >kubeconfig

await ctr version
cp "$(command -v busybox)" pause; image pause '{"Entrypoint": ["/busybox", "sleep", "100000"]}'
# The same content as packaging/docker/Dockerfile gives.
cp "$STEGCLUSTER" stegcluster/stegcluster; chown 65532:65532 stegcluster/{data,tmp}
# A development build also needs its libraries.
for library in $(ldd "$STEGCLUSTER" 2>/dev/null | grep -o '/[^ ]*'); do install -D "$library" "stegcluster$library"; done
image stegcluster '{"Entrypoint": ["/stegcluster"], "User": "65532:65532", "WorkingDir": "/data"}'

await curl -ksf --noproxy '*' -H "Authorization: Bearer $token" https://127.0.0.1:6443/readyz
kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
  --controllers statefulset,endpoint,persistentvolume-binder,pvc-protection,pv-protection,disruption,nodelifecycle >controller.log 2>&1 &
kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0 >scheduler.log 2>&1 &
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
protectKernelDefaults: true
oomScoreAdj: $(cat /proc/self/oom_score_adj)
failSwapOn: false
hairpinMode: none
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 0%}
volumePluginDir: $LAB/plugins
resolvConf: ""
clusterDNS: [10.88.0.1]
clusterDomain: cluster.local
END
kubelet --config kubelet.yaml --kubeconfig kubeconfig --node-ip 10.88.0.1 >kubelet.log 2>&1 &

# A pod gets its DNS name when it appears among the addresses of a service, as with CoreDNS.
touch hosts
dnsmasq -k -C /dev/null -u root --no-resolv --no-hosts --local=/#/ --addn-hosts="$LAB/hosts" >dns.log 2>&1 &
dns=$!
printf 'nameserver 10.88.0.1\nsearch default.svc.cluster.local\n' >resolv.conf
mount --bind resolv.conf /etc/resolv.conf
kubectl get endpoints -w -o json --field-selector metadata.name=stegcluster | jq --unbuffered -r \
  '[.subsets[]?.addresses[]? | "\(.ip) \(.hostname).stegcluster.default.svc.cluster.local"] | join(";")' \
  | while read -r line; do tr ';' '\n' <<<"$line" >hosts; kill -HUP $dns; done &
await kubectl wait --for condition=Ready node/lab --timeout 20s

for n in 0 1 2; do
  mkdir volume$n
  kubectl create -f - >/dev/null <<END
{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "volume$n"}, "spec": {
  "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "$LAB/volume$n"},
  "claimRef": {"namespace": "default", "name": "data-stegcluster-$n"},
  "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}}}}
END
done
cd "$start_dir"
"$@"
