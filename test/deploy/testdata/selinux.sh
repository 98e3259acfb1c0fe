#!/bin/bash
# The agent and keepalived on a host that enforces an SELinux policy. Each line begins with ok or FAILED;
# TestSELinux reads them on the second serial port.
exec >/dev/ttyS1 2>/dev/null
cd /root || exit

# expect NAME PATTERN COMMAND...: waits until it prints something like that. The limit is for a busy machine.
expect() {
	local name=$1 pattern=$2 out end=$((SECONDS + 900))
	shift 2
	while ((SECONDS < end)); do
		out=$("$@" 2>&1)
		if grep -Eq -e "$pattern" <<<"$out"; then
			echo "ok $name"
			return
		fi
		sleep 2
	done
	echo "FAILED $name: want $pattern, have: $(tail -n 20 <<<"$out" | tr '\n' '|')"
}
as() { runcon -t "$1" -- "${@:2}"; }
said() { journalctl --no-pager -o cat -u "$1"; }
role() { mapgossip maps -o json | sed -n 's/.*"role": *"\([a-z]*\)".*/\1/p'; }
check=(mapgossip agent --check --bind 127.0.0.1:7999 --http '' --map /sys/fs/bpf/flows)
network() {
	insmod /usr/lib/modules/veth.ko
	ip link add eth0 type veth peer name other
	ip address add 192.0.2.1/24 dev eth0
	ip link set other up
	ip link set eth0 up
	ip -brief address
}

expect "the host has keepalived's interface" '^eth0.* UP .*192.0.2.1' network
bpftool map create /sys/fs/bpf/flows type hash key 4 value 8 entries 1024 name flows
expect 'the policy is enforced' '^1$' cat /sys/fs/selinux/enforce

systemctl start mapgossip
bpftool map update pinned /sys/fs/bpf/flows key 1 0 0 0 value 1 0 0 0 0 0 0 0
expect 'the agent of the unit captures a write' '^01000000 ' mapgossip dump flows
expect 'by the hooks' 'capture +fexit' mapgossip status
expect 'which are pinned' '^capture_' ls /sys/fs/bpf/mapgossip

expect 'a denied map names SELinux' 'flows.*SELinux denies that to the domain no_bpf_t' as no_bpf_t "${check[@]}"
expect 'so does a map by its name' 'SELinux denies that to the domain no_bpf_t' as no_bpf_t "${check[@]}" --map other=name:flows
expect 'so do denied hooks' 'SELinux denies that to the domain no_programs_t' as no_programs_t "${check[@]}" --capture fexit
expect 'so does a map that may only be read' 'cannot write to .*flows: SELinux denies that to the domain read_maps_t' as read_maps_t "${check[@]}" --capture scan
expect 'so does the state directory' 'SELinux denies that to the domain no_state_t' as no_state_t timeout 60 "${check[@]:0:2}" "${check[@]:3}" --capture scan --state-dir /var/lib/other
expect "so does the agent's socket" 'SELinux denies that to the domain keepalived_t' as keepalived_t mapgossip status --self
expect 'a file mode is not blamed on SELinux' 'chmod or chown' env HOME=/tmp setpriv --reuid 1000 --regid 1000 --clear-groups "${check[@]}"
expect 'nor is that of the socket' 'the socket is for its owner' setpriv --reuid 1000 --regid 1000 --clear-groups mapgossip status --self

expect 'the agent is on standby' '^standby$' role
systemctl start keepalived
expect 'keepalived is confined' ':keepalived_t:' cat "/proc/$(systemctl show -p MainPID --value keepalived)/attr/current"
expect 'its script finds the host fit' 'VRRP_Script\(fit\) succeeded' said keepalived
expect 'and has the agent take over' '^active$' role
systemctl stop keepalived
expect 'and go on standby' '^standby$' role
echo 'done'
systemctl poweroff -ff
