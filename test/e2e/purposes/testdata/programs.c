// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause
//
// One small XDP program for each form in which public programs keep lists, bans, counters and rate
// limits. Each program has one map.

#include "program.h"

#define LIMIT 100000 // Packets in a window, or in a quota.
#define BURST 100 // Tokens in a full bucket.

volatile const __u64 window_ns = 3 * SECOND;
volatile const __u64 token_ns = SECOND / 100;
volatile const __u32 ban_seconds = 3600;

// Lists, which a tool writes.

MAP(blocklist, HASH, __u8);
PROGRAM(blocklist)
{
	__be32 client = p->client;

	return bpf_map_lookup_elem(&blocklist, &client) ? XDP_DROP : XDP_PASS;
}

struct prefix {
	__u32 bits;
	__be32 address;
};
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 10000);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct prefix);
	__type(value, __u8);
} networks SEC(".maps");
PROGRAM(networks)
{
	struct prefix key = { 32, p->client };

	return bpf_map_lookup_elem(&networks, &key) ? XDP_DROP : XDP_PASS;
}

MAP(denied_hits, PERCPU_HASH, __u64);
PROGRAM(denied_hits)
{
	__be32 client = p->client;
	__u64 *hits = bpf_map_lookup_elem(&denied_hits, &client);

	if (!hits)
		return XDP_PASS;
	++*hits;
	return XDP_DROP;
}

// A list whose name and values do not say what it is.
MAP(customers, HASH, __u32);
PROGRAM(customers)
{
	__be32 client = p->client;
	__u32 *reason = bpf_map_lookup_elem(&customers, &client);

	return reason && *reason ? XDP_DROP : XDP_PASS;
}

// Timed bans. The value has the end of the ban.

MAP(offenders, LRU_HASH, __u64);
PROGRAM(offenders)
{
	__be32 client = p->client;
	__u64 now = bpf_ktime_get_ns(), until = now + ban_seconds * SECOND;
	__u64 *end = bpf_map_lookup_elem(&offenders, &client);

	if (end && now < *end)
		return XDP_DROP;
	if (end)
		bpf_map_delete_elem(&offenders, &client);
	if (!p->offends)
		return XDP_PASS;
	bpf_map_update_elem(&offenders, &client, &until, BPF_ANY);
	return XDP_DROP;
}

struct penalty {
	__u64 until, hits;
};
MAP(penalties, HASH, struct penalty);
PROGRAM(penalties)
{
	__be32 client = p->client;
	__u64 now = bpf_ktime_get_ns();
	struct penalty first = { now + 3600 * SECOND }, *ban = bpf_map_lookup_elem(&penalties, &client);

	if (ban && now < ban->until) {
		ban->hits++;
		return XDP_DROP;
	}
	if (!p->offends)
		return XDP_PASS;
	bpf_map_update_elem(&penalties, &client, &first, BPF_ANY);
	return XDP_DROP;
}

// A daemon writes these bans.
MAP(suspended, HASH, __u64);
PROGRAM(suspended)
{
	__be32 client = p->client;
	__u64 *end = bpf_map_lookup_elem(&suspended, &client);

	return end && bpf_ktime_get_ns() < *end ? XDP_DROP : XDP_PASS;
}

// One value counts attempts, and has the end of the ban that they lead to.
struct tries {
	__u64 attempts, began, banned_until;
};
MAP(logins, HASH, struct tries);
PROGRAM(logins)
{
	__be32 client = p->client;
	__u64 now = bpf_ktime_get_ns();
	struct tries next = { 1, now }, *last = bpf_map_lookup_elem(&logins, &client);

	if (last && now < last->banned_until)
		return XDP_DROP;
	if (last && now - last->began < window_ns) {
		next.attempts = last->attempts + 1;
		next.began = last->began;
	}
	if (next.attempts > LIMIT)
		next.banned_until = now + ban_seconds * SECOND;
	bpf_map_update_elem(&logins, &client, &next, BPF_ANY);
	return XDP_PASS;
}

// Counters. In each value, the number of packets comes first.

#define COUNTER(name, kind, add) \
	MAP(name, kind, __u64); \
	PROGRAM(name) \
	{ \
		__be32 client = p->client; \
		__u64 one = 1, *packets = bpf_map_lookup_elem(&name, &client); \
		if (packets) \
			add; \
		else \
			bpf_map_update_elem(&name, &client, &one, BPF_NOEXIST); \
		return XDP_PASS; \
	}
