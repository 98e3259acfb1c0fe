package main

import (
	"errors"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// dsrBalancer is juliaouo/XDP-Load-Balancer-with-DSR: it chooses one of two servers, here at random, and counts the connections of
// each. Its daemon writes their load, with the time.
func dsrBalancer() program {
	const random = uint32(1)
	load := func(h *host) error {
		return errors.Join(h.put("backend_stats_m", address("10.10.0.2"), fields(uint32(2000), uint32(300), now(), 8)),
			h.put("backend_stats_m", address("10.10.0.3"), fields(uint32(3000), uint32(200), now(), 8)))
	}
	return program{
		object: "xdp-dsr.o", out: "xdp_dsr_lb", clean: load,
		setup: func(h *host) error {
			faults := errors.Join(load(h), h.put("policy_cfg", uint32(0), random))
			for _, server := range []uint32{2, 3} {
				faults = errors.Join(faults, h.put("backends", server, []byte{2, 0, 0, 0, 9, byte(server)}), h.put("tx_ifindex", server, device()))
			}
			return faults
		},
		connect: to("10.10.0.5:443"),
	}
}

// l4Balancer is yeongwonshin/xdp-l4-load-balancer: a connection has the number of its server, and the time of its last packet.
func l4Balancer() program {
	return program{
		object: "xdp-l4lb.o", out: "xdp_l4lb", entries: map[string]uint32{"flow_table": 65536},
		setup: func(h *host) error {
			faults := h.put("services", fields(address("203.0.113.1"), port(443), uint8(unix.IPPROTO_TCP), 1), fields(4, uint32(len(servers())), 8))
			for i, s := range servers() {
				faults = errors.Join(faults, h.put("backends", uint32(i), fields(s, device(), 2, s, 6)), h.put("backend_stats", uint32(i), make([][24]byte, ebpf.MustPossibleCPU())))
			}
			return faults
		},
		connect: to("203.0.113.1:443"),
	}
}
