package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// programs returns the known programs by name. Their object files are built from the sources of
// their authors, of which nothing is here. Each entry says what the program expects of its own
// loader and daemon.
func programs() map[string]program {
	return map[string]program{
		"auto-xdp":       autoXDP(),
		"bgo":            bgo(),
		"bng":            bng(),
		"ddos-scrubber":  scrubber(),
		"ebpf-nat":       ebpfNAT(),
		"einat":          einat(),
		"eupf":           eupf(),
		"fload-balancer": floadBalancer(),
		"go-xdp-nat":     goNAT(),
		"netxfw":         netxfw(),
		"scmlb":          scmlb(),
		"tc-lb":          tcBalancer(),
		"tcp-tracker":    tcpTracker(),
		"xdp-hash-lb":    hashBalancer(),
		"gtp-guard":      gtpGuard(),
		"ironcore-nat64": ironcore(),
		"katran":         katran(),
		"knock-knock":    knockKnock(),
		"landscape":      landscape(),
		"minecraft-xdp":  minecraft(),
		"nat64":          nat64(),
		"netronome-nat":  netronomeNAT(),
		"opennhp":        openNHP(),
		"polycube-nat":   polycubeNAT(),
		"xdp-dsr":        dsrBalancer(),
		"xdp-forwarding": xdpForwarding(),
		"xdp-l4lb":       l4Balancer(),
		"xdp-nat":        xdpNAT(),
		"xdp-nat-lb":     natLB(),
		"xdp-natgw":      natGateway(),
		"xdp-state-lb":   xdpStateLB(),
		"yoq":            yoq(),
		"zfw":            zfw(),
	}
}

// now returns the time as programs on this host see it.
func now() uint64 {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &t); err != nil {
		panic(err) // the clock exists since Linux 2.6
	}
	return uint64(t.Nano())
}

// address returns an IP address as it is in a packet.
func address(text string) []byte { return netip.MustParseAddr(text).AsSlice() }

// port returns a port as it is in a packet.
func port(p uint16) []byte { return binary.BigEndian.AppendUint16(nil, p) }

// fields makes the bytes of a C struct from its members. An int stands for so many zeros.
func fields(members ...any) []byte {
	var b []byte
	for _, m := range members {
		switch m := m.(type) {
		case []byte:
			b = append(b, m...)
		case int:
			b = append(b, make([]byte, m)...)
		default:
			var err error
			if b, err = binary.Append(b, binary.NativeEndian, m); err != nil {
				panic(err) // a type without a size
			}
		}
	}
	return b
}

// routes lets programs look up where packets go: all leave by eth0, to one router.
func routes() error {
	for command := range strings.Lines(`ip route replace default via 10.77.0.200 dev eth0
		ip neigh replace 10.77.0.200 lladdr 02:00:00:00:02:00 dev eth0 nud permanent
		busybox sysctl -w net.ipv4.ip_forward=1
		busybox sysctl -w net.ipv4.conf.lo.forwarding=1
		busybox sysctl -w net.ipv4.conf.eth0.forwarding=1`) {
		if out, err := exec.Command(strings.Fields(command)[0], strings.Fields(command)[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", command, err, out)
		}
	}
	return nil
}

// servers returns the servers of a load balancer on this host. Every other host has one more: their
// daemons do not change their lists at the same moment.
func servers() [][]byte {
	all := [][]byte{{10, 9, 0, 1}, {10, 9, 0, 2}, {10, 9, 0, 3}, {10, 9, 0, 4}}
	if isSecond() {
		return all
	}
	return all[:3]
}

// bgo is the load balancer in the tc firewall of meimeitou/bgo: two tables, of which the second
// leads answers back.
func bgo() program {
	return program{
		object: "bgo-lvs.o", out: "tc_ingress_filter", in: "tc_ingress_filter",
		pins: pins{tables: true},
		setup: func(h *host) error {
			for i, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
				rule := fields(address("203.0.113.1"), uint16(443), 2, address("10.9.0.1"), uint16(8443), protocol, uint8(1))
				if err := h.put("lvs_dnat_map", uint32(i), rule); err != nil {
					return err
				}
			}
			return nil
		},
		connect: to("203.0.113.1:443"),
	}
}

// to returns connections of 20 clients with one server.
func to(server string) func(int) flow {
	return func(i int) flow {
		return flow{unix.IPPROTO_TCP, client(i), netip.MustParseAddrPort(server)}
	}
}

