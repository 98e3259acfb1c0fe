#!/usr/bin/env bash
# The lab of docs/failover.md: two hosts that run nat.bpf.c, in namespaces of this machine.
#
#   client ──┬── nat-1 ──┬── server
#            └── nat-2 ──┘
#
#   lab.sh up                      builds the lab, and starts traffic through nat-1
#   lab.sh on HOST [COMMAND...]    runs a command or a shell on nat-1 or nat-2
#   lab.sh check                   says whether the client's long-lived connections still work
#   lab.sh crash                   kills nat-1, and routes the traffic through nat-2
#   lab.sh down                    removes the lab
#
# Each host has its own name, network, BPF file system, /run and /var/lib. The two share an
# /etc/mapgossip that is not this machine's. LAB is the lab's directory, and PATIENCE the
# number of seconds for which up and check wait.
#
# Needs root, Linux 5.15, ip, tc, unshare, nsenter, socat, bpftool, clang and libbpf's headers.
set -euo pipefail
self=$(realpath "$0")
lab=${LAB:-/run/mapgossip-lab}
prefix=$(basename "$lab")
server=198.51.100.1
long_lived=10

in_net() { nsenter --net="/run/netns/$prefix.$1" -- "${@:2}"; }
on() { nsenter --target "$(cat "$lab/$1/pid")" --net --mount --uts --wd="$PWD" -- "${@:2}"; }
daemon() { in_net "$1" setsid --fork "${@:2}" </dev/null &>>"$lab/log"; }
kill_all() { ip netns pids "$prefix.$1" | xargs -r kill -9 2>/dev/null || true; }

await() {
	local end=$((SECONDS + ${PATIENCE:-15}))
	until "$@"; do
		((SECONDS < end)) || return 1
		sleep 0.1
	done
}

# cable HOST INTERFACE ADDRESS PEER PEER-INTERFACE PEER-ADDRESS
cable() {
	ip link add "$2" netns "$prefix.$1" type veth peer name "$5" netns "$prefix.$4"
	in_net "$1" ip address add "$3" dev "$2"
	in_net "$4" ip address add "$6" dev "$5"
	in_net "$1" ip link set "$2" up
	in_net "$4" ip link set "$5" up
}

# route_through 1|2
route_through() {
	in_net client ip route replace default via "10.1.$1.1" src 10.0.0.1
	in_net server ip route replace default via "10.2.$1.1"
}

# boot HOST runs in the host's new namespaces: it mounts the file systems and loads the NAT.
boot() {
	local dir=$lab/$1 port
	echo "$1" >/proc/sys/kernel/hostname
	mount -t tmpfs tmpfs "$dir/etc"
	mkdir -p "$dir/etc/upper/mapgossip" "$dir/etc/work"
	mount -t overlay overlay -o "lowerdir=/etc,upperdir=$dir/etc/upper,workdir=$dir/etc/work" /etc
	mount --bind "$lab/config" /etc/mapgossip
	mount -t tmpfs tmpfs /var/lib
	mount -t bpf bpf /sys/fs/bpf

	bpftool prog loadall "$lab/nat.o" /sys/fs/bpf/programs pinmaps /sys/fs/bpf/nat
	for ((port = 20000; port < 24000; port++)); do
		echo "map push pinned /sys/fs/bpf/nat/free_ports value $((port >> 8)) $((port & 255))"
	done | bpftool batch file -
	tc qdisc add dev outside clsact
	tc filter add dev outside egress bpf direct-action object-pinned /sys/fs/bpf/programs/to_outside
	tc filter add dev outside ingress bpf direct-action object-pinned /sys/fs/bpf/programs/from_outside

	exec 3>"$dir/pid" # the next mount can hide the file
	mount -t tmpfs tmpfs /run
	echo $$ >&3
	exec sleep infinity
}

# talk runs on the client. It adds a line to the file rounds whenever all long-lived connections have answered.
talk() {
	local sockets=() socket
	while ((${#sockets[@]} < long_lived)); do
		exec {socket}<>"/dev/tcp/$server/7"
		sockets+=("$socket")
	done
	while sleep 0.3; do
		for socket in "${sockets[@]}"; do
			echo ping >&"$socket"
			read -r -u "$socket"
		done
		echo >>"$lab/rounds"
	done
}

# browse runs on the client, and opens short connections.
browse() {
	while sleep 0.2; do
		socat -u /dev/null "TCP:$server:7,connect-timeout=1" || true
	done
}

listens() { [ -n "$(in_net server ss -Hltn 'sport = :7')" ]; }
rounds() { wc -l <"$lab/rounds"; }
reached() { (($(rounds) >= $1)); }

check() {
	# Two more rounds: the first one may have begun before this call.
	if await reached $(($(rounds) + 2)); then
		echo "all $long_lived long-lived connections work"
	else
		echo "the long-lived connections are broken"
		return 1
	fi
}

up() {
	if [ -e "$lab" ]; then
		echo "The lab exists already. Remove it with: $0 down" >&2
		return 1
	fi
	mkdir -m 700 "$lab" "$lab/config"
	touch "$lab/rounds" "$lab/log"
	trap 'cat "$lab/log" >&2; down' EXIT
	"$("$(dirname "$self")/../../test/tools/install.sh" --clang)" -O2 -g -target bpf "-I/usr/include/$(uname -m)-linux-gnu" -c "$(dirname "$self")/nat.bpf.c" -o "$lab/nat.o"
	local name n
	for name in client server nat-1 nat-2; do
		ip netns add "$prefix.$name"
		in_net $name ip link set lo up
		in_net $name sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0
	done
	in_net client ip address add 10.0.0.1/32 dev lo
	in_net server ip address add $server/32 dev lo
	cable nat-1 sync 192.0.2.1/24 nat-2 sync 192.0.2.2/24
	for n in 1 2; do
		cable nat-$n inside 10.1.$n.1/24 client nat-$n 10.1.$n.2/24
		cable nat-$n outside 10.2.$n.1/24 server nat-$n 10.2.$n.2/24
		in_net nat-$n ip route add 10.0.0.1 via 10.1.$n.2
		in_net nat-$n ip route add $server via 10.2.$n.2
		mkdir -p "$lab/nat-$n/etc"
		daemon nat-$n unshare --mount --uts "$self" boot nat-$n
		await test -s "$lab/nat-$n/pid"
	done
	route_through 1
	daemon server socat "TCP-LISTEN:7,bind=$server,fork,backlog=64" PIPE
	await listens
	daemon client "$self" talk
	daemon client "$self" browse
	check
	trap - EXIT
}

crash() {
	in_net nat-1 ip link set inside down
	in_net nat-1 ip link set outside down
	in_net nat-1 ip link set sync down
	kill_all nat-1
	route_through 2
	echo "nat-1 is dead, and the traffic goes through nat-2"
}

down() {
	local name
	for name in client server nat-1 nat-2; do
		[ -e "/run/netns/$prefix.$name" ] || continue
		kill_all $name
		ip netns delete "$prefix.$name"
	done
	rm -rf "$lab"
}

case ${1:-} in
up | check | crash | down | boot | talk | browse) "$@" ;;
on) if (($# > 2)); then "$@"; else on "${2:?name a host: nat-1 or nat-2}" env PS1='\h# ' bash --norc; fi ;;
*)
	sed -n 's/^#   \(lab.sh\)/\1/p' "$self" >&2
	exit 2
	;;
esac
