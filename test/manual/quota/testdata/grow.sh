#!/usr/bin/env bash
# grow.sh MAPGOSSIP QUOTA NEXT agent|embedded upgrades the example on three hosts, as its README says.
# NEXT has the member tenant in its rules, and the further counter seen. The script runs in the
# repository's root.
. examples/cluster/hosts.sh
install "$2" /run/bin/quota
install "$3" /run/bin/next
mode=$4 hosts=(lb-1 lb-2 lb-3) pins=/sys/fs/bpf/quota

# start HOST LOADER starts a loader, and attached HOST waits for its program.
start() {
	local line="$2 -device front -wait 5m"
	[ "$mode" = agent ] || line+=" -embed /run/$1.yaml"
	rm -f "/run/$1-quota.log"
	on "$1" "$line >/run/$1-quota.log 2>&1 & echo \$! >/run/$1.pid"
}
attached() { await grep 'attached to front' "/run/$1-quota.log"; }

# traffic HOST... sends packets to the hosts in turn, until pause. Each packet is a line of /run/sent.
traffic() {
	touch /run/flowing
	while :; do
		for host in "$@"; do
			ip route replace 203.0.113.1 dev "to-$host" src 203.0.113.7
			echo >/dev/udp/203.0.113.1/9
			if [ -e "/run/$host.next" ]; then echo next; else echo first; fi
		done
		[ -e /run/flowing ] || break
		sleep 0.1
	done >>/run/sent &
	sender=$!
}
pause() {
	rm /run/flowing
	wait "$sender"
}

# has HOST MAP JSON tests the values of a kernel map, by the last byte of their keys.
has() {
	on "$1" "bpftool -j map dump pinned $pins/$2 | jq -e 'map({(.key[3]): .formatted.value}) | add == $3'"
}

# upgrade HOST gives a host the next version, while the other hosts get the traffic.
upgrade() {
	local host others=()
	for host in "${hosts[@]}"; do [ "$host" = "$1" ] || others+=("$host"); done
	traffic "${others[@]}"
	on "$1" "mapgossip status --self --map rules --map clients --wait 5m" >"/run/$1-status.log"
	if [ "$mode" = embedded ]; then
		kill "$(<"/run/$1.pid")"
		await test ! -e "/proc/$(<"/run/$1.pid")/exe"
	fi
	on "$1" "rm $pins/{rules,clients}"
	echo "      value.seen: count up" >>"/run/$1.yaml"
	if [ "$mode" = agent ]; then
		kill -HUP "$(<"/run/$1-agent.pid")"
		await grep 'map has another configuration' "/run/$1-agent.log"
	fi
	start "$1" next
	attached "$1"
	touch "/run/$1.next"
	pause
}

# write HOST COMMAND runs a command of mapgossip while all hosts get traffic.
write() {
	traffic "${hosts[@]}"
	on "$1" "mapgossip $2"
	pause
}

ip link set lo up
ip address add 203.0.113.7/32 dev lo
for host in "${hosts[@]}"; do
	add_host "${host#lb-}"
	cp examples/quota/mapgossip.yaml "/run/$host.yaml"
	ip link add "to-$host" up type veth peer name front netns "${host_pid[$host]}"
	on "$host" "ip address add 203.0.113.1/24 dev front; ip link set front up"
	[ "$mode" = embedded ] || on "$host" "mapgossip agent --config /run/$host.yaml >/run/$host-agent.log 2>&1 & echo \$! >/run/$host-agent.pid"
	start "$host" quota
done
for host in "${hosts[@]}"; do attached "$host"; done
on lb-1 "mapgossip status --members 3 --wait 5m" >/run/lb-1-status.log
printf '198.51.100.%s\n' 1 2 3 4 5 >/run/list
write lb-1 "load rules /run/list --value quota=1 --wait 5m"

upgrade lb-1
on lb-1 "bpftool -j map dump pinned $pins/rules | jq -e 'length == 5'"

# Each side deletes a key and overwrites a key that the other side has just written.
write lb-1 "put rules 198.51.100.2 quota=2"
write lb-3 "delete rules 198.51.100.2"
write lb-3 "put rules 198.51.100.3 quota=2"
write lb-1 "delete rules 198.51.100.3"
upgrade lb-2
write lb-2 "put rules 198.51.100.4 quota=2"
write lb-3 "put rules 198.51.100.4 quota=3"
write lb-3 "put rules 198.51.100.5 quota=2"
write lb-2 "put rules 198.51.100.5 'quota=3 tenant=9'"
upgrade lb-3

packets=$(wc -l </run/sent)
seen=$(grep -c next /run/sent)
echo "The client has sent $packets packets, and $seen of them to the next version."
rules='{"0x01": {tenant: 0, quota: 1}, "0x04": {tenant: 0, quota: 3}, "0x05": {tenant: 9, quota: 3}}'
clients="{\"0x07\": {seen: $seen, packets: $packets, dropped: 0}}"
for host in "${hosts[@]}"; do await has "$host" clients "$clients"; done
on lb-3 "mapgossip status --members 3 --wait 5m" >/run/lb-3-status.log
for host in "${hosts[@]}"; do
	has "$host" rules "$rules"
	has "$host" clients "$clients"
done
