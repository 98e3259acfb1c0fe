package main

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// fillQueue puts ports into a queue, in the byte order of the host.
func (h *host) fillQueue(name string, first uint16, count int) error {
	return h.with(name, func(m *ebpf.Map) error {
		for i := range count {
			if err := m.Put(nil, first+uint16(i)); err != nil {
				return err
			}
		}
		return nil
	})
}

// einat is the NAT of EHfive/einat-ebpf, for tc. It keeps the port of the client if that is free.
// Keys have the interface, and each connection has a bpf_timer.
func einat() program {
	return program{
		object: "einat.o", out: "egress_snat", in: "ingress_rev_snat",
		pins: pins{none: true},
		set:  map[string]any{"g_ipv4_external_addr": address("203.0.113.1"), "LOG_LEVEL": uint8(0)},
		setup: func(h *host) error {
			const kinds = 5 // of ports; each can have four ranges, and has one
			ranges := slices.Repeat(fields(uint16(20000), uint16(29999), 12), kinds)
			return h.put("map_ipv4_external_config", fields(uint32(32), address("203.0.113.1")), fields(ranges, slices.Repeat([]byte{1}, kinds), 1))
		},
	}
}

// natGateway is hyperenju/xdp-natgw: two tables without times, and an array with a number for each
// protocol that its ports come from. Its object is built for 10.0.0.0/8 inside, and 203.0.113.1
// outside.
func natGateway() program {
	return program{
		object: "xdp-natgw.o", out: "xdp_nat_prog", in: "xdp_nat_prog",
		pins:  pins{tables: true},
		setup: func(*host) error { return routes() },
	}
}

// natLB is the balancer by least connections of Sambhav05-cmd/XDP-NAT-load-balancer. It takes ports
// from a queue, and counts the connections of each server.
func natLB() program {
	return program{
		object: "xdp-nat-lb.o", out: "xdp_load_balancer", in: "xdp_load_balancer", acks: true,
		pins: pins{list: []string{"backends", "backend_count", "services"}},
		setup: func(h *host) error {
			faults := errors.Join(routes(), h.fillQueue("free_ports", 1024, 60000))
			for i, s := range servers() {
				faults = errors.Join(faults, h.put("backends", uint32(i), fields(s, port(8443), 6)))
			}
			return errors.Join(faults, h.put("backend_count", uint32(0), uint32(len(servers()))), h.put("services", fields(address("203.0.113.1"), port(443), 2), uint8(1)))
		},
		connect: to("203.0.113.1:443"),
	}
}

// netronomeNAT is the NAT for UDP in the branch nat of dcbeckett/bpf-samples, in XDP: one table
// without types for both directions, with counters, and ports at random.
func netronomeNAT() program {
	return program{
		object: "netronome-nat.o", out: "nat_prog", in: "nat_prog", entries: map[string]uint32{"nat_flows_map": 65536},
		setup: func(h *host) error {
			return h.put("server_rules", fields(address("203.0.113.1"), port(443)), fields(address("10.9.0.254"), address("10.9.0.1"), port(8443), []byte{2, 0, 0, 0, 9, 1}, 4))
		},
		connect: func(i int) flow {
			f := to("203.0.113.1:443")(i)
			f.Protocol = unix.IPPROTO_UDP
			return f
		},
	}
}

// polycubeNAT is pcn-nat of polycube-network/polycube, for tc: two tables without times, and the
// next port under a lock. Polycube compiles it while it runs. The object has both directions, as
// the programs egress and ingress.
func polycubeNAT() program {
	return program{
		object: "polycube-nat.o", out: "egress", in: "ingress",
		setup: func(h *host) error {
			const sourceNAT = uint8(1)
			return h.put("sm_rules", fields(uint32(8), address("10.0.0.0")), fields(address("203.0.113.1"), sourceNAT, 3))
		},
	}
}

// xdpNAT is naoki9911/xdp-nat: maps without types, a table for each direction and protocol, and
// free ports in queues, which are full here. Its daemon ends a connection after 10 s without
// packets, and gives the port back.
func xdpNAT() program {
	return program{
		object: "xdp-nat.o", out: "xdp_nat_inner2outer_func", in: "xdp_nat_outer2inner_func", every: time.Second,
		pins: pins{none: true},
		setup: func(h *host) error {
			return errors.Join(routes(), h.fillQueue("reserved_port_v4_tcp", 10000, 256), h.fillQueue("reserved_port_v4_udp", 10000, 256),
				h.put("configs", uint32(0), fields(uint16(device()), uint16(device()), address("10.0.0.1"), address("203.0.113.1"))))
		},
		clean: func(h *host) error { return errors.Join(xdpNATClean(h, "tcp"), xdpNATClean(h, "udp")) },
	}
}

// xdpNATClean ends the connections of a protocol that are idle in both directions. Value: the outer
// address at 28, its port at 38, the last use at 48.
func xdpNATClean(h *host, protocol string) error {
	idle := func(value []byte) bool {
		return int64(now()-binary.NativeEndian.Uint64(value[48:])) >= int64(10*time.Second)
	}
	var faults error
	err := h.with("inner2outer_v4_"+protocol, func(out *ebpf.Map) error {
		return h.with("outer2inner_v4_"+protocol, func(in *ebpf.Map) error {
			return sweep(out, func(key, value []byte) bool {
				answer := fields(value[28:32], value[38:40], 2)
				if other, _ := in.LookupBytes(answer); !idle(value) || other != nil && !idle(other) {
					return false
				}
				_ = in.Delete(answer) // fails if it has gone
				if protocol == "tcp" {
					_ = h.with("state_v4_tcp", func(m *ebpf.Map) error { return m.Delete(key) }) // likewise
				}
				if err := h.put("reserved_port_v4_"+protocol, nil, value[38:40]); !errors.Is(err, unix.E2BIG) { // else the queue is full
					faults = errors.Join(faults, err)
				}
				return true
			})
		})
	})
	return errors.Join(faults, err)
}

// goNAT is the NAT for one inner host of terassyi/go-xdp-nat, in XDP: a table of the ports in use,
// and settings by interface index. It tells the directions by the interface, so the loopback
// interface stands for the outer one.
func goNAT() program {
	const outer = uint32(1)
	return program{
		object: "go-xdp-nat.o", out: "nat_prog", in: "nat_prog", outer: outer, entries: map[string]uint32{"nat_table": 4096},
		pins: pins{none: true},
		setup: func(h *host) error {
			faults := errors.Join(routes(), h.put("if_addr_map", uint32(0), address("10.0.0.2")))
			for i, index := range []uint32{device(), outer} {
				faults = errors.Join(faults, h.put("if_index_map", uint32(i), index), h.put("if_redirect", index, device()),
					h.put("if_addr_map", index, address([]string{"10.0.0.1", "203.0.113.1"}[i])), h.put("if_mac_map", index, []byte{2, 0, 0, 0, byte(i), byte(device())}))
			}
			return faults
		},
		connect: func(i int) flow {
			f := to("198.51.100.2:443")(i)
			f.From = netip.AddrPortFrom(netip.MustParseAddr("10.0.0.2"), f.From.Port())
			return f
		},
	}
}
