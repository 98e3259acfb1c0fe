package main

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// eupf is the 5G user plane of edgecomllc/eupf, in XDP. Its daemon writes each session: an element
// of a hash map, which has the numbers of its rules in three arrays. Each session here has a rate
// limit, and gets packets from the internet.
func eupf() program {
	return program{
		object: "eupf.o", out: "upf_ip_entrypoint_func",
		set:   map[string]any{"global_config": fields(address("10.77.0.100"), address("10.77.0.101"))},
		setup: func(*host) error { return routes() },
		admit: func(h *host, f flow) error {
			const forward, tunnel, bitsPerSecond = uint8(2), uint8(1), uint32(1e9)
			phone := f.To.Addr().AsSlice()
			rule := uint32(binary.BigEndian.Uint16(phone[2:]))
			err := errors.Join(
				h.put("far_map", rule, fields(forward, tunnel, 2, 5000+7*rule, address("10.9.0.1"), 4)),
				h.put("qer_map", rule, fields(2, uint8(9), 1, bitsPerSecond, bitsPerSecond, 20)))
			return errors.Join(err, h.with("pdr_map_downlink_ip4", func(m *ebpf.Map) error {
				return m.Put(phone, fields(rule, rule, rule, int(m.ValueSize())-12))
			}))
		},
		connect: func(i int) flow {
			phone := netip.AddrFrom4([4]byte{10, 60, byte((i + 1) >> 8), byte(i + 1)})
			return flow{unix.IPPROTO_UDP, netip.MustParseAddrPort("198.51.100.2:443"), netip.AddrPortFrom(phone, client(i).Port())}
		},
	}
}

// katran is the load balancer of facebookincubator/katran, in XDP, with a map of connections for
// each CPU.
func katran() program {
	const ring = 65537 // places for each service
	return program{
		object: "katran.o", out: "balancer_ingress", spread: true,
		pins:    pins{none: true},
		entries: map[string]uint32{"ch_rings": ring}, connect6: to6("[2001:db8:1::1]:443"),
		setup: func(h *host) error {
			var faults error
			for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
				faults = errors.Join(faults, h.put("vip_map", fields(address("203.0.113.1"), 12, port(443), protocol, 1), fields(8)),
					h.put("vip_map", fields(address("2001:db8:1::1"), port(443), protocol, 1), fields(8)))
			}
			for i, s := range servers() {
				faults = errors.Join(faults, h.put("reals", uint32(1+i), fields(s, 16)))
			}
			for cpu := range uint32(ebpf.MustPossibleCPU()) {
				flows, err := ebpf.NewMap(&ebpf.MapSpec{Name: "katran_lru", Type: ebpf.LRUHash, KeySize: 40, ValueSize: 16, MaxEntries: 65536})
				if err != nil {
					return err
				}
				faults = errors.Join(faults, h.put("lru_mapping", cpu, flows), flows.Close())
			}
			places, chosen, count := make([]uint32, ring), make([]uint32, ring), uint32(len(servers()))
			for i := range uint32(ring) {
				places[i], chosen[i] = i, 1+i%count
			}
			return errors.Join(faults, h.with("ch_rings", func(m *ebpf.Map) error {
				_, err := m.BatchUpdate(places, chosen, nil)
				return err
			}))
		},
		connect: func(i int) flow {
			f := to("203.0.113.1:443")(i)
			if i%4 == 3 {
				f.Protocol = unix.IPPROTO_UDP
			}
			return f
		},
	}
}

// openNHP is the door of OpenNHP/opennhp, in XDP: its daemon opens a port to a client for 20 minutes.
func openNHP() program {
	entries := make(map[string]uint32)
	for _, name := range []string{"spp", "src_port", "icmpwhitelist", "sdwhitelist", "port_list", "protocol_port", "conn_track"} {
		entries[name] = 65536
	}
	return program{
		object: "opennhp.o", out: "xdp_white_prog", entries: entries,
		pins: pins{tables: true},
		admit: func(h *host, f flow) error {
			door := fields(f.From.Addr().AsSlice(), f.To.Addr().AsSlice(), port(f.To.Port()), f.Protocol)
			return h.put("spp", door, fields(uint8(1), 7, now()+uint64(20*time.Minute)))
		},
		connect: ofMany("203.0.113.1:443"),
	}
}

// ofMany returns connections with one server, each of another client.
func ofMany(server string) func(int) flow {
	return func(i int) flow {
		f := to(server)(i)
		f.From = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), f.From.Port())
		return f
	}
}

// scrubber is carl-ship-it/ebpf-ddos-scrubber, in XDP: a connection begins with a SYN cookie, and
// is in a per-CPU map from then on. Each host has secrets of its own for the cookies.
func scrubber() program {
	const sequence = ethernetBytes + 20 + 4 // where a frame has that number of TCP; the acknowledged one follows
	entries := map[string]uint32{"events": 65536}
	for _, name := range []string{"rate_limit_map", "conntrack_map", "reputation_map", "port_scan_map"} {
		entries[name] = 65536
	}
	return program{
		object: "ddos-scrubber.o", out: "xdp_ddos_scrubber", entries: entries, spread: true, bare: true,
		pins: pins{none: true},
		setup: func(h *host) error {
			const enabled, cookies, tracking = uint32(0), uint32(6), uint32(7)
			return errors.Join(h.put("config_map", enabled, uint64(1)), h.put("config_map", cookies, uint64(1)), h.put("config_map", tracking, uint64(1)),
				h.put("syn_cookie_map", uint32(0), fields(rand.Uint32(), rand.Uint32(), uint64(time.Now().UnixNano()))))
		},
		admit: func(h *host, f flow) error {
			answer, err := pass(h.out, frame(f, syn, ""))
			if err != nil {
				return err
			}
			cookie := binary.BigEndian.Uint32(answer.Frame[sequence:])
			_, err = pass(h.out, slices.Replace(frame(f, ack, ""), sequence+4, sequence+8, binary.BigEndian.AppendUint32(nil, cookie+1)...))
			return err
		},
		connect: to("203.0.113.1:443"),
	}
}
