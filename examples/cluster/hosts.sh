# shellcheck shell=bash
# A script sources this file to get hosts on this machine. The script's first argument is the path of mapgossip.
#
# The script starts again in new network, mount and PID namespaces. So the hosts reach only each other, and the
# kernel removes their processes, maps and files when the script ends, even by SIGKILL.
set -euo pipefail
if [ -z "${IN_NAMESPACES:-}" ]; then
	if [ "$EUID" != 0 ] || [ ! -x "${1:-}" ]; then
		echo "$0 needs root and the path of mapgossip: run 'make cluster'" >&2
		exit 2
	fi
	# The empty environment keeps the caller's proxies and MAPGOSSIP_ settings from the hosts.
	# If unshare dies, as by a closed terminal, SIGTERM lets the script end its processes first.
	exec env -i IN_NAMESPACES=1 PATH="/run/bin:$PATH:/usr/sbin:/sbin" \
		unshare --net --pid --mount-proc --kill-child=TERM bash "$0" "$@" 3<"$1"
fi

# end_processes ends all other processes of this PID namespace. Some kernels can deadlock if the
# namespace ends while an agent attaches or detaches hooks.
end_processes() { while [ $$ = 1 ] && kill -KILL -1; do sleep 0.1; done 2>/dev/null; }

# The first process of a PID namespace ignores signals without a handler.
trap 'trap - EXIT; end_processes; exit 130' HUP INT TERM

mount -n -t tmpfs tmpfs /run
mkdir /run/bin /run/mapgossip
cat <&3 >/run/bin/mapgossip
chmod +x /run/bin/mapgossip

# The hosts share a copy of /etc, which has a new key in place of this machine's.
shopt -s extglob
mkdir -p /run/etc/mapgossip
cp -a /etc/!(mapgossip) /run/etc
mount -n --bind /run/etc /etc
mapgossip keygen >/etc/mapgossip/keyring

ip link add switch up type bridge
trap '[ $? = 0 ] || tail -v -n 20 /run/*.log >&2; end_processes' EXIT

declare -A host_pid

# on HOST LINE runs a command line on a host.
on() { nsenter --target "${host_pid[$1]}" --net --mount --uts bash -e -o pipefail -c "$2"; }

# await COMMAND... repeats a command until it succeeds. The limit allows for a very busy machine.
await() {
	local end=$((SECONDS + 300))
	until "$@" >/dev/null 2>&1; do
		if ((SECONDS > end)); then
			echo "still fails after 5 minutes: $*" >&2
			return 1
		fi
		sleep 0.2
	done
}

# add_host N creates the host lb-N at 192.0.2.N, with a BPF file system and state directories of its own.
add_host() {
	local name=lb-$1 pid
	read -r pid < <(unshare --net --mount --uts sh -c 'echo $$; exec sleep infinity')
	host_pid[$name]=$pid
	ip link add "$name" up master switch type veth peer name eth0 netns "$pid"
	on "$name" "echo $name >/proc/sys/kernel/hostname
		ip link set lo up; ip address add 192.0.2.$1/24 dev eth0; ip link set eth0 up
		mount -t bpf bpf /sys/fs/bpf; mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /run/mapgossip"
}
