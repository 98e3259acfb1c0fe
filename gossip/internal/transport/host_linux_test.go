package transport

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestUsableAddrs(t *testing.T) {
	up := func(index int, name string, master int) netlink.LinkAttrs {
		return netlink.LinkAttrs{Index: index, Name: name, MasterIndex: master, RawFlags: unix.IFF_UP | unix.IFF_LOWER_UP}
	}
	lo, unplugged := up(1, "lo", 0), up(9, "eth1", 0)
	lo.RawFlags |= unix.IFF_LOOPBACK
	unplugged.RawFlags = unix.IFF_UP
	links := []netlink.Link{
		&netlink.Device{LinkAttrs: lo}, &netlink.Dummy{LinkAttrs: up(2, "vip", 0)}, &netlink.Device{LinkAttrs: unplugged},
		&netlink.Bridge{LinkAttrs: up(3, "docker0", 0)}, &netlink.Veth{LinkAttrs: up(4, "veth0", 3)}, &netlink.Tuntap{LinkAttrs: up(5, "tap0", 3)},
		&netlink.Bridge{LinkAttrs: up(6, "br0", 0)}, &netlink.Device{LinkAttrs: up(7, "eth0", 6)},
		&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 10, Name: "down"}},
	}
	prefix := netip.MustParsePrefix
	network := func(text string) *net.IPNet {
		p := prefix(text)
		return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
	}
	got := usableAddrs(links, []netlink.Addr{
		{LinkIndex: 1, IPNet: network("127.0.0.1/8")},
		{LinkIndex: 2, IPNet: network("192.0.2.1/32")},
		{LinkIndex: 3, IPNet: network("172.17.0.1/16")},
		{LinkIndex: 6, IPNet: network("10.0.0.2/24"), Flags: unix.IFA_F_SECONDARY},
		{LinkIndex: 6, IPNet: network("10.1.0.1/32"), Peer: network("10.1.0.2/30")},
		{LinkIndex: 6, IPNet: network("fd00::1/64"), Flags: unix.IFA_F_TEMPORARY | unix.IFA_F_DEPRECATED},
		{LinkIndex: 6, IPNet: network("fd00::2/64"), Flags: unix.IFA_F_DADFAILED},
		{LinkIndex: 6, IPNet: &net.IPNet{IP: net.IP{8}}}, // MCTP addresses have one byte.
		{LinkIndex: 6},
		{LinkIndex: 8, IPNet: network("10.8.0.1/24")}, // This interface appeared after the links were listed.
		{LinkIndex: 9, IPNet: network("10.9.0.1/24")},
		{LinkIndex: 10, IPNet: network("10.10.0.1/24")},
	})
	want := []HostAddr{
		{Prefix: prefix("127.0.0.1/8"), Interface: "lo", Role: Service},
		{Prefix: prefix("192.0.2.1/32"), Interface: "vip", Role: Service},
		{Prefix: prefix("172.17.0.1/16"), Interface: "docker0", Role: Inside},
		{Prefix: prefix("10.0.0.2/24"), Interface: "br0", Secondary: true},
		{Prefix: prefix("10.1.0.1/30"), Interface: "br0"},
		{Prefix: prefix("fd00::1/64"), Interface: "br0", Temporary: true, Deprecated: true},
		{Prefix: prefix("10.9.0.1/24"), Interface: "eth1", NoCarrier: true},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %#v\nwant %#v", got, want)
	}
}

func TestWayToLoopback(t *testing.T) {
	loopback := netip.MustParseAddr("127.0.0.1")
	if from, own, err := way(netip.MustParseAddr("::ffff:127.0.0.1")); from != loopback || !own || err != nil {
		t.Errorf("from %v, own %v: %v", from, own, err)
	}
}