COUNTER(senders, HASH, __sync_fetch_and_add(packets, 1))
COUNTER(senders_lru, LRU_HASH, __sync_fetch_and_add(packets, 1))
COUNTER(senders_cpu, LRU_PERCPU_HASH, ++*packets)

struct traffic {
	__u64 packets, last_seen;
};
MAP(subscribers, HASH, struct traffic);
PROGRAM(subscribers)
{
	__be32 client = p->client;
	struct traffic first = { 1, bpf_ktime_get_ns() }, *t = bpf_map_lookup_elem(&subscribers, &client);

	if (!t) {
		bpf_map_update_elem(&subscribers, &client, &first, BPF_NOEXIST);
		return XDP_PASS;
	}
	__sync_fetch_and_add(&t->packets, 1);
	t->last_seen = first.last_seen;
	return XDP_PASS;
}

__u64 all_packets;
PROGRAM(bss)
{
	__sync_fetch_and_add(&all_packets, 1);
	return XDP_PASS;
}

// A quota.

struct quota {
	__u64 used, allowed;
};
MAP(quotas, HASH, struct quota);
PROGRAM(quotas)
{
	__be32 client = p->client;
	struct quota first = { 1, LIMIT }, *q = bpf_map_lookup_elem(&quotas, &client);

	if (!q) {
		bpf_map_update_elem(&quotas, &client, &first, BPF_NOEXIST);
		return XDP_PASS;
	}
	if (q->used > q->allowed)
		return XDP_DROP;
	q->used++;
	return XDP_PASS;
}

// The same in an LRU map, where the user must choose the sum.
MAP(quotas_lru, LRU_HASH, struct quota);
PROGRAM(quotas_lru)
{
	__be32 client = p->client;
	struct quota first = { 1, LIMIT }, *q = bpf_map_lookup_elem(&quotas_lru, &client);

	if (!q) {
		bpf_map_update_elem(&quotas_lru, &client, &first, BPF_NOEXIST);
		return XDP_PASS;
	}
	__sync_fetch_and_add(&q->used, 1);
	return q->used > q->allowed ? XDP_DROP : XDP_PASS;
}

// Rate limits in fixed windows.

struct window {
	__u64 packets, began;
};
#define WINDOW(name, kind, add) \
	MAP(name, kind, struct window); \
	PROGRAM(name) \
	{ \
		__be32 client = p->client; \
		struct window first = { 1, bpf_ktime_get_ns() }, *w = bpf_map_lookup_elem(&name, &client); \
		if (!w) { \
			bpf_map_update_elem(&name, &client, &first, BPF_NOEXIST); \
			return XDP_PASS; \
		} \
		if (first.began - w->began > window_ns) { \
			w->began = first.began; \
			w->packets = 1; \
			return XDP_PASS; \
		} \
		add; \
		return w->packets > LIMIT ? XDP_DROP : XDP_PASS; \
	}
WINDOW(rates, HASH, w->packets++)
WINDOW(rates_lru, LRU_HASH, __sync_fetch_and_add(&w->packets, 1))

// Token buckets.

struct bucket {
	__u64 tokens, refilled;
};
MAP(buckets, LRU_HASH, struct bucket);
PROGRAM(buckets)
{
	__be32 client = p->client;
	struct bucket full = { BURST, bpf_ktime_get_ns() }, *b = bpf_map_lookup_elem(&buckets, &client);

	if (!b) {
		bpf_map_update_elem(&buckets, &client, &full, BPF_NOEXIST);
		return XDP_PASS;
	}
	__u64 earned = (full.refilled - b->refilled) / token_ns;
	if (earned) {
		b->tokens = b->tokens + earned > BURST ? BURST : b->tokens + earned;
		b->refilled = full.refilled;
	}
	if (!b->tokens)
		return XDP_DROP;
	b->tokens--;
	return XDP_PASS;
}

// Connections, which pass if a UDP packet has opened them.

struct tuple {
	__be32 client, server;
	__be16 client_port, server_port;
};
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 10000);
	__type(key, struct tuple);
	__type(value, __u64);
} flows SEC(".maps");
PROGRAM(flows)
{
	struct tuple key = { p->client, p->server, p->client_port, p->server_port };
	__u64 now = bpf_ktime_get_ns(), *last_seen = bpf_map_lookup_elem(&flows, &key);

	if (last_seen && now - *last_seen < 3600 * SECOND) {
		*last_seen = now;
		return XDP_PASS;
	}
	if (!p->offends)
		return XDP_DROP;
	bpf_map_update_elem(&flows, &key, &now, BPF_ANY);
	return XDP_PASS;
}
