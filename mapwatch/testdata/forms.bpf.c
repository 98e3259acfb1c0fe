// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause
/* Forty ways in which packet filters, limiters and balancers use a map. */
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <bpf/bpf_helpers.h>
#include <bpf/bpf_endian.h>

#define NSEC_PER_MSEC	1000000ULL
#define NSEC_PER_SEC	1000000000ULL
#define AF_INET		2
#define FIN		0x01
#define SYN		0x02
#define RST		0x04
#define ACK		0x10

#define MAP(name, kind, key_t, value_t)					\
	struct {							\
		__uint(type, BPF_MAP_TYPE_##kind);			\
		__uint(max_entries, 64);				\
		__uint(map_flags, BPF_MAP_TYPE_##kind ==		\
		       BPF_MAP_TYPE_LPM_TRIE ? BPF_F_NO_PREALLOC : 0);	\
		__type(key, key_t);					\
		__type(value, value_t);					\
	} name SEC(".maps")

/* A program whose body sees each TCP or UDP packet, parsed, as p. */
#define PROG(name, sec, ctx_t, pass)					\
	static __always_inline int do_##name(ctx_t *, struct pkt *);	\
	SEC(sec) int name(ctx_t *ctx)					\
	{								\
		struct pkt p = {};					\
									\
		if (parse((void *)(long)ctx->data,			\
			  (void *)(long)ctx->data_end, &p))		\
			return pass;					\
		return do_##name(ctx, &p);				\
	}								\
	static __always_inline int do_##name(ctx_t *ctx, struct pkt *p)
#define XDP(name)	PROG(name, "xdp", struct xdp_md, XDP_PASS)
#define TC(name)	PROG(name, "tc", struct __sk_buff, TC_ACT_OK)

struct flow {
	__be32 saddr, daddr;
	__be16 sport, dport;
};

struct prefix {
	__u32 bits;
	__be32 addr;
};

struct mac {
	__u8 addr[ETH_ALEN];
};

struct pkt {
	struct flow flow;
	struct mac smac;
	__u16 len;
	__u32 seq;
	__u8 proto, ttl, tos, flags;
};

const volatile __u64 idle_ns = 30 * NSEC_PER_SEC;
const volatile __u64 bytes_per_sec = 1250000;
const volatile __u32 uplink_ifindex = 2;
const volatile __u32 nr_backends = 4;

static __always_inline int parse(void *data, void *end, struct pkt *p)
{
	struct ethhdr *eth = data;
	struct iphdr *ip = (void *)(eth + 1);
	struct tcphdr *tcp = (void *)(ip + 1);

	if ((void *)tcp + 8 > end || eth->h_proto != bpf_htons(ETH_P_IP) || ip->ihl != 5)
		return -1;
	__builtin_memcpy(&p->smac, eth->h_source, ETH_ALEN);
	p->flow = (struct flow){ ip->saddr, ip->daddr, tcp->source, tcp->dest };
	p->len = bpf_ntohs(ip->tot_len);
	p->proto = ip->protocol;
	p->ttl = ip->ttl;
	p->tos = ip->tos;
	if (p->proto == IPPROTO_UDP)
		return 0;
	if (p->proto != IPPROTO_TCP || (void *)(tcp + 1) > end)
		return -1;
	p->seq = bpf_ntohl(tcp->seq);
	p->flags = ((__u8 *)tcp)[13];
	return 0;
}

static __always_inline void *at(void *map, __u32 index)
{
	return bpf_map_lookup_elem(map, &index);
}

static __always_inline void *lookup_or_init(void *map, const void *key, const void *init)
{
	void *value = bpf_map_lookup_elem(map, key);

	if (value)
		return value;
	bpf_map_update_elem(map, key, init, BPF_NOEXIST);
	return bpf_map_lookup_elem(map, key);
}

static __always_inline __u32 now_sec(void)
{
	return bpf_ktime_get_ns() / NSEC_PER_SEC;
}

/* 1: Drops a source until the moment that user space has set for it. */
MAP(ban_until, HASH, __be32, __u64);
XDP(timed_ban)
{
	__u64 *until = bpf_map_lookup_elem(&ban_until, &p->flow.saddr);

	return until && bpf_ktime_get_ns() < *until ? XDP_DROP : XDP_PASS;
}

/* 2: Spends one token on each SYN and adds ten of them after each second. */
struct bucket {
	__u64 refilled;
	__u32 tokens, burst;
};
MAP(syn_bucket, LRU_HASH, __be32, struct bucket);
XDP(syn_limit)
{
	__u64 now = bpf_ktime_get_ns();
	struct bucket *b, full = { now, 50, 50 };

	b = lookup_or_init(&syn_bucket, &p->flow.saddr, &full);
	if (!b || p->flags != SYN)
		return XDP_PASS;
	if (now - b->refilled >= NSEC_PER_SEC) {
		b->tokens = b->tokens + 10 > b->burst ? b->burst : b->tokens + 10;
		b->refilled = now;
	}
	if (!b->tokens)
		return XDP_DROP;
	b->tokens--;
	return XDP_PASS;
}

/* 3: Counts packets and bytes on each CPU, apart for TCP and UDP. */
struct traffic {
	__u64 packets, bytes;
};
struct l4_traffic {
	struct traffic tcp, udp;
};
MAP(dscp_stats, PERCPU_ARRAY, __u32, struct l4_traffic);
XDP(dscp_account)
{
	struct l4_traffic *s = at(&dscp_stats, p->tos >> 2);
	struct traffic *t;

	if (!s)
		return XDP_PASS;
	t = p->proto == IPPROTO_TCP ? &s->tcp : &s->udp;
	t->packets++;
	t->bytes += p->len;
	return XDP_PASS;
}

/* 4: Learns behind which port a station is and in which second it spoke. */
struct station {
	__u32 seen;
	__u16 port, vlan;
};
MAP(bridge_fdb, LRU_HASH, struct mac, struct station);
TC(bridge_learn)
{
	struct station s = { now_sec(), ctx->ingress_ifindex, ctx->vlan_tci & 0xfff };

	bpf_map_update_elem(&bridge_fdb, &p->smac, &s, BPF_ANY);
	return TC_ACT_OK;
}

/* 5: Sums the bytes of each protocol on each interface atomically. */
struct link_key {
	__u32 proto, ifindex;
};
MAP(link_bytes, HASH, struct link_key, __u64);
TC(link_account)
{
	struct link_key key = { p->proto, ctx->ifindex };
	__u64 len = ctx->len, *sum = bpf_map_lookup_elem(&link_bytes, &key);

	if (sum)
		__sync_fetch_and_add(sum, len);
	else
		bpf_map_update_elem(&link_bytes, &key, &len, BPF_NOEXIST);
	return TC_ACT_OK;
}

/* 6: Extends the life of a connection in a function of its own. */
struct conn {
	__u32 mark, closing;
	__u64 expires;
};
MAP(conntrack, LRU_HASH, struct flow, struct conn);
static __noinline void conn_refresh(struct conn *c, __u64 timeout)
{
	c->expires = bpf_ktime_get_ns() + timeout;
}

TC(conn_track)
{
	struct conn init = { ctx->mark }, *c = lookup_or_init(&conntrack, &p->flow, &init);

	if (!c)
		return TC_ACT_SHOT;
	if (p->flags & (FIN | RST))
		c->closing = 1;
	conn_refresh(c, c->closing ? NSEC_PER_SEC : idle_ns);
	return TC_ACT_OK;
}

/* 7: Keeps a histogram of the packet sizes of each destination. */
struct histogram {
	__u32 tenant, buckets[8];
};
MAP(size_histogram, HASH, __be32, struct histogram);
XDP(size_account)
{
	struct histogram *h = bpf_map_lookup_elem(&size_histogram, &p->flow.daddr);

	if (h)
		h->buckets[p->len >= 1792 ? 7 : p->len / 256]++;
	return XDP_PASS;
}

/* 8: Adds a strike, up to 255, to a copy on the stack and writes it back. */
struct offender {
	__be16 port;
	__u8 flags, strikes;
};
MAP(scan_strikes, LRU_HASH, __be32, struct offender);
XDP(scan_detect)
{
	struct offender o = {}, *old = bpf_map_lookup_elem(&scan_strikes, &p->flow.saddr);

	if ((p->flags & (SYN | FIN)) != (SYN | FIN))
		return XDP_PASS;
	if (old)
		o = *old;
	if (o.strikes < 255)
		o.strikes++;
	o.port = p->flow.dport;
	o.flags = p->flags;
	bpf_map_update_elem(&scan_strikes, &p->flow.saddr, &o, BPF_ANY);
	return XDP_DROP;
}

/* 9: Paces a destination by giving each packet a time of departure. */
MAP(next_departure, HASH, __be32, __u64);
TC(pace)
{
	__u64 *next = bpf_map_lookup_elem(&next_departure, &p->flow.daddr);
	__u64 now = bpf_ktime_get_ns(), when;

	if (!next)
		return TC_ACT_OK;
	when = *next > now ? *next : now;
	if (when - now > 2 * NSEC_PER_SEC)
		return TC_ACT_SHOT;
	*next = when + ctx->len * NSEC_PER_SEC / bytes_per_sec;
	ctx->tstamp = when;
	return TC_ACT_OK;
}

/* 10: Blocks a network until a second set by user space, or for ever if it is 0. */
struct block {
	__u32 reason, until;
};
MAP(blocked_nets, LPM_TRIE, struct prefix, struct block);
static __noinline int in_force(__u32 until)
{
	return !until || (__s32)(until - now_sec()) > 0;
}

XDP(net_block)
{
	struct prefix key = { 32, p->flow.saddr };
	struct block *b = bpf_map_lookup_elem(&blocked_nets, &key);

	return b && in_force(b->until) ? XDP_DROP : XDP_PASS;
}

/* 11: Allows four attempts a minute by keeping their times in a ring. */
struct attempts {
	__u64 stamps[4];
	__u32 head;
};
MAP(ssh_attempts, LRU_HASH, __be32, struct attempts);
XDP(ssh_limit)
{
	struct attempts none = {}, *a = lookup_or_init(&ssh_attempts, &p->flow.saddr, &none);
	__u64 now = bpf_ktime_get_ns();

	if (!a || p->flags != SYN || p->flow.dport != bpf_htons(22))
		return XDP_PASS;
	if (now - a->stamps[a->head & 3] < 60 * NSEC_PER_SEC)
		return XDP_DROP;
	a->stamps[a->head & 3] = now;
	a->head = (a->head + 1) & 3;
	return XDP_PASS;
}

/* 12: Takes each packet off a prepaid volume that stops at zero. */
struct quota {
	__u64 customer, remaining;
};
MAP(prepaid, HASH, __be32, struct quota);
static __noinline __u64 sub_floor(__u64 a, __u64 b)
{
	return a > b ? a - b : 0;
}

TC(prepaid_charge)
{
	struct quota *q = bpf_map_lookup_elem(&prepaid, &p->flow.saddr);

	if (!q)
		return TC_ACT_SHOT;
	q->remaining = sub_floor(q->remaining, ctx->len);
	return q->remaining ? TC_ACT_OK : TC_ACT_SHOT;
}

/* 13: Caches the answer of the routing table for each destination. */
struct route {
	__u8 dmac[ETH_ALEN];
	__u32 oif;
};
MAP(route_cache, LRU_HASH, __be32, struct route);
XDP(route_learn)
{
	struct bpf_fib_lookup fib = { .family = AF_INET, .ifindex = ctx->ingress_ifindex };
	struct route r = {};

	fib.ipv4_dst = p->flow.daddr;
	if (bpf_fib_lookup(ctx, &fib, sizeof(fib), 0) != BPF_FIB_LKUP_RET_SUCCESS)
		return XDP_PASS;
	__builtin_memcpy(r.dmac, fib.dmac, ETH_ALEN);
	r.oif = fib.ifindex;
	bpf_map_update_elem(&route_cache, &p->flow.daddr, &r, BPF_ANY);
	return XDP_PASS;
}

/* 14: Counts the packets of a source under a key that holds the minute. */
struct minute_key {
	__be32 addr;
	__u32 minute;
};
MAP(minute_hits, LRU_PERCPU_HASH, struct minute_key, __u32);
XDP(minute_limit)
{
	struct minute_key key = { p->flow.saddr, now_sec() / 60 };
	__u32 *old = bpf_map_lookup_elem(&minute_hits, &key), hits = old ? *old + 1 : 1;

	bpf_map_update_elem(&minute_hits, &key, &hits, BPF_ANY);
	return hits > 6000 ? XDP_DROP : XDP_PASS;
}

/* 15: Gives a new connection to the backend that has the fewest. */
struct backend {
	__be32 addr;
	__u16 port, active;
};
MAP(backend_load, ARRAY, __u32, struct backend);
TC(least_conn)
{
	struct backend *b, *best = NULL;

	for (__u32 i = 0; i < nr_backends && i < 8; i++) {
		b = at(&backend_load, i);
		if (b && (!best || b->active < best->active))
			best = b;
	}
	if (best && p->flags == SYN) {
		best->active++;
		ctx->mark = best->addr;
	}
	return TC_ACT_OK;
}

/* 16: Admits a guest for a set time after the login that user space noted. */
struct guest {
	__u64 account, login_ms;
};
MAP(portal_guests, HASH, struct mac, struct guest);
MAP(portal_stay_ms, ARRAY, __u32, __u32);
XDP(portal)
{
	struct guest *g = bpf_map_lookup_elem(&portal_guests, &p->smac);
	__u32 *stay = at(&portal_stay_ms, 0);

	if (!g || !stay || bpf_ktime_get_ns() / NSEC_PER_MSEC - g->login_ms > *stay)
		return XDP_DROP;
	return XDP_PASS;
}

/* 17: Limits a port to a number of packets in a fixed window, under a lock. */
struct window {
	struct bpf_spin_lock lock;
	__u32 limit, epoch, count;
};
MAP(port_window, HASH, __be16, struct window);
TC(window_limit)
{
	struct window *w = bpf_map_lookup_elem(&port_window, &p->flow.dport);
	__u32 epoch = bpf_ktime_get_ns() >> 30, count;

	if (!w)
		return TC_ACT_OK;
	bpf_spin_lock(&w->lock);
	count = w->epoch == epoch ? w->count + 1 : 1;
	w->count = count;
	w->epoch = epoch;
	bpf_spin_unlock(&w->lock);
	return count > w->limit ? TC_ACT_SHOT : TC_ACT_OK;
}

/* 18: Notes where and when a handshake began, in a record that a function fills. */
struct origin {
	__u32 ifindex, usec;
};
struct handshake {
	__u32 isn;
	struct origin first;
};
MAP(handshakes, LRU_HASH, struct flow, struct handshake);
static __noinline void fill_origin(struct xdp_md *ctx, struct origin *o)
{
	o->ifindex = ctx->ingress_ifindex;
	o->usec = bpf_ktime_get_ns() / 1000;
}

XDP(handshake_note)
{
	struct handshake h = { .isn = p->seq };

	fill_origin(ctx, &h.first);
	if (p->flags == SYN)
		bpf_map_update_elem(&handshakes, &p->flow, &h, BPF_NOEXIST);
	return XDP_PASS;
}

/* 19: Lets a packet through if one of the passes from user space covers it now. */
struct passes {
	__be16 port[4];
	__u64 valid_to[4];
};
MAP(port_passes, HASH, __be32, struct passes);
XDP(pass_check)
{
	struct passes *v = bpf_map_lookup_elem(&port_passes, &p->flow.saddr);
	__u64 now = bpf_ktime_get_ns();

	for (int i = 0; v && i < 4; i++)
		if (v->port[i] == p->flow.dport && v->valid_to[i] >= now)
			return XDP_PASS;
	return XDP_DROP;
}

/* 20: Hands out the source ports of an address in turn, wrapping at the end. */
struct port_pool {
	__u16 low, high, next;
};
MAP(nat_ports, HASH, __be32, struct port_pool);
TC(nat_allocate)
{
	struct port_pool *pool = bpf_map_lookup_elem(&nat_ports, &p->flow.saddr);

	if (!pool || p->flags != SYN)
		return TC_ACT_OK;
	ctx->mark = pool->next;
	pool->next = pool->next >= pool->high ? pool->low : pool->next + 1;
	return TC_ACT_OK;
}

/* 21: Drops listed sources and counts the drops under the listed reason. */
MAP(deny_list, HASH, __be32, __u64);
MAP(deny_drops, PERCPU_ARRAY, __u32, __u64);
XDP(deny)
{
	__u64 *drops, *reason = bpf_map_lookup_elem(&deny_list, &p->flow.saddr);

	if (!reason)
		return XDP_PASS;
	drops = at(&deny_drops, *reason);
	if (drops)
		*drops += 1;
	return XDP_DROP;
}

/* 22: Drops a query that follows the last one sooner than the settings allow. */
struct dns_settings {
	__u64 min_gap_ns;
	__u32 enabled;
};
MAP(dns_settings, ARRAY, __u32, struct dns_settings);
MAP(dns_last_query, LRU_HASH, __be32, __u64);
XDP(dns_limit)
{
	__u64 now = bpf_ktime_get_ns(), *last = at(&dns_last_query, p->flow.saddr);
	struct dns_settings *cfg = at(&dns_settings, 0);

	if (cfg && cfg->enabled && last && now - *last < cfg->min_gap_ns)
		return XDP_DROP;
	bpf_map_update_elem(&dns_last_query, &p->flow.saddr, &now, BPF_ANY);
	return XDP_PASS;
}

/* 23: Jails whoever touches a trap port for the seconds set for that port. */
MAP(trap_settings, HASH, __be16, __u32);
MAP(trap_jail, LRU_HASH, __be32, __u64);
XDP(trap)
{
	__u32 *seconds = bpf_map_lookup_elem(&trap_settings, &p->flow.dport);
	__u64 now = bpf_ktime_get_ns(), until, *jailed;

	if (seconds) {
		until = now + *seconds * NSEC_PER_SEC;
		bpf_map_update_elem(&trap_jail, &p->flow.saddr, &until, BPF_ANY);
	}
	jailed = bpf_map_lookup_elem(&trap_jail, &p->flow.saddr);
	return jailed && now < *jailed ? XDP_DROP : XDP_PASS;
}

/* 24: Learns the MAC address of each source that is not behind the uplink. */
MAP(neighbours, LRU_HASH, __be32, struct mac);
XDP(neighbour_learn)
{
	if (ctx->ingress_ifindex != uplink_ifindex)
		bpf_map_update_elem(&neighbours, &p->flow.saddr, &p->smac, BPF_ANY);
	return XDP_PASS;
}

/* 25: Pins a flow to the backend that the hash of its addresses selects. */
MAP(flow_backend, LRU_HASH, struct flow, __u32);
static __noinline __u32 flow_hash(const struct flow *f)
{
	return ((f->saddr + f->daddr) * 0x9e3779b1 + f->sport + f->dport) >> 8;
}

TC(sticky_balance)
{
	__u32 pick = flow_hash(&p->flow) % nr_backends;
	__u32 *backend = lookup_or_init(&flow_backend, &p->flow, &pick);

	ctx->mark = backend ? *backend : pick;
	return TC_ACT_OK;
}

/* 26: Collects the TCP flags that a flow has shown. */
MAP(flags_seen, LRU_PERCPU_HASH, struct flow, __u8);
XDP(flags_collect)
{
	__u8 *seen = lookup_or_init(&flags_seen, &p->flow, &p->flags);

	if (seen)
		*seen |= p->flags;
	return XDP_PASS;
}

/* 27: Keeps the longest packet and the lowest TTL of a source, through a copy. */
struct extremes {
	__u16 max_len, min_ttl;
};
MAP(path_extremes, LRU_HASH, __be32, struct extremes);
XDP(path_watch)
{
	struct extremes *old = bpf_map_lookup_elem(&path_extremes, &p->flow.saddr);
	struct extremes e = old ? *old : (struct extremes){ 0, 255 };

	e.max_len = p->len > e.max_len ? p->len : e.max_len;
	e.min_ttl = p->ttl < e.min_ttl ? p->ttl : e.min_ttl;
	bpf_map_update_elem(&path_extremes, &p->flow.saddr, &e, BPF_ANY);
	return XDP_PASS;
}

/* 28: Stores the sequence number that follows a packet and marks packets behind it. */
MAP(expected_seq, LRU_HASH, struct flow, __u32);
TC(reorder_mark)
{
	__u32 *next = lookup_or_init(&expected_seq, &p->flow, &p->seq);

	if (!next || p->proto != IPPROTO_TCP)
		return TC_ACT_OK;
	if ((__s32)(p->seq - *next) < 0)
		ctx->mark = 1;
	else
		*next = p->seq + p->len - sizeof(struct iphdr) - sizeof(struct tcphdr);
	return TC_ACT_OK;
}

/* 29: Applies the rule of a network and reports it with the time and the interface. */
struct acl_rule {
	__u32 id;
	__u8 drop, log;
};
struct acl_event {
	__u64 when;
	__u32 ifindex, rule;
};
MAP(acl_rules, LPM_TRIE, struct prefix, struct acl_rule);
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 65536);
} acl_events SEC(".maps");
XDP(acl)
{
	struct acl_event e = { bpf_ktime_get_ns(), ctx->ingress_ifindex };
	struct prefix key = { 32, p->flow.saddr };
	struct acl_rule *r = bpf_map_lookup_elem(&acl_rules, &key);

	if (!r)
		return XDP_PASS;
	e.rule = r->id;
	if (r->log)
		bpf_ringbuf_output(&acl_events, &e, sizeof(e), 0);
	return r->drop ? XDP_DROP : XDP_PASS;
}

