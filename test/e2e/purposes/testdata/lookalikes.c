// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause
//
// Programs whose numbers resemble a time, an interface or a counter, and some that really have one in
// an unusual form. proof_test.go says what each map proves.

#include "program.h"

#define ELEMENT(name, value_type, e) \
	MAP(name, HASH, value_type); \
	static __always_inline int use_##name(struct packet *p, value_type *e); \
	PROGRAM(name) \
	{ \
		__be32 client = p->client; \
		value_type *e = bpf_map_lookup_elem(&name, &client); \
		return e ? use_##name(p, e) : XDP_PASS; \
	} \
	static __always_inline int use_##name(struct packet *p, value_type *e)

#define VERDICT(drops) ((drops) ? XDP_DROP : XDP_PASS)

static __always_inline int put_into_packet(struct packet *p, __u32 number)
{
	__u32 *data = (__u32 *)(long)p->ctx->data;

	if ((void *)(data + 1) > (void *)(long)p->ctx->data_end)
		return XDP_DROP;
	*data = number;
	return XDP_TX;
}

// Durations.

struct settings {
	__u64 timeout, booted;
};
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct settings);
} settings SEC(".maps");

static __always_inline struct settings *setting(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&settings, &zero);
}

struct session {
	__u64 last, timeout, idled;
};
ELEMENT(own_timeout, struct session, e)
{
	__u64 now = bpf_ktime_get_ns(), idle = now - e->last;

	e->idled = idle;
	e->last = now;
	return VERDICT(idle > e->timeout);
}

ELEMENT(end_by_setting, __u64, e)
{
	struct settings *s = setting();
	__u64 now = bpf_ktime_get_ns();

	if (s && p->offends)
		*e = now + s->timeout;
	return VERDICT(now < *e);
}

ELEMENT(round_trip, __u64, e)
{
	*e = bpf_ktime_get_ns() - p->server;
	return XDP_PASS;
}

ELEMENT(longest_delay, __u64, e)
{
	return VERDICT(bpf_ktime_get_ns() - p->server > *e);
}

struct backoff {
	__u64 until, penalty;
};
ELEMENT(backoff, struct backoff, e)
{
	__u64 now = bpf_ktime_get_ns();

	if (now < e->until)
		return XDP_DROP;
	e->until = now + e->penalty;
	e->penalty += SECOND;
	return XDP_PASS;
}

// The time of day.

ELEMENT(wall_by_setting, __u64, e)
{
	struct settings *s = setting();

	if (!s)
		return XDP_PASS;
	__u64 now = bpf_ktime_get_ns() + s->booted;
	if (p->offends)
		*e = now;
	return VERDICT(now - *e < 60 * SECOND);
}

ELEMENT(wall_end, __u64, e)
{
	struct settings *s = setting();

	return VERDICT(s && bpf_ktime_get_ns() + s->booted < *e);
}

volatile const __u64 booted_seconds = 1700000000;
ELEMENT(wall_by_constant, __u64, e)
{
	__u64 now = bpf_ktime_get_ns() / SECOND + booted_seconds;

	if (p->offends)
		*e = now + 60;
	return VERDICT(now < *e);
}

ELEMENT(tai, __u64, e)
{
	__u64 now = bpf_ktime_get_tai_ns();

	if (p->offends)
		*e = now + 60 * SECOND;
	return VERDICT(now < *e);
}

volatile const __u64 no_grace;
ELEMENT(grace_of_zero, __u64, e)
{
	return VERDICT(bpf_ktime_get_ns() + no_grace < *e);
}

// The clock as a source of chance.

ELEMENT(seed, __u32, e)
{
	if (!*e)
		*e = bpf_ktime_get_ns();
	return VERDICT((*e ^ p->server) % 7);
}

ELEMENT(cookie, __u64, e)
{
	if (!*e)
		*e = bpf_ktime_get_ns();
	return put_into_packet(p, *e);
}

ELEMENT(chance, __u64, e)
{
	*e = bpf_get_prandom_u32() ^ bpf_ktime_get_ns();
	return XDP_PASS;
}

// Numbers that grow.

ELEMENT(sequence, __u32, e)
{
	return put_into_packet(p, ++*e);
}

ELEMENT(next_port, __u32, e)
{
	*e = *e >= 60000 ? 1024 : *e + 1;
	return VERDICT(*e == p->client_port);
}

ELEMENT(highest, __u32, e)
{
	if (p->server > *e)
		*e = p->server;
	return XDP_PASS;
}

ELEMENT(flags, __u32, e)
{
	*e |= p->offends ? 2 : 4;
	return XDP_PASS;
}

struct window {
	__u64 began;
	__u32 packets, dropped;
};
ELEMENT(small_window, struct window, e)
{
	__u64 now = bpf_ktime_get_ns();

	if (now - e->began > SECOND) {
		e->began = now;
		e->packets = 1;
		return XDP_PASS;
	}
	if (++e->packets <= 20)
		return XDP_PASS;
	e->dropped++;
	return XDP_DROP;
}

// Interfaces.

ELEMENT(remote_interface, __u32, e)
{
	if (p->offends)
		*e = p->server;
	return put_into_packet(p, *e);
}

ELEMENT(queue, __u32, e)
{
	*e = p->ctx->rx_queue_index;
	return XDP_PASS;
}

ELEMENT(way_out, __u32, e)
{
	return bpf_redirect(*e, 0);
}

MAP(by_interface, HASH, __u8);
PROGRAM(by_interface)
{
	__u32 index = p->ctx->ingress_ifindex;

	return VERDICT(bpf_map_lookup_elem(&by_interface, &index));
}

// Offsets that are not known.

struct ways {
	__u32 weight, out[4];
};
ELEMENT(one_of_some_ways, struct ways, e)
{
	return bpf_redirect(e->out[p->server & 3], 0);
}

struct ends {
	__u64 ends[4], number;
};
ELEMENT(one_of_some_ends, struct ends, e)
{
	return VERDICT(bpf_ktime_get_ns() < e->ends[p->server & 3]);
}

// A union, and times that no field can translate.

struct variant {
	__u32 type;
	union {
		__u64 until;
		__be32 server;
	};
};
ELEMENT(variants, struct variant, e)
{
	return VERDICT(e->type == 1 ? bpf_ktime_get_ns() < e->until : e->server == p->server);
}

ELEMENT(milliseconds, __u32, e)
{
	__u32 now = bpf_ktime_get_ns() / 1000000;

	if (p->offends)
		*e = now + 60000;
	return VERDICT(now < *e);
}

MAP(by_second, LRU_HASH, __u8);
PROGRAM(by_second)
{
	__u32 second = bpf_ktime_get_ns() / SECOND;
	__u8 seen = 1;

	bpf_map_update_elem(&by_second, &second, &seen, BPF_ANY);
	return XDP_PASS;
}
