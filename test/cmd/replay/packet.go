package main

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// TCP flags.
const (
	fin = 0x01
	syn = 0x02
	psh = 0x08
	ack = 0x10
)

const ethernetBytes = 14

// flow is what a packet says about its connection.
type flow struct {
	Protocol byte
	From, To netip.AddrPort
}

func (f flow) back() flow { return flow{f.Protocol, f.To, f.From} }

func (f flow) String() string {
	return fmt.Sprintf("%s %v > %v", map[byte]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp"}[f.Protocol], f.From, f.To)
}

// frame makes an Ethernet frame with a packet of a flow.
func frame(f flow, flags byte, payload string) []byte {
	addresses := append(f.From.Addr().AsSlice(), f.To.Addr().AsSlice()...)
	l4 := binary.BigEndian.AppendUint16(nil, f.From.Port())
	l4 = binary.BigEndian.AppendUint16(l4, f.To.Port())
	check := 6
	if f.Protocol == unix.IPPROTO_TCP {
		l4 = append(l4, 0, 0, 0, 1, 0, 0, 0, 1, 5<<4, flags, 0xff, 0xff, 0, 0, 0, 0)
		check = 16
	} else {
		l4 = binary.BigEndian.AppendUint16(l4, uint16(8+len(payload)))
		l4 = append(l4, 0, 0)
	}
	l4 = append(l4, payload...)
	pseudo := binary.BigEndian.AppendUint16(append([]byte{0, f.Protocol}, addresses...), uint16(len(l4)))
	binary.BigEndian.PutUint16(l4[check:], checksum(append(pseudo, l4...)))

	b := []byte{2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2}
	if f.From.Addr().Is4() {
		b = append(b, 8, 0)
		ip := binary.BigEndian.AppendUint16([]byte{0x45, 0}, uint16(20+len(l4)))
		ip = append(append(ip, 0, 0, 0x40, 0, 64, f.Protocol, 0, 0), addresses...)
		binary.BigEndian.PutUint16(ip[10:], checksum(ip))
		b = append(b, ip...)
	} else {
		b = binary.BigEndian.AppendUint16(append(b, 0x86, 0xdd, 0x60, 0, 0, 0), uint16(len(l4)))
		b = append(append(b, f.Protocol, 64), addresses...)
	}
	return append(b, l4...)
}

func checksum(b []byte) uint16 {
	var sum uint32
	for ; len(b) > 1; b = b[2:] {
		sum += uint32(b[0])<<8 | uint32(b[1])
	}
	if len(b) == 1 {
		sum += uint32(b[0]) << 8
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// parse returns the flow of a frame, or false if it has no packet of TCP or UDP.
func parse(b []byte) (flow, bool) {
	if len(b) < ethernetBytes+28 {
		return flow{}, false
	}
	ip := b[ethernetBytes:]
	var f flow
	var from, to netip.Addr
	switch {
	case b[12] == 8 && b[13] == 0 && ip[0]>>4 == 4:
		f.Protocol, from, to = ip[9], netip.AddrFrom4([4]byte(ip[12:])), netip.AddrFrom4([4]byte(ip[16:]))
		ip = ip[int(ip[0]&15)*4:]
	case b[12] == 0x86 && b[13] == 0xdd && ip[0]>>4 == 6 && len(ip) >= 40:
		f.Protocol, from, to = ip[6], netip.AddrFrom16([16]byte(ip[8:])), netip.AddrFrom16([16]byte(ip[24:]))
		ip = ip[40:]
	}
	if len(ip) < 8 || f.Protocol != unix.IPPROTO_TCP && f.Protocol != unix.IPPROTO_UDP {
		return flow{}, false
	}
	f.From = netip.AddrPortFrom(from, binary.BigEndian.Uint16(ip))
	f.To = netip.AddrPortFrom(to, binary.BigEndian.Uint16(ip[2:]))
	return f, true
}
