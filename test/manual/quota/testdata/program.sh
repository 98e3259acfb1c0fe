#!/usr/bin/env bash
# program.sh MAPGOSSIP OBJECT GROWN REFUSED START PUT CHECK FITZ LOAD REPLACE follows docs/your-program.md and docs/structs.md
# on three hosts.
# GROWN is OBJECT with another member in its rules, and REFUSED has a further one in its place, which
# may be a rename. The script runs in the repository's root.
. examples/cluster/hosts.sh
cp "$2" /run/first.o
cp "$3" /run/grown.o
cp "$4" /run/refused.o
hosts=(lb-1 lb-2 lb-3) key="key 203 0 113 7" dump=/var/lib/mapgossip/unconverted-rules.json

# has HOST MAP JSON tests the value of the guide's address in a kernel map.
has() { on "$1" "bpftool -j map lookup pinned /sys/fs/bpf/$2 $key | jq -e '.formatted.value == $3'"; }

# tc pins the map where the guide's table says.
add_host 4
on lb-4 "tc qdisc add dev lo clsact; tc filter add dev lo ingress bpf direct-action object-file /run/first.o section tc"
on lb-4 "bpftool map show pinned $(grep '^| tc |' docs/your-program.md | grep -o '/sys/[a-z/]*')"

for host in "${hosts[@]}"; do
	add_host "${host#lb-}"
	on "$host" "mount -t tmpfs tmpfs /root; bpftool prog load /run/first.o /sys/fs/bpf/first"
	on "$host" "${5//mapgossip.log/$host.log}" >/dev/null
done
on lb-1 "$6"
for host in "${hosts[@]}"; do has "$host" rules '{"action": 1}'; done
on lb-2 "$7" | grep '^203\.0\.113\.7 '
on lb-3 "$8" >/run/fitz.log
if grep 'not filled' /run/fitz.log; then exit 1; fi

# The host lb-4 has no agent. Its wait ends, says so, and lets the loader continue.
on lb-4 "${8/timeout 30/timeout 2}" | grep 'not filled'

# The flag has declared the counter, so the hosts add their counts.
# The program takes the client's address from the mark, which follows two members of the context.
{ head -c 8 /dev/zero; printf '\313\0\161\7'; } >/run/context
head -c 64 /dev/zero >/run/packet
for host in "${hosts[@]}"; do on "$host" "bpftool prog run pinned /sys/fs/bpf/first data_in /run/packet ctx_in /run/context repeat 5"; done
for host in "${hosts[@]}"; do await has "$host" clients '{"packets": 15}'; done

# upgrade HOST OLD NEW replaces a program and its rules.
upgrade() { on "$1" "rm /sys/fs/bpf/{rules,$2}; bpftool prog load /run/$3.o /sys/fs/bpf/$3"; }

# only JSON waits until the guide's address has the only rule on each host.
only() {
	for host in "${hosts[@]}"; do
		await has "$host" rules "$1"
		await on "$host" "bpftool -j map dump pinned /sys/fs/bpf/rules | jq -e 'length == 1'"
		has "$host" clients '{"packets": 15}'
	done
}

# The struct grows host by host. Meanwhile the last host revokes one rule, and changes another.
on lb-1 "mapgossip put rules 203.0.113.8 action=1 --wait 5m"
for host in lb-1 lb-2; do
	upgrade "$host" first grown
	await has "$host" rules '{"priority": 0, "action": 1}'
done
await on lb-3 "mapgossip delete rules 203.0.113.8 --strict 2>&1 | grep 'another layout on lb-1 and lb-2: the write reaches'"
on lb-3 "mapgossip put rules 203.0.113.7 action=2 --strict"
upgrade lb-3 first grown
only '{"priority": 0, "action": 2}'

# The agents refuse the next change, so the entries move by their dumps.
on lb-1 "mapgossip put rules 203.0.113.8 action=1 --wait 5m"
upgrade lb-1 grown refused
await on lb-1 "{ mapgossip status || true; } | grep 'were not converted' && test -e $dump"
on lb-1 "$9"
has lb-1 rules '{"zone": 0, "port": 0, "action": 2}'
upgrade lb-2 grown refused
await has lb-2 rules '{"zone": 0, "port": 0, "action": 2}'
on lb-3 "mapgossip delete rules 203.0.113.8; mapgossip put rules 203.0.113.7 action=3"
upgrade lb-3 grown refused
await on lb-3 "test -e $dump"
on lb-3 "${10}"
only '{"zone": 0, "port": 0, "action": 3}'
