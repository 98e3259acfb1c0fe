// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Test only: a NAT for TCP and UDP in tc, on the interface to the outside. It knows
 * nothing of mapgossip. Its settings choose among the habits of real NATs.
 *
 * connections  each packet writes its time there and counts itself, in place.
 * reverse      leads answers back to the client. Packets change nothing there.
 * bindings     with share_ports: the connections of one socket of a client have one
 *              port. The value counts them, and the last one frees the port.
 *
 * A connection ends only when it is idle: by a timer, or by a daemon. Before the NAT
 * come bans, and a limit of packets for each client. The host itself forwards packets.
 */

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define CLOCK_MONOTONIC 1
#define SECOND_NS 1000000000ULL
#define PUBLIC bpf_htonl(0xcb007101) /* 203.0.113.1, which the outside sees */
#define L4_AT (ETH_HLEN + sizeof(struct iphdr))

/* Where a new port comes from. */
enum source {
	QUEUE,	/* free_ports */
	CURSOR, /* subscribers */
};

/* How the limit knows its windows. */
enum window {
	UNLIMITED,
	START_IN_VALUE, /* rates */
	SECOND_IN_KEY,	/* slots */
};

const volatile __u64 uptime_ns; /* hosts of a test have one kernel: this sets their clocks apart */
const volatile __u64 timer_ns;	/* a timer ends a connection that is idle for so long; 0: a daemon does */
const volatile __u8 only_timer; /* packets change nothing else in a connection */
const volatile __u8 share_ports;
const volatile enum source port_source;
const volatile enum window window_kind;
const volatile __u64 window_seconds = 1;
const volatile __u64 window_packets;

/* Dropped packets. */
__u64 strays;	  /* of no connection */
__u64 collisions; /* of a new connection that got a port in use */

struct endpoint {
	__be32 address;
	__be16 port;
	__u8 protocol;
	__u8 unused;
};

struct flow {
	struct endpoint client;
	struct endpoint server;
};

struct connection {
	struct bpf_timer timer;
	__u64 last_seen;
	__u64 packets;
	__u32 ifindex; /* answers must come in there */
	__be16 port;
	__u16 unused;
};

struct binding {
	__u32 references; /* connections */
	__be16 port;
	__u16 unused;
};

struct subscriber {
	__u32 first_port;
	__u32 last_port;
	__u32 next_port;
};

struct ban {
	__u64 until;
};

struct rate {
	__u64 start;
	__u64 packets;
};

struct slot {
	__be32 client;
	__u32 second; /* of the wall clock, at which the window begins */
};

struct count {
	__u64 packets;
};

#define HASH(name, key_type, value_type)               \
	struct {                                       \
		__uint(type, BPF_MAP_TYPE_HASH);       \
		__uint(max_entries, 256);              \
		__type(key, key_type);                 \
		__type(value, value_type);             \
		__uint(pinning, LIBBPF_PIN_BY_NAME);   \
	} name SEC(".maps")

HASH(connections, struct flow, struct connection);
HASH(reverse, __be16, struct endpoint);
HASH(bindings, struct endpoint, struct binding);
HASH(subscribers, __be32, struct subscriber);
HASH(bans, __be32, struct ban);
HASH(rates, __be32, struct rate);
HASH(slots, struct slot, struct count);

struct {
	__uint(type, BPF_MAP_TYPE_QUEUE);
	__uint(max_entries, 256); /* more than there are ports, so that one can be there twice */
	__type(value, __be16);
	__uint(pinning, LIBBPF_PIN_BY_NAME);
} free_ports SEC(".maps");

static __always_inline __u64 now(void)
{
	return bpf_ktime_get_ns() + uptime_ns;
}

static __always_inline int banned(__be32 client)
{
	struct ban *ban = bpf_map_lookup_elem(&bans, &client);

	return ban && now() < ban->until;
}

