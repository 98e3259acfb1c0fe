# shellcheck shell=bash
# nodes.sh DIR FOLDER CGROUP SHARED: an operator follows the README in FOLDER. Then autoscalers replace
# nodes, and a roll-out meets a full map. Nobody gives an agent a command that changes anything.
set -eu
# shellcheck disable=SC2034 # cluster.sh reads cgroup
dir=$1 folder=$2 cgroup=$3 shared=$4
# shellcheck source=test/kubernetes/testdata/cluster.sh
source "$(dirname "$0")/cluster.sh"

pins=/sys/fs/bpf
# boot N: a new node whose program has loaded its maps.
boot() {
	add_node "$1"
	for map in flows small other; do on "$1" bpftool map create $pins/$map type hash key 4 value 8 entries 4 name $map; done
}
write() { on "$1" bpftool map update pinned "$pins/$2" key "$3" 0 0 0 value "$3" 0 0 0 0 0 0 0; } # NODE MAP KEY
keys() { on "$1" bpftool -j map dump pinned "$pins/$2" | jq -r '[.[].key[0] | ltrimstr("0x0")] | sort | join(" ")'; }  # NODE MAP
metric() { curl -s "http://10.99.0.$1:7948/metrics" | grep -F "$2 "; }                               # NODE NAME
listed() { getent ahostsv4 mapgossip.mapgossip.svc.cluster.local | cut -d' ' -f1 | sort -u | xargs; }
# ready prints the nodes whose pod is ready, and pod N the name of that node's pod.
ready() { kubectl get pods -o json | jq -r '[.items[] | select(.status.containerStatuses[0].ready and (.metadata.deletionTimestamp | not)).spec.nodeName] | sort | join(" ")'; }
pod() { kubectl get pods --field-selector "spec.nodeName=node-$1" -o 'jsonpath={.items[*].metadata.name}'; }
in_sync() { for node in "${!inits[@]}"; do expect "node-$node is in sync" ' 1$' metric "$node" mapgossip_in_sync; done; }
none_dead() { for node in "${!inits[@]}"; do expect "node-$node counts no dead member" ' 0$' metric "$node" 'mapgossip_members{state="dead"}'; done; }

echo '# Install'
for node in 1 2 3; do boot $node; done
cd "$folder"
kubectl apply -f namespace.yaml
"$shared/mapgossip" keygen >"$HOME/keyring"
kubectl -n mapgossip create secret generic mapgossip-keyring --from-file="$HOME/keyring"
helm install mapgossip chart -n mapgossip --set image=registry.example/mapgossip:v0 \
	--set "config.maps[0].target=$pins/flows,config.maps[1].target=$pins/small,config.maps[2].target=$pins/other"
expect 'all pods become ready' '^node-1 node-2 node-3$' ready
expect 'the Service lists them' '^10.99.0.1 10.99.0.2 10.99.0.3$' listed
for node in 1 2 3; do write $node flows $node; done
for node in 1 2 3; do expect "the kernel map of node-$node has the elements of all" '^1 2 3$' keys $node flows; done
expect 'encrypted' 'traffic +encrypted' kubectl -n mapgossip exec daemonset/mapgossip -- /mapgossip status
in_sync

echo '# As Karpenter: taint the node, evict no pod that tolerates the taint, end the machine, delete the Node'
kubectl taint node node-3 karpenter.sh/disrupted:NoSchedule
power_off 3
expect 'node-3 is dead' ' 1$' metric 1 'mapgossip_members{state="dead"}'
expect 'and missed as long as its Node exists' ' 0$' metric 1 mapgossip_in_sync
kubectl delete node node-3
expect 'the Service drops it' '^10.99.0.1 10.99.0.2$' listed
in_sync
none_dead

echo '# Scale up'
boot 4
boot 5
expect 'the new pods become ready' '^node-1 node-2 node-4 node-5$' ready
for node in 4 5; do
	[ "$(keys $node flows)" = '1 2 3' ] || fail "node-$node is ready with the keys $(keys $node flows)"
done
in_sync

