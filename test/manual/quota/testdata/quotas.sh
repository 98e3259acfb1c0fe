#!/usr/bin/env bash
# quotas.sh MAPGOSSIP QUOTA CONFIG RESET follows docs/quotas.md on two hosts. It runs in the repository's root.
. examples/cluster/hosts.sh
install "$2" /run/bin/quota
hosts=(lb-1 lb-2)
printf '%s  - target: /sys/fs/bpf/quota/*\njoin: [192.0.2.1]\n' "$3" >/run/mapgossip.yaml

# have JSON tests the values of all clients on each host.
have() {
	local host
	for host in "${hosts[@]}"; do
		on "$host" "bpftool -j map dump pinned /sys/fs/bpf/quota/clients | jq -e '[.[].formatted.value.packets] == $1'" || return
	done
}

ip link set lo up
for client in 203.0.113.{7,8}; do ip address add "$client/32" dev lo; done
for host in "${hosts[@]}"; do
	add_host "${host#lb-}"
	ip link add "to-$host" up type veth peer name front netns "${host_pid[$host]}"
	on "$host" "ip address add 203.0.113.1/24 dev front; ip link set front up
		mapgossip agent --config /run/mapgossip.yaml >/run/$host.log 2>&1 &
		quota -device front -wait 5m"
	for client in 203.0.113.{7,8}; do
		ip route replace 203.0.113.1 dev "to-$host" src "$client"
		for _ in {1..20}; do echo >/dev/udp/203.0.113.1/9; done
	done
done
await have '[40, 40]'

on lb-2 "$4"
await have '[10]'
