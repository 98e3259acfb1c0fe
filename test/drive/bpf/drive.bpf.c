// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Capture without trampolines, for benchmarks and for tests on hosts that
 * refuse trampolines. The program writes a hash map and passes each write to
 * the code of capture.bpf.c, as the trampoline of htab_map_update_elem would.
 * Run it with BPF_PROG_RUN.
 *
 * Seen: the writes of this program. Missed: all others, including our own:
 * preempt_source stays PREEMPT_NONE, so no variable of the kernel is needed.
 *
 * Since Linux 5.17 (bpf_loop). XDP programs may call everything that
 * capture.bpf.c needs since 6.16.
 */

#include "../../../bpf/capture.bpf.c"

#define DRIVE_KEY_BYTES 64
#define DRIVE_VALUE_BYTES 1024

/* Writes in one run, so that a run ends soon. ABI with test/drive/drive.go. */
#define DRIVE_RUN 256

/* Value size of the driven map, set before loading. */
const volatile __u32 drive_value_bytes = 8;

/*
 * The writes are numbered. A run makes those from drive_next up to drive_stop,
 * without drive_stop itself. If a signal interrupts it, the next run continues
 * there and repeats no write.
 */
volatile __u64 drive_next;
volatile __u64 drive_stop;
volatile __u64 drive_keys = 1; /* write n has the key n modulo drive_keys */
volatile __u64 drive_live;     /* unless 0, write n deletes the key n - drive_live */

/* Only one run at a time uses them. */
static __u64 drive_key[DRIVE_KEY_BYTES / 8];
static __u64 drive_value[DRIVE_VALUE_BYTES / 8];

/* User space replaces it by the map to write. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1);
	__uint(key_size, 8);
	__uint(value_size, 8);
} driven SEC(".maps");

/*
 * Makes one write. The key is a number followed by zeros; the value repeats the
 * number of the write.
 */
static long drive_write(__u32 index, void *context)
{
	__u64 n = drive_next;
	struct update_call call = {.map = (void *)&driven, .key = drive_key, .value = drive_value};
	__u32 i;

	if (n >= drive_stop)
		return 1;
	drive_key[0] = n % drive_keys;
	for (i = 0; i < DRIVE_VALUE_BYTES / 8 && i * 8 < drive_value_bytes; i++)
		drive_value[i] = n;

	call.ret = bpf_map_update_elem(&driven, drive_key, drive_value, BPF_ANY);
	saw_update(&call, HOOK_HASH_UPDATE, false);
	if (drive_live && n >= drive_live) {
		struct delete_call end = {.map = (void *)&driven, .key = drive_key};

		drive_key[0] = n - drive_live;
		end.ret = bpf_map_delete_elem(&driven, drive_key);
		saw(end.map, HOOK_HASH_DELETE, false, KIND_DELETED, end.key, NULL, (int)end.ret);
	}
	drive_next = n + 1;
	return 0;
}

SEC("xdp")
int drive(struct xdp_md *ctx)
{
	__u32 id = ((struct bpf_map *)&driven)->id;

	places[id % PLACES] = (__u64)id << 32; /* it is watched, as slot 0 */
	bpf_loop(DRIVE_RUN, drive_write, NULL, 0);
	return XDP_PASS;
}
