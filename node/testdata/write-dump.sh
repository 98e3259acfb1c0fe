#!/bin/bash
# Usage: write-dump.sh MAPGOSSIP > dumps/COMMIT.ndjson
#
# Prints the dump that an agent of any release makes of a map with types, and of global variables.
# Needs root, bpftool and clang. TestLoadReleasedTypes reads the dumps.
set -euo pipefail
[ -n "${PRIVATE:-}" ] || PRIVATE=1 exec unshare --mount --net bash "$0" "$@"
program=$1 work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
mount -t bpf bpf /sys/fs/bpf
ip link set lo up

bytes() { fold -w2 <<<"$1" | sed 's/^/0x/' | xargs; }
put() { xargs bpftool map update pinned "/sys/fs/bpf/$1" <<<"key $(bytes "$2") value $(bytes "$3")"; }
ask() { "$program" "$@" --http "unix:$work/http"; }

clang -target bpf -g -O2 -c -x c -o "$work/p.o" - <<'END'
typedef unsigned int __be32;
typedef unsigned short __be16;
struct key { __be32 addr; __be16 port; };
struct rule { enum { PASS, DROP } action; int offset; char name[8]; unsigned int limits[2]; };
struct {
	int (*type)[1], (*max_entries)[64];
	struct key *key;
	struct rule *value;
} rules __attribute__((section(".maps")));
unsigned int level, mask;
__attribute__((section("socket"))) int pass(void *packet) { return level & mask; }
END
bpftool prog load "$work/p.o" /sys/fs/bpf/pass pinmaps /sys/fs/bpf
put rules c000020101bb0000 01000000feffffff61222c20620000000a00000014000000
put rules c000020200350000 000000000700000000000000000000000000000001000000
put p_bss 00000000 03000000ff000000

(umask 077 && head -c 32 /dev/urandom | base64 >"$work/keyring")
"$program" agent --node h1 --bind 127.0.0.1:7946 --keyring "$work/keyring" --state-dir "$work/state" --http "unix:$work/http" \
	--capture scan --map rules=/sys/fs/bpf/rules --map globals=/sys/fs/bpf/p_bss &
until ask status >/dev/null 2>&1; do
	kill -0 $! # Ends the script if the agent has exited.
	sleep 0.2
done
ask dump rules -o json
ask dump globals -o json