echo '# As the cluster autoscaler: taint the node, evict the pod, end the machine, and its Node is deleted'
kubectl taint node node-1 ToBeDeletedByClusterAutoscaler=0:NoSchedule
evicted=$(pod 1)
jq -n --arg name "$evicted" '{apiVersion: "policy/v1", kind: "Eviction", metadata: {$name}}' |
	kubectl create --raw "/api/v1/namespaces/mapgossip/pods/$evicted/eviction" -f - >/dev/null
expect 'the pod ends' NotFound kubectl get pod "$evicted"
expect 'the DaemonSet starts another one, which joins' '^node-1 node-2 node-4 node-5$' ready
power_off 1
kubectl delete node node-1
expect 'the Service drops it' '^10.99.0.2 10.99.0.4 10.99.0.5$' listed
expect 'three members are left' ' 3$' metric 2 'mapgossip_members{state="alive"}'
in_sync
none_dead

echo '# A roll-out while one map is full and another one is gone, on all nodes'
isolate() { for node in 2 4 5; do bridge link set dev node-$node isolated "$1"; done; }
isolate on # so that the nodes together write more than a map holds
for node in 2 4 5; do for key in 1 2 3; do write $node small $node$key; done; done
isolate off
for node in 2 4 5; do
	expect "the map is full on node-$node" 'map is full' curl -s http://10.99.0.$node:7948/healthz
	on $node rm $pins/other
done
# By default, a pod is not ready after three failed probes.
failed_probes() { kubectl get --raw "/api/v1/nodes/node-$1/proxy/metrics/probes" | grep 'probe_type="Readiness",result="failed"' | awk '{n += $2} END {print n + 0}'; }
fails_again() { echo $(($(failed_probes "$1") >= before[$1] + 4)); }
before=()
for node in 2 4 5; do before[node]=$(failed_probes $node); done
for node in 2 4 5; do expect "the probe fails four times on node-$node" '^1$' fails_again $node; done

# The watch has each change of each pod, so no moment escapes it.
kubectl get pods --watch --output-watch-events -o json >"$HOME/watch.json" &
watch=$!
expect 'the pods are watched' '^3$' grep -c '"type": *"ADDED"' "$HOME/watch.json"
cat >"$HOME/values.yaml" <<-X
	image: registry.example/mapgossip:v0
	priorityClassName: system-node-critical
	appArmorProfile: {type: Unconfined}
	podAnnotations: {team: network}
	affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}
	config: {maps: [{target: $pins/flows, fields: {"value[0:8]": count}}, {target: $pins/small}, {target: $pins/other}]}
X
helm upgrade mapgossip chart -n mapgossip -f "$HOME/values.yaml"
# available prints, for each event after the first list, how many pods were ready, and how many of them are new.
available() {
	jq -rs 'foreach .[] as {$type, object: $pod} ({};
		.[$pod.metadata.name] = if $type != "DELETED" and $pod.metadata.deletionTimestamp == null and $pod.status.containerStatuses[0].ready then $pod.spec.priority else null end;
		[.[] | values] | "\(length) \(map(select(. > 0)) | length)")' "$HOME/watch.json" | tail -n +3
}
expect 'all pods are replaced, or two are down' '^(3 3|[01] .)$' available
kill $watch
least=$(available | sort -n | head -n 1)
[ "${least% *}" = 2 ] || fail "the roll-out left ${least% *} of 3 pods ready"
echo "ok ${SECONDS}s one at a time"
for node in 2 4 5; do expect "the map is still full on node-$node" 'map is full' curl -s http://10.99.0.$node:7948/healthz; done
expect 'a pod can keep what counters need' '^tally_' on 2 ls $pins/mapgossip
boot 6
expect 'a new node becomes ready beside full maps' '^node-2 node-4 node-5 node-6$' ready
expect 'and its map is full, too' 'map is full' curl -s http://10.99.0.6:7948/healthz

echo '# Uninstall'
helm uninstall mapgossip -n mapgossip
expect 'the pods end' '^No resources' kubectl get pods
