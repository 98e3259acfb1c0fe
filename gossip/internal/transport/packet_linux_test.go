package transport

import (
	"errors"
	"net"
	"net/netip"
	"runtime"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

// Packets for a host that does not answer ARP fill the socket's buffer. Further writes fail, and do
// not block the sender.
func TestFullSocket(t *testing.T) {
	need.Root(t)
	runtime.LockOSThread() // The thread is never unlocked, so it ends with the test and takes the namespace with it.
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		need.Skip(t, "needs a network namespace: "+err.Error())
	}
	here, there := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "here"}, PeerName: "there"}, &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "there"}}
	address := &netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(192, 0, 2, 1), Mask: net.CIDRMask(24, 32)}}
	if err := errors.Join(netlink.LinkAdd(here), netlink.AddrAdd(here, address), netlink.LinkSetUp(here), netlink.LinkSetUp(there)); err != nil {
		t.Fatal(err)
	}
	conn, err := net.ListenUDP("udp4", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := errors.Join(conn.SetWriteBuffer(8<<10), conn.SetWriteDeadline(time.Now().Add(time.Minute))); err != nil {
		t.Fatal(err)
	}
	for sent := 0; err == nil && sent < 100; sent++ {
		err = writePacket(conn, make([]byte, 1000), netip.MustParseAddrPort("192.0.2.2:7946"))
	}
	if !errors.Is(err, unix.EAGAIN) {
		t.Errorf("with a full buffer: %v, want EAGAIN", err)
	}
}
