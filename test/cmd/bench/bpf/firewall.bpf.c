// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Test only: a TCP firewall that is hard to replicate. A SYN from the inside inserts
 * an element, and the reply changes its state through the pointer, which no hook
 * sees. A host with a missing or stale element drops the connection's data.
 *
 * Only a reset deletes an element. Packets other than TCP over IPv4 without IP
 * options pass unchecked.
 */

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

struct tuple {
	__be32 client, server;
	__be16 client_port, server_port;
};

enum state {
	SYN_SENT = 1,
	ESTABLISHED,
};

struct connection {
	enum state state;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__type(key, struct tuple);
	__type(value, struct connection);
} connections SEC(".maps");

static __always_inline int filter(struct __sk_buff *skb, int inside)
{
	struct connection opened = { SYN_SENT }, *known;
	struct tuple key;
	struct tcphdr tcp;
	struct iphdr ip;

	if (skb->protocol != bpf_htons(ETH_P_IP) ||
	    bpf_skb_load_bytes(skb, ETH_HLEN, &ip, sizeof(ip)) ||
	    ip.protocol != IPPROTO_TCP || ip.ihl != 5 ||
	    bpf_skb_load_bytes(skb, ETH_HLEN + sizeof(ip), &tcp, sizeof(tcp)))
		return TC_ACT_OK;
	if (inside)
		key = (struct tuple){ ip.saddr, ip.daddr, tcp.source, tcp.dest };
	else
		key = (struct tuple){ ip.daddr, ip.saddr, tcp.dest, tcp.source };

	if (inside && tcp.syn && !tcp.ack)
		return bpf_map_update_elem(&connections, &key, &opened, BPF_ANY) ? TC_ACT_SHOT : TC_ACT_OK;
	known = bpf_map_lookup_elem(&connections, &key);
	if (!known)
		return TC_ACT_SHOT;
	if (tcp.rst) {
		bpf_map_delete_elem(&connections, &key);
		return TC_ACT_OK;
	}
	if (!inside && tcp.syn && tcp.ack)
		known->state = ESTABLISHED;
	return known->state == ESTABLISHED ? TC_ACT_OK : TC_ACT_SHOT;
}

SEC("tc")
int from_inside(struct __sk_buff *skb)
{
	return filter(skb, 1);
}

SEC("tc")
int from_outside(struct __sk_buff *skb)
{
	return filter(skb, 0);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
