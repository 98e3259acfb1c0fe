#!/bin/bash
# Usage: write-state.sh MAPGOSSIP PREFIX
#
# Runs two agents of release 0.8.0 or later, and copies the state directory of one to PREFIX-killed
# and, after a restart, to PREFIX-stopped, each with that agent's dumps. Needs root, bpftool and clang.
# The tests in disk_released_test.go and edit_released_test.go read the copies.
set -euo pipefail
[ -n "${PRIVATE:-}" ] || PRIVATE=1 exec unshare --mount --net bash "$0" "$@"
program=$1 prefix=$2 work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
mount -t bpf bpf /sys/fs/bpf
ip link set lo up

bytes() { fold -w2 <<<"$1" | sed 's/^/0x/' | xargs; }
put() { xargs bpftool map update pinned "/sys/fs/bpf/$1" <<<"key $(bytes "$2") value $(bytes "$3")"; }
delete() { xargs bpftool map delete pinned "/sys/fs/bpf/$1" <<<"key $(bytes "$2")"; }
pop() { bpftool map dequeue pinned "/sys/fs/bpf/$1" >/dev/null; }
ask() { "$program" "${@:2}" --http "unix:$work/$1.http"; }
save() { sleep 7; } # the agent saves the JSON part every 5 s
settle() { save && ask h1 status --wait 5m >/dev/null; }
pin_tenants() { # replaces the map tenants of a host by an empty one, whose struct has these members
	clang -target bpf -g -O2 -c -x c -o "$work/tenants.o" - <<END
struct value { unsigned long long $2; };
struct {
	int (*type)[1], (*max_entries)[64];
	unsigned int *key;
	struct value *value;
} tenants __attribute__((section(".maps")));
__attribute__((section("socket"))) int pass(void *packet) { return 0; }
END
	bpftool prog load "$work/tenants.o" /sys/fs/bpf/pass pinmaps /sys/fs/bpf/new
	mv /sys/fs/bpf/new/tenants "/sys/fs/bpf/$1/tenants"
	rm /sys/fs/bpf/pass
}
start() {
	"$program" agent --node "$1" --bind "127.0.0.${1#h}:7946" --join 127.0.0.1 --join 127.0.0.2 --config "$work/$1.yaml" \
		--keyring "$work/keyring" --http "unix:$work/$1.http" --state-dir "$work/$1" --capture scan --scan-interval 200ms --sync-interval 1s &
	until ask "$1" members >/dev/null 2>&1; do sleep 0.2; done
}
keep() { # ends h1 by a signal
	mkdir -p "$prefix-$2"
	for map in allowed conns flows quota recent reverse spare tenants; do ask h1 dump "$map" --tombstones -o json; done >"$prefix-$2/dump.ndjson"
	ask h1 dump tenants --tombstones -o typed >"$prefix-$2/tenants.typed"
	ask h1 dump allowed -o list >"$prefix-$2/allowed.list"
	cp "$work/retired.ndjson" "$prefix-$2"
	kill "-$1" "$h1"
	wait "$h1" || [ "$1" = KILL ]
	cp "$work"/h1/*.journal "$work"/h1/*.snapshot "$prefix-$2"
}

(umask 077 && "$program" keygen >"$work/keyring")
for h in h1 h2; do
	mkdir "/sys/fs/bpf/$h"
	for map in allowed:8 conns:8 spare:8 reverse:8 flows:24 quota:8 retired:16; do
		bpftool map create "/sys/fs/bpf/$h/${map%:*}" type hash key 4 value "${map#*:}" entries 64 name "${map%:*}"
	done
	bpftool map create "/sys/fs/bpf/$h/recent" type lru_hash key 4 value 8 entries 4096 name recent
	pin_tenants "$h" 'tenant, hits'
	bpftool map create "/sys/fs/bpf/$h/ports" type queue key 0 value 4 entries 64 name ports
	for port in 1 2 3 4 5 6 7 8; do bpftool map enqueue pinned "/sys/fs/bpf/$h/ports" value "$port" 4 0 0; done
	cat >"$work/$h.yaml" <<END
maps:
  - target: /sys/fs/bpf/$h/allowed
  - target: /sys/fs/bpf/$h/conns
    apply: takeover
  - target: /sys/fs/bpf/$h/spare
    apply: takeover
  - target: /sys/fs/bpf/$h/reverse
    free: /sys/fs/bpf/$h/ports=key[0:4]
  - target: /sys/fs/bpf/$h/flows
    fields:
      value[0:8]: count
      value[8:12]: interface
      value[12:16]: local
      value[16:24]: time
  - target: /sys/fs/bpf/$h/quota
    fields:
      value[0:8]: count up
  - target: /sys/fs/bpf/$h/recent
    fields:
      value[0:8]: count up
  - target: /sys/fs/bpf/$h/tenants
    convert: on
    fields:
      value.hits: count up
  - target: /sys/fs/bpf/$h/retired
    fields:
      value[0:8]: count up
END
done

put h1/allowed 00010000 0100000000000001 # found by the first agent
start h2 && h2=$!
start h1 && h1=$!
ask h1 takeover conns
ask h2 takeover spare
settle
put h1/allowed 10010000 0200000000000001
put h2/allowed 10020000 0300000000000001
put h2/allowed 10030000 0400000000000001
put h1/conns 10010000 4100000000000004
put h2/spare 10010000 5100000000000005
put h1/flows 10010000 0500000000000000010000000000000000ca9a3b00000000
pop h1/ports && put h1/reverse 01040000 6100000000000006
put h1/quota 10010000 6400000000000000 # h1 counts 100
put h1/quota 20010000 1400000000000000 # h1 counts 20
put h1/recent 10010000 2800000000000000 # h1 counts 40
put h1/tenants 01000000 07000000000000003200000000000000 # h1 counts 50
put h2/tenants 02000000 08000000000000000000000000000000
put h2/tenants 03000000 09000000000000000000000000000000
put h1/retired 10010000 3c000000000000007100000000000007 # h1 counts 60
put h2/retired 10020000 00000000000000007200000000000007
put h2/retired 10030000 00000000000000007300000000000007
settle
put h2/quota 10010000 8200000000000000 # h2 counts 30
put h2/quota 20010000 1700000000000000 # h2 counts 3
put h2/recent 10010000 2c00000000000000 # h2 counts 4
put h2/tenants 01000000 07000000000000003700000000000000 # h2 counts 5
put h2/retired 10010000 42000000000000007100000000000007 # h2 counts 6
delete h1/tenants 03000000
delete h1/retired 10030000
settle
put h2/quota 10010000 0200000000000000 # h2 resets 130 to 2
settle
put h1/quota 10010000 0700000000000000 # h1 counts 5
ask h1 dump retired --tombstones -o json >"$work/retired.ndjson"
sed -i '/retired$/,$d' "$work/h1.yaml" "$work/h2.yaml"
kill -HUP "$h1" "$h2"
settle
put h2/quota 10010000 0a00000000000000 # h2 counts 3
delete h1/allowed 10030000
put h2/flows 10010000 0b00000000000000010000000000000000ca9a3b00000000
pop h2/ports && put h2/reverse 02040000 6200000000000006
settle
pin_tenants h1 'hits, port, tenant' # h1 is killed in the middle of a roll-out
save
keep KILL killed

put h1/allowed 20010000 0500000000000001 # while the agent is down
start h1 && h1=$!
pin_tenants h2 'hits, port, tenant'
settle
ask h1 put quota 0x20010000 0x0400000000000000 --counters # an operator resets 23 to 4
settle
put h1/quota 10010000 0c00000000000000 # h1 counts 2
put h2/quota 20010000 0500000000000000 # h2 counts 1
put h2/recent 10010000 2e00000000000000 # h2 counts 2
put h2/tenants 01000000 3800000000000000bb010000000000000700000000000000 # h2 counts 1, and sets the port
delete h2/allowed 10010000
put h1/flows 10010000 1000000000000000010000000000000000ca9a3b00000000
pop h2/ports && put h2/reverse 03040000 6300000000000006
settle
keep TERM stopped