/* 30: Passes a packet if the pause before it pays for its length under a tariff. */
struct tariff {
	__u64 bytes_per_ms, burst;
};
MAP(tariff_settings, ARRAY, __u32, struct tariff);
MAP(tariff_last, HASH, __be32, __u64);
TC(tariff_police)
{
	__u64 now = bpf_ktime_get_ns(), allowed, *last = at(&tariff_last, p->flow.saddr);
	struct tariff *t = at(&tariff_settings, p->tos >> 2);

	if (!t || !last)
		return TC_ACT_OK;
	allowed = (now - *last) * t->bytes_per_ms / NSEC_PER_MSEC;
	if (ctx->len > (allowed < t->burst ? allowed : t->burst))
		return TC_ACT_SHOT;
	*last = now;
	return TC_ACT_OK;
}

/* 31: Follows the state of a TCP connection through named states. */
enum conn_state { CLOSED, OPENING, OPEN, CLOSING };
MAP(tcp_states, LRU_HASH, struct flow, enum conn_state);
XDP(state_filter)
{
	enum conn_state closed = CLOSED, *s = lookup_or_init(&tcp_states, &p->flow, &closed);

	if (!s || p->proto != IPPROTO_TCP)
		return XDP_PASS;
	if (p->flags & RST)
		*s = CLOSED;
	else if (*s == CLOSED && p->flags == SYN)
		*s = OPENING;
	else if (*s == OPENING && (p->flags & ACK))
		*s = OPEN;
	else if (*s == OPEN && (p->flags & FIN))
		*s = CLOSING;
	return *s == CLOSED ? XDP_DROP : XDP_PASS;
}

