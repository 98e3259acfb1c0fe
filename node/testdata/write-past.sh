#!/bin/bash
# Usage: write-past.sh MAPGOSSIP PREFIX [SITUATION...]
#
# Runs two agents of release 0.9.0 or later, brings their map into a situation, stops one agent, and
# copies its state directory to PREFIX-SITUATION. The situations are held, unfilled, refused and
# loader, and the default is all of them. Needs root, bpftool, clang and jq. The tests in
# past_released_test.go read the copies.
set -euo pipefail
[ -n "${PRIVATE:-}" ] || PRIVATE=1 exec unshare --mount --net bash "$0" "$@"
program=$1 prefix=$2 work=$(mktemp -d)
shift 2
[ $# -gt 0 ] || set -- held unfilled refused loader
# A paused agent acts on TERM only after CONT.
trap 'jobs -p | xargs -r kill -CONT; jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
mount -t bpf bpf /sys/fs/bpf
ip link set lo up

bytes() { fold -w2 <<<"$1" | sed 's/^/0x/' | xargs; }
put() { xargs bpftool map update pinned "/sys/fs/bpf/$1/bans" <<<"key $(bytes "$2") value $(bytes "$3")"; }
delete() { xargs bpftool map delete pinned "/sys/fs/bpf/$1/bans" <<<"key $(bytes "$2")"; }
ask() { "$program" "${@:2}" --http "unix:$work/$1.http"; }
save() { sleep 7; } # The agent saves the JSON part every 5 s.
settle() { save && ask h1 status --members 2 --wait 5m >/dev/null; }
logged() { grep -q "$1" "$work/h1.log"; }
await() {
	local limit=$((SECONDS + 120))
	until "$@"; do
		[ "$SECONDS" -lt "$limit" ] || { echo "timed out: $*" >&2 && cat "$work/h1.log" >&2 && exit 1; }
		sleep 0.2
	done
}

# build NAME MEMBERS MAX_ENTRIES STATEMENT compiles a program that runs the statement on the ban it finds.
build() {
	clang -target bpf -g -O2 -c -x c -o "$work/$1.o" - <<END
struct ban { unsigned long long $2; };
struct {
	int (*type)[1], (*max_entries)[$3], (*map_flags)[1]; /* BPF_MAP_TYPE_HASH, BPF_F_NO_PREALLOC */
	unsigned int *key;
	struct ban *value;
} bans __attribute__((section(".maps")));
static void *(*const map_lookup_elem)(void *, void *) = (void *)1;
static unsigned long long (*const ktime_get_ns)(void) = (void *)5;
__attribute__((section("socket"))) int filter(unsigned int *packet) {
	unsigned int key = *packet;
	struct ban *ban = map_lookup_elem(&bans, &key);
	if (ban) { $4; }
	return !ban;
}
END
}
build_bans() { # MAX_ENTRIES
	build plain 'action, seen' "$1" ''
	build timed 'action, seen' "$1" 'ban->seen = ktime_get_ns()'
}
load() { # HOST NAME replaces the host's program, and its map by an empty one.
	rm -rf "/sys/fs/bpf/$1"
	mkdir "/sys/fs/bpf/$1"
	bpftool prog load "$work/$2.o" "/sys/fs/bpf/$1/filter" pinmaps "/sys/fs/bpf/$1"
}
load_timed() { # This program stores the uptime in the map of h1, so the agent holds that map back.
	bpftool prog load "$work/timed.o" /sys/fs/bpf/h1/timed map name bans pinned /sys/fs/bpf/h1/bans
}
start() {
	"$program" agent --node "$1" --bind "127.0.0.${1#h}:7946" --join 127.0.0.1 --join 127.0.0.2 --map "bans=/sys/fs/bpf/$1/bans" \
		--keyring "$work/keyring" --http "unix:$work/$1.http" --state-dir "$work/$1" --capture scan --scan-interval 200ms --sync-interval 1s \
		2>"$work/$1.log" &
}
start_both() {
	rm -rf "$work/h1" "$work/h2"
	start h2 && h2=$!
	start h1 && h1=$!
	settle
}
stop_both() {
	kill "$h1"
	wait "$h1"
	kill "$h2"
	wait "$h2"
}
dump() { ask h1 dump bans --tombstones -o json >"$work/dump.ndjson"; }
share_bans() { # Each host writes four bans, and lifts one of the other host's.
	load h1 plain
	load h2 plain
	start_both
	put h1 01000000 01000000000000000000000000000000
	put h1 02000000 020000000000000000ca9a3b00000000
	put h1 03000000 03000000000000000000000000000000
	put h2 04000000 04000000000000000000000000000000
	put h2 05000000 05000000000000000094357700000000
	put h2 06000000 06000000000000000000000000000000
	put h1 07000000 07000000000000000000000000000000
	put h2 08000000 08000000000000000000000000000000
	settle
	delete h2 07000000
	delete h1 08000000
	settle
	dump
}
keep() { # SITUATION copies the state of h1, its last dump, and what a test needs to imitate its kernel.
	rm -rf "$prefix-$1"
	mkdir -p "$prefix-$1"
	find "$work/h1" \( -name '*.journal' -o -name '*.snapshot' -o -name 'unconverted-*' \) -exec cp {} "$prefix-$1" \;
	cp "$work/dump.ndjson" "$prefix-$1"
	bpftool -j map show pinned /sys/fs/bpf/h1/bans |
		jq -c --arg boot "$(cat /proc/sys/kernel/random/boot_id)" --arg uptime "$(cut -d. -f1 /proc/uptime)" \
			'{boot: $boot, map_id: .id, max_entries, stopped: (now | todate), uptime_seconds: ($uptime | tonumber)}' >"$prefix-$1/kernel.json"
}

# The agent has filled the map, and then holds it back.
held() {
	build_bans 64
	share_bans
	load_timed
	await logged 'is held back'
	save
	stop_both
	keep held
}

# A loader replaces the map, and the agent holds the new map back before it has filled it. The agent
# is paused between the two steps, which stands for a quick loader. The map has many buckets, so that
# its first scan takes long although it has few entries.
unfilled() {
	build_bans $((1 << 22))
	for _ in 1 2 3 4 5 6 7 8; do
		share_bans
		tail -s 0.01 -n 0 -f --pid "$h1" "$work/h1.log" | { grep -qm1 'map was reopened' && kill -STOP "$h1"; } &
		load h1 plain
		await grep -q 'State:.*stopped' "/proc/$h1/status"
		load_timed
		sleep 1
		kill -CONT "$h1"
		await logged 'is held back'
		save
		stop_both
		if grep -aq '"unfilled":true,"matches_kernel":true' "$work"/h1/*.journal; then
			keep unfilled
			return
		fi
	done
	echo "the agent has always filled the map before the hold" >&2
	exit 1
}

# Both hosts get a struct with a renamed member, so the bans are only in the saved dumps.
refused() {
	build_bans 64
	build renamed 'verdict, seen, port' 64 ''
	share_bans
	load h1 renamed
	load h2 renamed
	await logged 'former layout are saved'
	save
	stop_both
	keep refused
}

# The loader of h1 writes the keys 1 to 3. The other keys are from h2 and from an operator.
loader() {
	build_bans 64
	load h1 plain
	load h2 plain
	for key in 1 2 3; do put h1 "0${key}000000" "0${key}000000000000000000000000000000"; done
	start_both
	put h2 04000000 04000000000000000000000000000000
	ask h1 put bans 5 action=5 >/dev/null
	settle
	dump
	stop_both
	keep loader
}

(umask 077 && "$program" keygen >"$work/keyring")
for situation; do
	case $situation in
	held) held ;;
	unfilled) unfilled ;;
	refused) refused ;;
	loader) loader ;;
	*) echo "unknown situation $situation" >&2 && exit 2 ;;
	esac
done
