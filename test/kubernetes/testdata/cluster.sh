# shellcheck shell=bash
# A Kubernetes for a script that sets dir, cgroup and shared: the control plane and the cluster's DNS at
# 10.99.0.254, and functions that add and remove nodes. Node N has the address 10.99.0.N, and its pods
# 10.98.N.0/24. All of it runs in namespaces that end with the script.
: "${dir:?}" "${cgroup:?}" "${shared:?}"

run() { "$@" &>"$dir/$1.log" & }

# expect NAME PATTERN COMMAND...: waits until the command prints something like that, or ends the
# script. The limit is for a fault.
expect() {
	local name=$1 pattern=$2 out end=$((SECONDS + 600))
	shift 2
	until out=$("$@" 2>&1) || true; grep -Eq -e "$pattern" <<<"$out"; do
		((SECONDS < end)) || fail "$name: want $pattern, have: $out"
		sleep 1
	done
	echo "ok ${SECONDS}s $name"
}

# fail REASON: ends the script, with what the cluster has to say.
fail() {
	echo "FAILED $1"
	kubectl get nodes,pods -A -o wide || true
	for node in "${!inits[@]}"; do
		on "$node" "$shared/mapgossip" status || true
		on "$node" sh -c 'tail -n 20 /var/log/pods/*/*/*.log' || true
	done
	exit 1
}

inits=() # the first process of each node

# on N COMMAND...: runs the command on node N.
on() { nsenter --target "${inits[$1]}" --mount --net --pid "${@:2}"; }

# enter_cgroups NAME: moves this process into new cgroups, which the Go test removes.
enter_cgroups() {
	local controllers path parent file
	if [ -e /sys/fs/cgroup/cgroup.procs ]; then # version 2: only the root has both processes and controllers to pass on
		mkdir "/sys/fs/cgroup/$cgroup-$1"
		echo 0 >"/sys/fs/cgroup/$cgroup-$1/cgroup.procs"
		return
	fi
	while IFS=: read -r _ controllers path; do # version 1: below the present ones, whose limits go on applying
		controllers=${controllers#name=}
		parent=/sys/fs/cgroup/${controllers:-unified}$path
		[ -d "$parent" ] || continue
		mkdir "$parent/$cgroup-$1"
		for file in cpuset.cpus cpuset.mems; do
			if [ -e "$parent/$file" ]; then cat "$parent/$file" >"$parent/$cgroup-$1/$file"; fi
		done
		echo 0 >"$parent/$cgroup-$1/cgroup.procs"
	done <<<"$(</proc/self/cgroup)"
}

# add_node N: boots a new machine.
add_node() {
	(
		enter_cgroups "node-$1"
		exec unshare --mount --net --pid --uts --ipc --cgroup --fork --mount-proc bash "$testdata/node.sh" "$dir" "$shared" "$1"
	) &>"$dir/node-$1.log" &
	local starter=$! net
	# The starter also has short-lived children, whose namespace can be gone.
	until inits[$1]=$(pgrep --parent $starter --exact bash) && net=$(readlink "/proc/${inits[$1]}/ns/net") && [ "$net" != "$(readlink /proc/self/ns/net)" ]; do
		kill -0 $starter || fail "node-$1 does not boot"
		sleep 0.1
	done
	ip link add "node-$1" up master switch type veth peer name eth0 netns "${inits[$1]}"
	ip route replace "10.98.$1.0/24" via "10.99.0.$1"
	expect "node-$1 is ready" ' Ready ' kubectl get node "node-$1"
}

# power_off N: the machine vanishes. No process gets a signal, and no packet tells of it.
power_off() {
	ip link delete "node-$1"
	kill -KILL "${inits[$1]}"
	unset "inits[$1]"
}

testdata=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
ip link set lo up
ip link add switch address 02:00:00:00:00:fe up type bridge
ip address add 10.99.0.254/24 dev switch
echo 1 >/proc/sys/net/ipv4/ip_forward # This namespace routes between the pods of the nodes.
mkdir "$dir/control"
mount -t tmpfs tmpfs "$dir/control"
cd "$dir/control" || exit
echo 'nameserver 10.99.0.254' >resolv.conf
mount --bind resolv.conf /etc/resolv.conf

openssl genrsa -out key 2048 2>/dev/null
openssl rsa -in key -pubout -out key.pub 2>/dev/null
echo 'secret,admin,admin,"system:masters"' >tokens.csv
export KUBECONFIG=$PWD/kubeconfig HOME=$PWD
cat >"$KUBECONFIG" <<-X
	apiVersion: v1
	kind: Config
	clusters: [{name: c, cluster: {server: "https://10.99.0.254:6443", insecure-skip-tls-verify: true}}]
	users: [{name: u, user: {token: secret}}]
	contexts: [{name: x, context: {cluster: c, user: u, namespace: mapgossip}}]
	current-context: x
X
run etcd --data-dir etcd --unsafe-no-fsync
run kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir . --bind-address 10.99.0.254 --advertise-address 10.99.0.254 \
	--service-cluster-ip-range 10.100.0.0/24 --service-account-issuer https://kubernetes.default.svc --service-account-signing-key-file key \
	--service-account-key-file key.pub --token-auth-file tokens.csv --authorization-mode Node,RBAC --kubelet-preferred-address-types InternalIP --allow-privileged \
	--feature-gates PodTopologyLabelsAdmission=true
expect 'the API server answers' '^ok$' kubectl get --raw /readyz
run kube-controller-manager --kubeconfig "$KUBECONFIG" --service-account-private-key-file key --leader-elect=false --secure-port 0 --flex-volume-plugin-dir "$PWD/volume-plugins"
run kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
cat >Corefile <<-X
	.:53 {
		bind 10.99.0.254
		kubernetes cluster.local {
			kubeconfig $KUBECONFIG x
			ttl 30
		}
		cache 30
	}
X
run coredns -conf Corefile