/* 32: Flags a source for good when it sends too many packets within a second. */
struct burst {
	__u32 second, packets;
};
MAP(flooders, HASH, __be32, __u32);
MAP(flood_meter, LRU_HASH, __be32, struct burst);
XDP(flood_flag)
{
	struct burst *b, fresh = { now_sec(), 0 };
	__u32 yes = 1;

	b = lookup_or_init(&flood_meter, &p->flow.saddr, &fresh);
	if (b && b->second != fresh.second)
		*b = fresh;
	if (b && ++b->packets > 10000)
		bpf_map_update_elem(&flooders, &p->flow.saddr, &yes, BPF_ANY);
	return bpf_map_lookup_elem(&flooders, &p->flow.saddr) ? XDP_DROP : XDP_PASS;
}

/* 33: Sets a bit for each of the low ports that a source has tried. */
struct port_set {
	__u64 words[4];
};
MAP(ports_tried, LRU_HASH, __be32, struct port_set);
XDP(port_note)
{
	struct port_set none = {}, *s = lookup_or_init(&ports_tried, &p->flow.saddr, &none);
	__u16 port = bpf_ntohs(p->flow.dport);

	if (s && port < 256)
		s->words[(port / 64) & 3] |= 1ULL << (port % 64);
	return XDP_PASS;
}