// to6 is to for IPv6.
func to6(server string) func(int) flow {
	return func(i int) flow {
		f := to(server)(i)
		f.From = netip.AddrPortFrom(netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: byte(2 + i%20)}), f.From.Port())
		return f
	}
}

// bng is the carrier-grade NAT of codelaboratoryltd/bng, for tc: each subscriber has a block of
// ports, and the next port to give out stands in its element.
func bng() program {
	return program{
		object: "bng-nat44.o", out: "nat44_egress", in: "nat44_ingress",
		pins:    pins{none: true},
		entries: map[string]uint32{"nat_sessions": 65536, "nat_reverse": 65536, "eim_table": 65536},
		setup: func(h *host) error {
			const endpointIndependent = 1
			if err := h.put("nat_config_map", uint32(0), fields(uint32(endpointIndependent), uint16(1024), uint16(65535), uint32(1024), 4)); err != nil {
				return err
			}
			for i := range uint16(20) {
				first := 1024 + i*1024
				block := fields(address("203.0.113.1"), first, first+1023, uint32(first), 4, uint64(time.Now().UnixNano()), uint32(i), uint8(10), 3)
				if err := h.put("subscriber_nat", []byte{10, 0, 0, byte(2 + i)}, append(block, make([]byte, 32)...)); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// ebpfNAT is tae2089/ebpf-nat, for tc: two tables, and ports at random. Its daemon deletes by age.
func ebpfNAT() program {
	return program{
		object: "ebpf-nat.o", out: "tc_nat_egress", in: "tc_nat_ingress",
		pins: pins{none: true},
		setup: func(h *host) error {
			return h.put("snat_config_map", uint32(0), fields(address("203.0.113.1"), 12))
		},
		clean: func(h *host) error {
			for _, name := range []string{"conntrack_map", "reverse_nat_map"} {
				if err := h.with(name, func(m *ebpf.Map) error {
					return sweep(m, func(key, value []byte) bool {
						timeout := 24 * time.Hour
						if key[12] == unix.IPPROTO_UDP {
							timeout = time.Minute
						} else if value[6] != 0 { // it has seen a FIN
							timeout = 2 * time.Minute
						}
						return int64(now()-binary.NativeEndian.Uint64(value[8:])) > int64(timeout)
					})
				}); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// sweep deletes elements.
func sweep(m *ebpf.Map, which func(key, value []byte) bool) error {
	var key, value []byte
	elements := m.Iterate()
	for elements.Next(&key, &value) {
		if !which(key, value) {
			continue
		}
		if err := m.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return err
		}
	}
	if err := elements.Err(); !errors.Is(err, ebpf.ErrIterationAborted) { // then the next round sees the rest
		return err
	}
	return nil
}

// floadBalancer is mkrygeri/fload-balancer, in XDP: it spreads what routers report by UDP, and
// nothing comes back.
func floadBalancer() program {
	return program{
		object: "fload-balancer.o", out: "xdp_load_balancer",
		pins: pins{none: true},
		setup: func(h *host) error {
			faults := routes()
			for i, s := range servers() {
				faults = errors.Join(faults, h.put("backends", uint32(i), fields(s, port(2055), uint8(1), uint8(1))))
			}
			return errors.Join(faults,
				h.put("config_map", uint32(0), fields(address("203.0.113.1"), uint32(len(servers())), 8)),
				h.put("vip_ports", port(2055), uint8(1)))
		},
		connect: func(i int) flow {
			f := to("203.0.113.1:2055")(i)
			f.Protocol = unix.IPPROTO_UDP
			return f
		},
	}
}

// gtpGuard is the carrier-grade NAT of acassen/gtp-guard, in XDP. Its daemon gives out the ports:
// the first packet of a connection comes to it by a socket.
func gtpGuard() program {
	const public = "203.0.113.1"
	return program{
		object: "gtp-guard-cgn.o", out: "cgn_entry", in: "cgn_entry",
		pins:    pins{none: true},
		entries: map[string]uint32{"v4_priv_flows": 65536, "v4_pub_flows": 65536},
		setup: func(h *host) error {
			const defaultRoute = 8 // an address says whether a packet comes from inside
			rules := make([][]byte, ebpf.MustPossibleCPU())
			for i := range rules {
				rules[i] = fields(uint32(defaultRoute), 36)
			}
			return errors.Join(routes(),
				h.put("if_rule", fields(device(), 12), rules),
				h.put("if_rule_attr", device(), fields(device(), 12)),
				h.put("v4_pool_addr", address(public), uint8(1)))
		},
		admit: func(h *host, f flow) error {
			client, server := fields(f.From.Addr().AsSlice()), fields(f.To.Addr().AsSlice())
			known := false
			private := fields(client, server, port(f.From.Port()), port(f.To.Port()), f.Protocol, 3)
			if err := h.with("v4_priv_flows", func(m *ebpf.Map) error {
				value, err := m.LookupBytes(private)
				known = value != nil
				return err
			}); err != nil || known {
				return err
			}
			var taken []byte
			if err := h.with("v4_pub_flows", func(m *ebpf.Map) error {
				for p := uint16(1500); ; p++ { // the first port that is free
					err := m.Update(fields(address(public), server, port(p), port(f.To.Port()), f.Protocol), fields(client, port(f.From.Port()), 2), ebpf.UpdateNoExist)
					if !errors.Is(err, ebpf.ErrKeyExist) {
						taken = port(p)
						return err
					}
				}
			}); err != nil {
				return err
			}
			return h.put("v4_priv_flows", private, fields(address(public), taken, 2, now()))
		},
	}
}

// ironcore is ironcore-dev/ebpf-nat64, in XDP. Its daemon keeps some free ports ready for the
// program, and deletes connections by its own clock.
func ironcore() program {
	const items = 16 // ready
	free := func(h *host) ([]byte, error) {
		var item []byte
		err := h.with("nat64_alloc_map", func(m *ebpf.Map) error {
			for {
				item = fields(2, 49152+uint16(rand.N(16383)), address("203.0.113.1")) // struct nat64_address_port_item
				if err := m.Update(item, uint8(1), ebpf.UpdateNoExist); !errors.Is(err, ebpf.ErrKeyExist) {
					return err
				}
			}
		})
		return item, err
	}
	// fill replaces items that are used.
	fill := func(h *host) error {
		return h.with("nat64_addr_assignment_map", func(m *ebpf.Map) error {
			ready, err := m.LookupBytes(device())
			if err != nil {
				return err
			}
			if ready == nil {
				ready = make([]byte, 4+8*items)
				for i := range items {
					ready[4+8*i] = 1
				}
			}
			for i := range items {
				if item := ready[4+8*i:][:8]; item[0] != 0 {
					fresh, err := free(h)
					if err != nil {
						return err
					}
					copy(item, fresh)
				}
			}
			return m.Put(device(), ready)
		})
	}
	return program{
		object: "ironcore-nat64.o", out: "xdp_nat64", in: "xdp_nat64",
		pins: pins{tables: true},
		setup: func(h *host) error {
			return errors.Join(h.put("nat64_kernel_config_map", uint16(0), make([]byte, 5)), fill(h))
		},
		admit: func(h *host, _ flow) error { return fill(h) },
		clean: func(h *host) error {
			return h.with("nat64_v6_v4_map", func(out *ebpf.Map) error {
				return h.with("nat64_v4_v6_map", func(in *ebpf.Map) error { return ironcoreClean(out, in) })
			})
		},
		connect: func(i int) flow {
			f := to6("[64:ff9b::c633:6402]:443")(i)
			if i%4 == 3 {
				f.Protocol = unix.IPPROTO_UDP
			}
			return f
		},
	}
}

// ironcoreClean deletes connections of which neither direction has been used for as long as their
// values say. Key: version, protocol, two ports, two addresses. Value: port, address, state,
// timeout, last use.
func ironcoreClean(out, in *ebpf.Map) error {
	idle := func(value []byte) bool {
		seconds := binary.NativeEndian.Uint16(value[22:])
		return int64(now()-binary.NativeEndian.Uint64(value[24:])) > int64(seconds)*int64(time.Second)
	}
	return sweep(out, func(key, value []byte) bool {
		const v4 = 1
		answer := fields(uint8(v4), key[1:2], key[4:6], value[0:2], 2, key[36:40], value[4:8], 24)
		other, err := in.LookupBytes(answer)
		if err != nil || !idle(value) || other != nil && !idle(other) {
			return false
		}
		_ = in.Delete(answer) // fails if it has gone
		return true
	})
}

// knockKnock is rhargreaves/knock-knock, in XDP: a port that is open for an hour to clients that
// have sent to three others.
func knockKnock() program {
	knocks := []uint16{123, 456, 789}
	return program{
		object: "knock-knock.o", out: "knock",
		pins: pins{none: true},
		setup: func(h *host) error {
			hour := uint64(time.Hour / time.Millisecond)
			return h.put("config_map", uint32(0), fields(uint16(443), 6, knocks, 14, uint8(len(knocks)), 3, uint64(5000), hour))
		},
		admit: func(h *host, f flow) error {
			for _, p := range knocks {
				if _, err := pass(h.out, frame(flow{unix.IPPROTO_UDP, f.From, netip.AddrPortFrom(f.To.Addr(), p)}, 0, "")); err != nil {
					return err
				}
			}
			return nil
		},
		connect: ofMany("203.0.113.1:443"),
	}
}

// landscape is the NAT of kiss2u/landscape, for tc: free ports are in queues, each connection has a
// bpf_timer, and a binding counts its connections.
func landscape() program {
	return program{
		object: "landscape-nat.o", out: "egress_nat", in: "ingress_nat",
		pins: pins{list: []string{"wan_ip_binding", "nat6_static_mappings", "nat4_st_map", "nat_conn_metric_events", "ingress_stage_progs", "egress_stage_progs"}},
		setup: func(h *host) error {
			for _, queue := range []string{"nat4_tcp_free_ports_v3", "nat4_udp_free_ports_v3"} {
				if err := h.with(queue, func(m *ebpf.Map) error {
					for p := uint16(32768); p != 0; p++ {
						if err := m.Put(nil, fields(port(p), 2)); err != nil {
							return err
						}
					}
					return nil
				}); err != nil {
					return err
				}
			}
			return h.put("wan_ip_binding", fields(device(), 4), fields(address("203.0.113.1"), 12, address("203.0.113.254"), 12, uint8(24), 15))
		},
	}
}

// nat64 is the one of xdp-project/bpf-examples, for tc: each client has an address, and the next
// one to give out is a global variable.
func nat64() program {
	return program{
		object: "nat64.o", out: "nat64_ingress", in: "nat64_egress",
		pins:    pins{none: true},
		entries: map[string]uint32{"v6_state_map": 1022, "v4_reversemap": 1022, "reclaimed_addrs": 1022, "allowed_v6_src": 1},
		set:     map[string]any{"config": fields(address("64:ff9b::"), uint64(2*time.Hour), uint64(1), uint32(96), uint32(0x0a090000), uint32(0xfffffc00), 4)},
		setup: func(h *host) error {
			return h.put("allowed_v6_src", fields(uint32(32), address("2001:db8::")), uint32(1))
		},
		connect: func(i int) flow {
			f := to("[64:ff9b::c633:6402]:443")(i)
			f.From = netip.AddrPortFrom(netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 14: byte(i >> 8), 15: byte(i)}), f.From.Port())
			return f
		},
	}
}

// xdpForwarding is gamemann/XDP-Forwarding: a port forwarder, with three tables without types. Of
// 21 ports for each rule it takes one that is free, or else the one that is used least.
func xdpForwarding() program {
	rule := func(i int) []byte { return []byte{203, 0, 113, byte(1 + i%50)} }
	return program{
		object: "xdp-forwarding.o", out: "xdp_prog_main", in: "xdp_prog_main",
		pins: pins{all: true, tables: true},
		setup: func(h *host) error {
			for i := range 50 {
				if err := h.put("forward_map", fields(rule(i), uint8(unix.IPPROTO_TCP), 1, port(443)), fields(address("10.9.0.1"), port(8443), 2)); err != nil {
					return err
				}
			}
			return nil
		},
		connect: func(i int) flow {
			f := to("203.0.113.1:443")(i)
			f.To = netip.AddrPortFrom(netip.AddrFrom4([4]byte(rule(i))), 443)
			return f
		},
	}
}

// xdpStateLB is snpsuen/XDP_Stateful_Load_Balancer: it chooses one of two servers at random.
func xdpStateLB() program {
	return program{
		object: "xdp-state-lb.o", out: "xdp_state_load_balancer", in: "xdp_state_load_balancer",
		pins:    pins{none: true},
		setup:   func(*host) error { return routes() },
		connect: to("172.17.0.2:80"),
	}
}

// yoq is the load balancer of kacy/yoq, for tc.
func yoq() program {
	return program{
		object: "yoq-lb.o", out: "lb_ingress", in: "lb_egress",
		pins: pins{none: true},
		setup: func(h *host) error {
			list := fields(uint32(len(servers())), slices.Concat(servers()...))
			return h.put("backends_map", address("203.0.113.1"), append(list, make([]byte, 4+4*64-len(list))...))
		},
		connect: to("203.0.113.1:443"),
	}
}
