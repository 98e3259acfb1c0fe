#!/usr/bin/env bash
# run.sh MAPGOSSIP QUOTA agent|embedded runs the example on three hosts, in namespaces of this machine, and
# checks each step in the kernel maps of all hosts. 'make example-quota' runs it both ways.
#
#            ┌── lb-1 ──┐
#   client ──┼── lb-2 ──┼── switch      Each host serves 203.0.113.1 on its interface "front".
#            └── lb-3 ──┘
#
# shellcheck source=examples/cluster/hosts.sh
. "$(dirname "$0")/../cluster/hosts.sh"
install "$2" /run/bin/quota
cp "$(dirname "$0")/mapgossip.yaml" /run
mode=$3 hosts=(lb-1 lb-2 lb-3) client=203.0.113.7 pins=/sys/fs/bpf/quota

# start HOST [FLAGS] starts the loader.
start() {
	local line="quota -device front -wait 5m${2:+ $2}"
	[ "$mode" = agent ] || line+=" -embed /run/mapgossip.yaml"
	echo "$1# $line"
	rm -f "/run/$1-quota.log"
	on "$1" "$line >/run/$1-quota.log 2>&1 & echo \$! >/run/$1.pid"
}

# attached HOST returns when the loader has attached its program.
attached() { await grep 'attached to front' "/run/$1-quota.log"; }

# stop HOST ends the loader. Beside an agent, the loader has ended by itself.
stop() {
	local pid
	pid=$(<"/run/$1.pid")
	[ "$mode" = agent ] || kill "$pid"
	await test ! -e "/proc/$pid/exe"
}

# send HOST PACKETS sends so many packets from the client.
send() {
	echo "client: $2 packets to $1"
	ip route replace 203.0.113.1 dev "to-$1" src $client
	for _ in $(seq "$2"); do echo >/dev/udp/203.0.113.1/9; done
}

# has HOST MAP JSON tests whether the only value of a kernel map is this one.
has() { on "$1" "bpftool -j map dump pinned $pins/$2 | jq -e '[.[].formatted.value] == [$3]'"; }

# expect MAP JSON waits until each host has the value, and checks that it is still there once all
# hosts are in sync.
expect() {
	local host pid waits=()
	for host in "${hosts[@]}"; do await has "$host" "$@"; done
	for host in "${hosts[@]}"; do
		on "$host" "mapgossip status --members 3 --wait 5m" >"/run/$host-status.log" &
		waits+=($!)
	done
	for pid in "${waits[@]}"; do wait "$pid"; done
	for host in "${hosts[@]}"; do has "$host" "$@" >/dev/null; done
	echo "all hosts: $1 has $2"
}

program_of() { on "$1" "ip -j link show front | jq -e '.[0].xdp.prog.id'"; }

ip link set lo up
ip address add $client/32 dev lo
for host in "${hosts[@]}"; do
	add_host "${host#lb-}"
	ip link add "to-$host" up type veth peer name front netns "${host_pid[$host]}"
	on "$host" "ip address add 203.0.113.1/24 dev front; ip link set front up"
done

if [ "$mode" = agent ]; then
	echo "# Three hosts run the program, each beside an agent."
	for host in "${hosts[@]}"; do
		echo "$host# mapgossip agent --config /run/mapgossip.yaml &"
		on "$host" "mapgossip agent --config /run/mapgossip.yaml >/run/$host-agent.log 2>&1 &"
	done
else
	echo "# Three hosts run the program, whose loader embeds mapgossip."
fi
start lb-1 "-quota 100"
start lb-2
start lb-3
for host in "${hosts[@]}"; do attached "$host"; done
expect settings '{"quota": 100}'

echo "# The hosts add up the packets of a client."
for host in "${hosts[@]}"; do send "$host" 20; done
expect clients '{"packets": 60, "dropped": 0}'

echo "# A rule from one host lowers the client's quota, and another host drops the excess."
echo "lb-1# mapgossip put rules $client quota=65"
on lb-1 "mapgossip put rules $client quota=65" >/dev/null
expect rules '{"quota": 65}'
send lb-3 10
expect clients '{"packets": 70, "dropped": 5}'

echo "# An upgrade replaces each program. The old program counts until then."
for host in "${hosts[@]}"; do
	old=$(program_of "$host")
	stop "$host"
	send "$host" 10
	start "$host"
	attached "$host"
	test "$(program_of "$host")" != "$old"
done
expect clients '{"packets": 100, "dropped": 35}'

echo "# One host loses its maps, and starts with a new setting. It gets the rest from the cluster."
stop lb-3
on lb-3 "rm $pins/{settings,rules,clients}"
start lb-3 "-quota 500"
attached lb-3
send lb-3 10
expect settings '{"quota": 500}'
expect rules '{"quota": 65}'
expect clients '{"packets": 110, "dropped": 45}'