/* These two count a packet, and return how many came before it in its window. */
static __always_inline __u64 count_since_start(__be32 client)
{
	struct rate first = { .start = now() }, *rate;

	bpf_map_update_elem(&rates, &client, &first, BPF_NOEXIST);
	rate = bpf_map_lookup_elem(&rates, &client);
	if (!rate)
		return 0;
	if (now() - rate->start >= window_seconds * SECOND_NS) {
		rate->start = now();
		rate->packets = 0;
	}
	return __sync_fetch_and_add(&rate->packets, 1);
}

static __always_inline __u64 count_in_slot(__be32 client)
{
	__u64 second = bpf_ktime_get_tai_ns() / SECOND_NS;
	struct slot slot = { client, second - second % window_seconds };
	struct count none = {}, *count;

	bpf_map_update_elem(&slots, &slot, &none, BPF_NOEXIST);
	count = bpf_map_lookup_elem(&slots, &slot);
	return count ? __sync_fetch_and_add(&count->packets, 1) : 0;
}

static __always_inline int over_limit(__be32 client)
{
	if (window_kind == UNLIMITED)
		return 0;
	return (window_kind == START_IN_VALUE ? count_since_start(client) : count_in_slot(client)) >= window_packets;
}

/* Returns the port that is next for a client, or 0. */
static __always_inline __be16 next_port(__be32 client)
{
	struct subscriber *subscriber;
	__be16 port = 0;

	if (port_source == QUEUE) {
		bpf_map_pop_elem(&free_ports, &port);
		return port;
	}
	subscriber = bpf_map_lookup_elem(&subscribers, &client);
	if (!subscriber)
		return 0;
	port = bpf_htons(subscriber->next_port);
	subscriber->next_port = subscriber->next_port < subscriber->last_port ? subscriber->next_port + 1 : subscriber->first_port;
	return port;
}

/* Returns the port for a new connection, or 0. */
static __always_inline __be16 take_port(const struct endpoint *client)
{
	struct binding *known = bpf_map_lookup_elem(&bindings, client);
	struct binding binding = { .references = 1 };

	if (known) {
		__sync_fetch_and_add(&known->references, 1);
		return known->port;
	}
	binding.port = next_port(client->address);
	if (!binding.port)
		return 0;
	if (bpf_map_update_elem(&reverse, &binding.port, client, BPF_NOEXIST)) {
		__sync_fetch_and_add(&collisions, 1);
		return 0;
	}
	if (share_ports)
		bpf_map_update_elem(&bindings, client, &binding, BPF_ANY);
	return binding.port;
}

static int end_connection(void *map, struct flow *flow, struct connection *connection)
{
	struct binding *binding = bpf_map_lookup_elem(&bindings, &flow->client);
	__be16 port = connection->port;

	if (!binding || __sync_fetch_and_add(&binding->references, -1) == 1) {
		bpf_map_delete_elem(&bindings, &flow->client);
		if (!bpf_map_delete_elem(&reverse, &port) && port_source == QUEUE)
			bpf_map_push_elem(&free_ports, &port, 0);
	}
	bpf_map_delete_elem(map, flow);
	return 0;
}

static __always_inline struct connection *begin_connection(const struct flow *flow, __u32 ifindex)
{
	struct connection begun = { .last_seen = now(), .ifindex = ifindex, .port = take_port(&flow->client) };
	struct connection *connection;

	if (!begun.port)
		return NULL;
	bpf_map_update_elem(&connections, flow, &begun, BPF_NOEXIST);
	connection = bpf_map_lookup_elem(&connections, flow);
	if (connection && timer_ns) {
		bpf_timer_init(&connection->timer, &connections, CLOCK_MONOTONIC);
		bpf_timer_set_callback(&connection->timer, end_connection);
	}
	return connection;
}

static __always_inline void use(struct connection *connection)
{
	if (!only_timer) {
		connection->last_seen = now();
		__sync_fetch_and_add(&connection->packets, 1);
	}
	if (timer_ns)
		bpf_timer_start(&connection->timer, timer_ns, 0); /* fails if no program has given it a callback */
}

struct packet {
	struct endpoint from;
	struct endpoint to;
	int opens; /* it may begin a connection */
};

