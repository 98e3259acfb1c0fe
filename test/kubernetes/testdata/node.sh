# shellcheck shell=bash
# node.sh DIR SHARED N: one node, with containerd and a kubelet. cluster.sh starts it in namespaces
# of its own. It is their first process, so the node vanishes with it, as a machine that loses power.
set -eu
dir=$1 shared=$2 name=node-$3 address=10.99.0.$3
hostname "$name"

# What a node writes to is its own: directories, the BPF file system, and the cgroups below the one
# that it started in.
for at in /var/lib /var/log /run; do mount -t tmpfs tmpfs $at; done
mount -t bpf bpf /sys/fs/bpf
cgroups=$(grep -E '^\S+ /sys/fs/cgroup' /proc/mounts)
umount -R /sys/fs/cgroup
while read -r source at type options _; do
	mkdir -p "$at"
	mount -t "$type" -o "$options" "$source" "$at"
done <<<"$cgroups"
if [ -e /sys/fs/cgroup/cgroup.procs ]; then # version 2: a cgroup has processes or controllers for its children
	mkdir /sys/fs/cgroup/init
	echo 0 >/sys/fs/cgroup/init/cgroup.procs
fi
# A kubelet insists on these settings of the kernel. It gets files that say so.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
	file=/run/$(basename "${setting%=*}")
	echo "${setting#*=}" >"$file"
	mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

ip link set lo up
until ip link set eth0 up 2>/dev/null; do sleep 0.1; done # cluster.sh plugs it in
ip address add "$address/24" dev eth0
ip route add default via 10.99.0.254

cd /run
mkdir cni
jq -n --arg pods "10.98.$3.0/24" '{cniVersion: "0.4.0", name: "pods", type: "bridge", isDefaultGateway: true, ipam: {type: "host-local", subnet: $pods}}' >cni/pods.conf
cat >containerd.toml <<-X
	version = 2
	disabled_plugins = ["io.containerd.internal.v1.opt"]
	[plugins."io.containerd.grpc.v1.cri"]
	sandbox_image = "busybox:1.37"
	disable_apparmor = true
	restrict_oom_score_adj = true
	cni = {conf_dir = "/run/cni", bin_dir = "/usr/lib/cni"}
X
containerd -c containerd.toml &>"$dir/$name-containerd.log" &
for image in "$shared"/*.tar; do ctr --connect-timeout 10m -n k8s.io images import "$image"; done
cat >kubelet.yaml <<-X
	apiVersion: kubelet.config.k8s.io/v1beta1
	kind: KubeletConfiguration
	authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
	authorization: {mode: AlwaysAllow}
	cgroupDriver: cgroupfs
	clusterDNS: [10.99.0.254]
	clusterDomain: cluster.local
	containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
	evictionHard: {memory.available: 1Mi}
	failCgroupV1: false
	failSwapOn: false
	makeIPTablesUtilChains: false
	protectKernelDefaults: true
	resolvConf: ""
	volumePluginDir: /run/volume-plugins
X
kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "$address" --hostname-override "$name" --node-labels "topology.kubernetes.io/zone=zone-$(($3 % 2))" &
wait
