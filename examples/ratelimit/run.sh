#!/usr/bin/env bash
# One client floods three hosts. Each runs ratelimit.bpf.c, which allows a client 1000
# packets a second on all hosts together. Everything runs on this machine, in network
# namespaces.
#
#            ┌── a ──┐
#   client ──┼── b ──┼── lan         sudo ./run.sh [path of mapgossip]
#            └── c ──┘
#
# Needs root, ip, nsenter, bpftool, clang, libbpf's headers and a bpffs at /sys/fs/bpf.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
mapgossip=${1:-$here/../../bin/mapgossip}
clang=$("$here/../../test/tools/install.sh" --clang)
work=$(mktemp -d)
bpf=/sys/fs/bpf/ratelimit-example-$$
limit=1000
hosts=(a b c)

say() { printf '\n%s\n' "$*"; }
in_net() { local name=$1; shift; nsenter --net="/run/netns/$name.$$" -- "$@"; }

finish() {
	for name in client lan "${hosts[@]}"; do
		ip netns pids "$name.$$" 2>/dev/null | xargs -r kill -9 2>/dev/null || true
		ip netns delete "$name.$$" 2>/dev/null || true
	done
	rm -rf "$bpf" "$work"
}
trap finish EXIT

# link A DEVICE ADDRESS B DEVICE: a cable between two namespaces.
link() {
	ip link add "$2" netns "$1.$$" type veth peer name "$5" netns "$4.$$"
	in_net "$1" ip address add "$3" dev "$2"
	in_net "$1" ip link set "$2" up
	in_net "$4" ip link set "$5" up
}

# flood ADDRESS RATE: sends so many packets a second, or what this machine can.
flood() {
	local end
	exec 3>"/dev/udp/$1/9" 4<> <(:)
	while :; do
		for ((end = $2 / 100; end > 0; end--)); do printf x >&3; done
		read -r -t 0.01 -u 4 || true
	done
}

# allowed HOST: how many packets of the client it has let through.
allowed() {
	bpftool -j map lookup pinned "$bpf/$1/maps/clients" key hex 0a 62 09 09 2>/dev/null |
		sed -n 's/.*"allowed": *\([0-9]*\).*/\1/p'
}

# measure SECONDS: prints what each host lets through in each second.
measure() {
	local before=(0 0 0) now rate sum i began time last all=0 start
	for i in 0 1 2; do before[i]=$(allowed "${hosts[i]}"); done
	start=$(date +%s%N) last=$start
	for ((began = 0; began < $1; began++)); do
		sleep 1
		time=$(date +%s%N) sum=0
		printf '  '
		for i in 0 1 2; do
			now=$(allowed "${hosts[i]}")
			rate=$(((now - before[i]) * 1000000000 / (time - last)))
			all=$((all + now - before[i])) sum=$((sum + rate)) before[i]=$now
			printf '%s %4d  ' "${hosts[i]}" "$rate"
		done
		printf 'all %5d ' "$sum"
		for ((i = 0; i < sum; i += 50)); do printf '#'; done
		printf '\n'
		last=$time
	done
	echo "  $((all * 1000000000 / (last - start))) packets a second on average"
}

say "three hosts, each with its own map of clients"
"$clang" -O2 -g -target bpf -DLIMIT=${limit}ULL "-I/usr/include/$(uname -m)-linux-gnu" -c "$here/ratelimit.bpf.c" -o "$work/ratelimit.o"
for name in client lan "${hosts[@]}"; do
	ip netns add "$name.$$"
	in_net "$name" ip link set lo up
done
in_net client ip address add 10.98.9.9/32 dev lo
in_net lan ip link add bridge type bridge
in_net lan ip link set bridge up
for i in 0 1 2; do
	name=${hosts[i]}
	link "$name" front "10.98.1$i.1/24" client "to-$name"
	in_net client ip route add "10.98.1$i.1" dev "to-$name" src 10.98.9.9
	mac=$(in_net "$name" ip -o link show dev front | sed 's/.*ether \([^ ]*\).*/\1/')
	in_net client ip neighbour add "10.98.1$i.1" dev "to-$name" lladdr "$mac" # without a way back, no answer to ARP
	link "$name" back "10.98.0.1$i/24" lan "to-$name"
	in_net lan ip link set "to-$name" master bridge
	mkdir -p "$bpf/$name"
	bpftool prog loadall "$work/ratelimit.o" "$bpf/$name/programs" pinmaps "$bpf/$name/maps"
	in_net "$name" ip link set front xdpgeneric pinned "$bpf/$name/programs/ratelimit"
	echo "  $name     $bpf/$name/maps/clients"
done

say "the client floods all of them; there is no agent yet, so each host allows $limit packets a second"
rates=(3000 2000 1000)
for i in 0 1 2; do
	(in_net client bash -c "$(declare -f flood); flood 10.98.1$i.1 ${rates[i]}" 2>/dev/null) &
	disown
done
sleep 2
measure 5

say "a mapgossip agent on each"
"$mapgossip" keygen >"$work/keyring"
for i in 0 1 2; do
	name=${hosts[i]}
	cat >"$work/$name.yaml" <<-END
		node: $name
		bind: 10.98.0.1$i
		join: [10.98.0.10]
		keyring: $work/keyring
		state-dir: $work/$name.state
		http: unix:$work/$name.sock
		maps:
		  - name: clients
		    target: $bpf/$name/maps/clients
		    refresh: 20s
		    expire: 2m
		    fields:
		      value.offered: count
		      value[16:96]: local
	END
	(in_net "$name" "$mapgossip" agent --config "$work/$name.yaml" 2>"$work/$name.log") &
	disown
done
"$mapgossip" status --http "unix:$work/a.sock" --wait 60s >/dev/null 2>&1 || true
sleep 15
measure 20

say "the network between the hosts fails: each allows what it allows alone"
for name in "${hosts[@]}"; do in_net lan ip link set "to-$name" down; done
sleep 20
measure 5

say "it is back"
for name in "${hosts[@]}"; do in_net lan ip link set "to-$name" up; done
sleep 40
measure 10