struct flow last_stray; /* from and to, for the message of a test */

static __always_inline int stray(const struct packet *packet)
{
	last_stray = (struct flow){ packet->from, packet->to };
	__sync_fetch_and_add(&strays, 1);
	return TC_ACT_SHOT;
}

/* Returns 0 if the packet is neither TCP nor UDP. */
static __always_inline int parse(struct __sk_buff *skb, struct packet *packet)
{
	struct tcphdr l4 = {}; /* UDP has its ports at the same place */
	struct iphdr ip;

	if (skb->protocol != bpf_htons(ETH_P_IP) || bpf_skb_load_bytes(skb, ETH_HLEN, &ip, sizeof(ip)) || ip.ihl != 5)
		return 0;
	if (ip.protocol == IPPROTO_TCP)
		bpf_skb_load_bytes(skb, L4_AT, &l4, sizeof(struct tcphdr));
	else if (ip.protocol == IPPROTO_UDP)
		bpf_skb_load_bytes(skb, L4_AT, &l4, sizeof(struct udphdr));
	else
		return 0;
	packet->from = (struct endpoint){ ip.saddr, l4.source, ip.protocol, 0 };
	packet->to = (struct endpoint){ ip.daddr, l4.dest, ip.protocol, 0 };
	packet->opens = ip.protocol == IPPROTO_UDP || l4.syn;
	return 1;
}

enum side { SOURCE, DESTINATION };

/* Gives one side of a packet another address and port. */
static __always_inline int rewrite(struct __sk_buff *skb, enum side side, const struct endpoint *old, __be32 address, __be16 port)
{
	int udp = old->protocol == IPPROTO_UDP;
	__u32 sum_at = L4_AT + (udp ? offsetof(struct udphdr, check) : offsetof(struct tcphdr, check));
	__u64 flags = udp ? BPF_F_MARK_MANGLED_0 : 0;

	bpf_l4_csum_replace(skb, sum_at, old->address, address, flags | BPF_F_PSEUDO_HDR | sizeof(address));
	bpf_l4_csum_replace(skb, sum_at, old->port, port, flags | sizeof(port));
	bpf_l3_csum_replace(skb, ETH_HLEN + offsetof(struct iphdr, check), old->address, address, sizeof(address));
	bpf_skb_store_bytes(skb, ETH_HLEN + offsetof(struct iphdr, saddr) + side * sizeof(address), &address, sizeof(address), 0);
	bpf_skb_store_bytes(skb, L4_AT + side * sizeof(port), &port, sizeof(port), 0);
	return TC_ACT_OK;
}

SEC("tc")
int to_outside(struct __sk_buff *skb)
{
	struct connection *connection;
	struct packet packet;
	struct flow flow;

	if (!parse(skb, &packet))
		return TC_ACT_OK;
	if (banned(packet.from.address) || over_limit(packet.from.address))
		return TC_ACT_SHOT;
	flow = (struct flow){ packet.from, packet.to };
	connection = bpf_map_lookup_elem(&connections, &flow);
	if (!connection && !packet.opens)
		return stray(&packet);
	if (!connection)
		connection = begin_connection(&flow, skb->ifindex);
	if (!connection)
		return TC_ACT_SHOT;
	use(connection);
	return rewrite(skb, SOURCE, &packet.from, PUBLIC, connection->port);
}

SEC("tc")
int from_outside(struct __sk_buff *skb)
{
	struct connection *connection;
	struct endpoint *client;
	struct packet packet;
	struct flow flow;

	if (!parse(skb, &packet) || packet.to.address != PUBLIC)
		return TC_ACT_OK;
	client = bpf_map_lookup_elem(&reverse, &packet.to.port);
	if (!client)
		return stray(&packet);
	flow = (struct flow){ *client, packet.from };
	connection = bpf_map_lookup_elem(&connections, &flow);
	if (!connection || connection->ifindex != skb->ifindex)
		return stray(&packet);
	use(connection);
	return rewrite(skb, DESTINATION, &packet.to, flow.client.address, flow.client.port);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
