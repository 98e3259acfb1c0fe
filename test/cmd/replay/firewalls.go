package main

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cilium/ebpf"
)

// autoXDP is the host firewall of Kookiejarz/Auto_XDP: packets to an open port pass if their connection began with a SYN. A value
// is the time of a recent packet, with a flag in its highest bit. Its daemon deletes by age.
func autoXDP() program {
	const halfOpen = 1 << 63
	return program{
		object: "auto-xdp.o", out: "xdp_port_whitelist",
		setup: func(h *host) error {
			const privateSources = uint32(1) // are allowed
			return errors.Join(h.put("tcp_whitelist", uint32(443), uint32(1)), h.put("xdp_runtime_cfg", uint32(0), fields(64, privateSources, 4)))
		},
		clean: func(h *host) error {
			return h.with("tcp_ct4", func(m *ebpf.Map) error {
				return sweep(m, func(_, value []byte) bool {
					return int64(now()-binary.NativeEndian.Uint64(value)&^halfOpen) > int64(5*time.Minute)
				})
			})
		},
		connect: to("203.0.113.1:443"),
	}
}

// minecraft is Outfluencer/Minecraft-XDP-eBPF: a connection passes once it has sent a valid login. A bpf_timer ends it when its
// counter of packets stands still, and another one ends the windows of a limit for SYNs.
func minecraft() program {
	const sequence = ethernetBytes + 20 + 4 // where a frame has that number of TCP
	return program{
		object: "minecraft-xdp.o", out: "minecraft_filter",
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

// zfw is the firewall of netfoundry/zfw, for tc, with masquerading. Its maps have no types, and their keys have the interface. Of the
// chain of programs for packets that leave, the last one keeps the state.
func zfw() program {
	return program{
		object: "zfw-egress.o", out: "bpf_sk_splice6", answers: "zfw-ingress.o", in: "bpf_sk_splice",
		setup: func(h *host) error {
			const masquerade = true
			return errors.Join(h.put("diag_map", device(), fields(12, masquerade, 2)),
				h.put("ifindex_ip_map", device(), fields(address("203.0.113.1"), 36+16, uint8(1), 3)))
		},
	}
}