/* 34: Keeps the transmit timestamp that an NTP server put into its last answer. */
struct ntp_stamp {
	__be32 seconds, fraction;
};
MAP(ntp_answers, LRU_HASH, __be32, struct ntp_stamp);
TC(ntp_watch)
{
	struct ntp_stamp stamp;

	if (p->proto != IPPROTO_UDP || p->flow.sport != bpf_htons(123))
		return TC_ACT_OK;
	if (!bpf_skb_load_bytes(ctx, ETH_HLEN + 20 + 8 + 40, &stamp, sizeof(stamp)))
		bpf_map_update_elem(&ntp_answers, &p->flow.saddr, &stamp, BPF_ANY);
	return TC_ACT_OK;
}

/* 35: Stores the last peer and the last activity of a host through one function. */
MAP(last_peer, LRU_HASH, __be32, __u32);
MAP(last_active, LRU_HASH, __be32, __u32);
static __noinline long remember(void *map, __be32 host, __u32 value)
{
	return bpf_map_update_elem(map, &host, &value, BPF_ANY);
}

XDP(host_watch)
{
	remember(&last_active, p->flow.saddr, now_sec());
	remember(&last_peer, p->flow.saddr, p->flow.daddr);
	return XDP_PASS;
}

/* 36: Takes the servers of a service in turn, with the turn kept for each CPU. */
struct service {
	__u32 count;
	__be32 servers[4];
};
MAP(services, HASH, __be32, struct service);
MAP(service_turn, PERCPU_ARRAY, __u32, __u32);
TC(round_robin)
{
	struct service *s = bpf_map_lookup_elem(&services, &p->flow.daddr);
	__u32 *turn = at(&service_turn, 0);

	if (s && turn && s->count)
		ctx->mark = s->servers[(*turn)++ % s->count & 3];
	return TC_ACT_OK;
}

