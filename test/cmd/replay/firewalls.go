package main

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cilium/ebpf"
)

// autoXDP is the host firewall of Kookiejarz/Auto_XDP: packets to an open port pass if their
// connection began with a SYN. A value is the time of a recent packet, with a flag in its highest
// bit. Its daemon deletes by age.
func autoXDP() program {
	const halfOpen = 1 << 63
	return program{
		object: "auto-xdp.o", out: "xdp_port_whitelist",
		pins: pins{all: true, tables: true},
		setup: func(h *host) error {
			const privateSources = uint32(1) // are allowed
			return errors.Join(h.put("tcp_whitelist", uint32(443), uint32(1)), h.put("xdp_runtime_cfg", uint32(0), fields(64, privateSources, 4)))
		},
		clean: func(h *host) error {
			old := func(m *ebpf.Map) error {
				return sweep(m, func(_, value []byte) bool {
					return int64(now()-binary.NativeEndian.Uint64(value)&^halfOpen) > int64(5*time.Minute)
				})
			}
			return errors.Join(h.with("tcp_ct4", old), h.with("tcp_ct6", old))
		},
		connect: to("203.0.113.1:443"), connect6: to6("[2001:db8:1::1]:443"),
	}
}

// minecraft is Outfluencer/Minecraft-XDP-eBPF: a connection passes once it has sent a valid login.
// A bpf_timer ends it when its counter of packets stands still, and another one ends the windows of
// a limit for SYNs.
func minecraft() program {
	const sequence = ethernetBytes + 20 + 4 // where a frame has that number of TCP
	return program{
		object: "minecraft-xdp.o", out: "minecraft_filter",
		pins: pins{none: true},
		set: map[string]any{"START_PORT": uint32(25565), "END_PORT": uint32(25565), "HIT_COUNT": uint32(10),
			"HIT_COUNT_RESET_NS": uint64(3 * time.Second), "PLAYER_IDLE_NS": uint64(time.Minute)},
		admit: func(h *host, f flow) error {
			const handshake, login = "\x0e\x00\x2f\x08mc.local\x63\xdd\x02", "\x07\x00\x05Steve"
			if _, err := pass(h.out, frame(f, syn, "")); err != nil {
				return err
			}
			_, err := pass(h.out, slices.Replace(frame(f, psh|ack, handshake+login), sequence, sequence+4, 0, 0, 0, 2))
			return err
		},
		connect: ofMany("203.0.113.1:25565"),
	}
}

// zfw is the firewall of netfoundry/zfw, for tc, with masquerading. Its maps have no types, and
// their keys have the interface. Of the chain of programs for packets that leave, the last one
// keeps the state.
func zfw() program {
	return program{
		object: "zfw-egress.o", out: "bpf_sk_splice6", answers: "zfw-ingress.o", in: "bpf_sk_splice",
		pins: pins{tables: true},
		setup: func(h *host) error {
			const ipv6, masquerade = true, true
			return errors.Join(h.put("diag_map", device(), fields(10, ipv6, 1, masquerade, 2)),
				h.put("ifindex_ip6_map", device(), fields(16, address("2001:db8:2::1"), 9*16, uint8(1), 3)),
				h.put("ifindex_ip_map", device(), fields(address("203.0.113.1"), 36+16, uint8(1), 3)))
		},
		connect6: to6("[2001:db8:1::1]:443"),
	}
}

// netxfw is the host firewall netxfw/netxfw: a program for tc notes the connections that leave, and
// one for XDP lets their answers in for an hour after the last packet. Both read their settings
// from global variables, which they copy from a map now and then.
func netxfw() program {
	entries := make(map[string]uint32)
	for _, name := range []string{"static_blacklist", "dynamic_blacklist"} {
		entries[name] = 65536
	}
	return program{
		object: "netxfw.o", out: "tc_egress", in: "xdp_firewall", entries: entries,
		pins: pins{tables: true, list: []string{"conntrack_map", "static_blacklist", "dynamic_blacklist", "critical_blacklist", "whitelist", "rule_map",
			"top_drop_map", "top_pass_map", "stats_global_map", "ratelimit_map", "global_config", "jmp_table", "xsk_map"}},
		setup: func(h *host) error {
			const deny, tracking, timeout, version, copiedEvery = uint32(0), uint32(3), uint32(4), uint32(8), 1024
			faults := errors.Join(h.put("global_config", deny, uint64(1)), h.put("global_config", tracking, uint64(1)),
				h.put("global_config", timeout, uint64(time.Hour)), h.put("global_config", version, uint64(1)))
			for range copiedEvery * ebpf.MustPossibleCPU() { // packets that the host has had before
				_, err := pass(h.in, make([]byte, 64))
				faults = errors.Join(faults, err)
			}
			return faults
		},
		connect6: to6("[2001:db8:1::1]:443"),
	}
}

// tcpTracker is the firewall of shreeshjha/project-NC, in XDP: it follows the states of TCP, and an
// element says when it ends.
func tcpTracker() program {
	return program{
		object: "tcp-tracker.o", out: "xdp_conntrack_prog", in: "xdp_conntrack_prog",
		pins:      pins{none: true},
		constants: func() map[string]any { return map[string]any{"conntrack_cfg": fields(4, device(), device())} },
	}
}
