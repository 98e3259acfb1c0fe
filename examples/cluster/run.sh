#!/usr/bin/env bash
# Three hosts share a real map, a fourth joins by the seed's address, and one leaves. 'make cluster' runs this
# script, which needs root, ip, bpftool, curl and jq.
# shellcheck source=examples/cluster/hosts.sh
. "$(dirname "$0")/hosts.sh"

map=/sys/fs/bpf/blocklist
agent="mapgossip agent --map $map --join 192.0.2.1"
lookup="bpftool map lookup pinned $map key 203 0 113 7"

# show HOST LINE prints a command line with its prompt, and runs it.
show() {
	echo "$1# $2"
	on "$@"
}

# start N gives the host lb-N an empty map, and starts its agent.
start() {
	on "lb-$1" "bpftool map create $map type hash key 4 value 1 entries 65536 name blocklist"
	show "lb-$1" "$agent &" 2>"/run/lb-$1.log"
}

for n in 1 2 3 4; do add_host $n; done
echo "# Three hosts get one key, here in a shared file. They join by the address of a seed, which can be any member."
show lb-1 "mkdir -p /etc/mapgossip && mapgossip keygen > /etc/mapgossip/keyring"
for n in 1 2 3; do start $n; done
await on lb-1 "mapgossip status --members 3"

echo "# A program writes a key on one host."
show lb-2 "bpftool map update pinned $map key 203 0 113 7 value 1"
for host in lb-1 lb-3; do await on $host "$lookup"; done

echo "# A fourth host joins, and its kernel map gets the key."
start 4
await on lb-4 "$lookup"
show lb-4 "$lookup"
await on lb-1 "mapgossip status --members 4"

echo "# One host leaves."
show lb-3 "mapgossip leave"
await on lb-1 "mapgossip status | grep '^lb-3  *left'"
show lb-1 "mapgossip members"
show lb-1 "curl -s 127.0.0.1:7947/v1/members | jq -c '[.members[] | {(.node): .state}] | add'"
