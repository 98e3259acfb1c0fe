package main

import (
	"errors"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// dsrBalancer is juliaouo/XDP-Load-Balancer-with-DSR: it chooses one of two servers, here at
// random, and counts the connections of each. Its daemon writes their load, with the time.
func dsrBalancer() program {
	const random = uint32(1)
	load := func(h *host) error {
		return errors.Join(h.put("backend_stats_m", address("10.10.0.2"), fields(uint32(2000), uint32(300), now(), 8)),
			h.put("backend_stats_m", address("10.10.0.3"), fields(uint32(3000), uint32(200), now(), 8)))
	}
	return program{
		object: "xdp-dsr.o", out: "xdp_dsr_lb", clean: load,
		pins: pins{list: []string{"backends", "tx_ifindex", "backend_stats_m", "policy_cfg", "weight_map"}},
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

// l4Balancer is yeongwonshin/xdp-l4-load-balancer: a connection has the number of its server, and
// the time of its last packet.
func l4Balancer() program {
	return program{
		object: "xdp-l4lb.o", out: "xdp_l4lb", entries: map[string]uint32{"flow_table": 65536},
		pins: pins{none: true},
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

// hashBalancer is dorkamotorka/xdp-nat-loadbalancer: a hash chooses the server, and a table leads
// the answers back.
func hashBalancer() program {
	return program{
		object: "xdp-hash-lb.o", out: "xdp_load_balancer", in: "xdp_load_balancer",
		pins: pins{none: true},
		setup: func(h *host) error {
			return errors.Join(routes(), h.put("backends", uint32(0), servers()[0]), h.put("backends", uint32(1), servers()[1]))
		},
		connect: to("203.0.113.1:8000"),
	}
}

// scmlb is the balancer of terassyi/seccamp-xdp, a chain of tail calls without types. A connection
// has the number of its server, an interface and the client's hardware address. The turn of the
// servers is in global variables.
func scmlb() program {
	return program{
		object: "scmlb.o", out: "entrypoint", in: "lb_egress",
		pins:  pins{none: true},
		calls: []string{"count", "firewall", "dos_protector", "lb_ingress", "lb_egress"},
		setup: func(h *host) error {
			own := []byte{2, 0, 0, 0, 0, byte(device())}
			faults := errors.Join(h.put("redirect_dev_map", device(), device()), h.put("upstream_info", uint32(0), fields(address("203.0.113.1"), uint16(device()), own)))
			for i, s := range servers() {
				id := uint32(i + 1)
				faults = errors.Join(faults, h.put("rr_table", uint32(i), id), h.put("backend_info", id, fields(id, device(), 4, own, 2, s, s)))
			}
			return faults
		},
		connect: to("203.0.113.1:443"),
	}
}

// tcBalancer is Hyunsuk-Bang/tc-loadbalancer: one table for both directions and both versions of
// IP, and a counter for the turn of the servers.
func tcBalancer() program {
	return program{
		object: "tc-lb.o", out: "lb_tc", in: "lb_tc", padded: true,
		pins: pins{none: true},
		setup: func(h *host) error {
			faults := h.put("round_robin_pool_size", uint32(0), uint32(len(servers())))
			for i, s := range servers() {
				server := fields(s, 12, port(443), uint8(1), uint8(device()))
				faults = errors.Join(faults, h.put("pool", fields(s, 12), server), h.put("round_robin_pool", uint32(i), server))
			}
			return faults
		},
		connect: to("203.0.113.1:443"), connect6: to6("[2001:db8:1::1]:443"),
	}
}