/* 37: Adds the price that is set for a port to the bill of the source. */
struct price {
	__u64 per_packet, per_byte;
};
MAP(port_prices, HASH, __be16, struct price);
MAP(bills, PERCPU_HASH, __be32, __u64);
TC(billing)
{
	struct price *price = bpf_map_lookup_elem(&port_prices, &p->flow.dport);
	__u64 zero = 0, *bill = lookup_or_init(&bills, &p->flow.saddr, &zero);

	if (price && bill)
		*bill += price->per_packet + price->per_byte * ctx->len;
	return TC_ACT_OK;
}

/* 38: Ends a flow that was idle for longer than the timeout set for its kind. */
struct timeouts {
	__u16 seconds[2];
};
MAP(idle_settings, ARRAY, __u32, struct timeouts);
MAP(idle_since, LRU_HASH, struct flow, __u64);
static __noinline int timed_out(__u64 since, __u64 now, __u32 seconds)
{
	return since + seconds * NSEC_PER_SEC < now;
}

XDP(idle_expire)
{
	__u64 now = bpf_ktime_get_ns(), *since = lookup_or_init(&idle_since, &p->flow, &now);
	struct timeouts *t = at(&idle_settings, 0);

	if (!since || !t || timed_out(*since, now, t->seconds[p->proto == IPPROTO_TCP]))
		return XDP_DROP;
	*since = now;
	return XDP_PASS;
}

/* 39: Opens the way back for a client whose lease of a public address still runs. */
struct lease {
	__u64 ends;
	__be32 public_addr;
};
struct reply {
	struct flow client;
	__be32 public_addr;
};
MAP(nat_replies, LRU_HASH, struct flow, struct reply);
MAP(nat_leases, HASH, __be32, struct lease);
TC(nat_open)
{
	struct lease *l = bpf_map_lookup_elem(&nat_leases, &p->flow.saddr);
	struct reply r = { p->flow };
	struct flow back;

	if (!l || l->ends < bpf_ktime_get_ns())
		return TC_ACT_SHOT;
	r.public_addr = l->public_addr;
	back = (struct flow){ p->flow.daddr, r.public_addr, p->flow.dport, p->flow.sport };
	bpf_map_update_elem(&nat_replies, &back, &r, BPF_ANY);
	return TC_ACT_OK;
}

/* 40: Walks a chain of port ranges and counts the matches of each interface. */
struct range_rule {
	__u16 low, high;
	__u32 verdict;
};
MAP(rule_chain, ARRAY, __u32, struct range_rule);
MAP(rule_matches, PERCPU_HASH, __u32, __u64);
XDP(chain_walk)
{
	__u16 port = bpf_ntohs(p->flow.dport);
	__u32 ifindex = ctx->ingress_ifindex;
	__u64 zero = 0, *matches = lookup_or_init(&rule_matches, &ifindex, &zero);

	for (__u32 i = 0; matches && i < 32; i++) {
		struct range_rule *r = at(&rule_chain, i);

		if (r && port >= r->low && port <= r->high) {
			++*matches;
			return r->verdict ? XDP_PASS : XDP_DROP;
		}
	}
	return XDP_PASS;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
