package transport

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/sys/netif"
)

// neighbourhood is the addresses of this host. It reads them again only if the kernel says that
// one of them or of the interfaces changed, because a host can have thousands. The zero value is
// ready to use. Safe for concurrent use.
type neighbourhood struct {
	mu     sync.Mutex
	events int // a socket for events; 0: none yet
	addrs  []HostAddr
}

// read returns the addresses of interfaces that are up. The caller must not change them.
func (n *neighbourhood) read() ([]HostAddr, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	changed := n.events == 0
	if changed {
		fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
		if err != nil {
			return nil, fmt.Errorf("open a socket for changes of addresses (AF_NETLINK): %w", err)
		}
		groups := uint32(unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR)
		if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
			unix.Close(fd)
			return nil, fmt.Errorf("ask for changes of addresses: %w", err)
		}
		n.events = fd
	}
	for {
		// What it says does not matter, nor that it is cut. Each change of a map with interfaces comes
		// here, so the call is raw, as those for packets are.
		_, _, err := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(n.events), 0, 0, 0, 0, 0)
		if err == unix.EAGAIN {
			break
		}
		changed = true // also by ENOBUFS: there were more events than the socket holds
		if err != 0 && err != unix.ENOBUFS && err != unix.EINTR {
			break
		}
	}
	if !changed {
		return n.addrs, nil
	}
	addrs, err := readAddrs()
	if err != nil {
		n.closeLocked() // read again next time
		return nil, err
	}
	n.addrs = addrs
	return addrs, nil
}

func (n *neighbourhood) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closeLocked()
}

func (n *neighbourhood) closeLocked() {
	if n.events != 0 {
		unix.Close(n.events)
		n.events = 0
	}
}

// readAddrs returns the addresses of interfaces that are up. A change can interrupt the
// listing, which is no error: the event of that change makes the next read list them again.
func readAddrs() ([]HostAddr, error) {
	links, err := netif.List()
	if err != nil {
		return nil, fmt.Errorf("list network interfaces: %w", err)
	}
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	return usableAddrs(links, all), nil
}

func usableAddrs(links []netlink.Link, all []netlink.Addr) (addrs []HostAddr) {
	up := interfacesUp(links)
	for _, found := range all {
		a, isUp := up[found.LinkIndex]
		if !isUp || found.IPNet == nil || found.Flags&unix.IFA_F_DADFAILED != 0 {
			continue
		}
		addr, isIP := netip.AddrFromSlice(found.IP)
		if !isIP {
			continue
		}
		bits, _ := cmp.Or(found.Peer, found.IPNet).Mask.Size() // on a point-to-point link, the peer has the prefix length
		a.Prefix = netip.PrefixFrom(addr, bits)
		a.Deprecated = found.Flags&unix.IFA_F_DEPRECATED != 0
		a.Tentative = found.Flags&unix.IFA_F_TENTATIVE != 0
		if addr.Is4() {
			a.Secondary = found.Flags&unix.IFA_F_SECONDARY != 0
		} else {
			a.Temporary = found.Flags&unix.IFA_F_TEMPORARY != 0
		}
		addrs = append(addrs, a)
	}
	return addrs
}

// interfacesUp returns the name, role and carrier of each interface that is up, by index.
func interfacesUp(links []netlink.Link) map[int]HostAddr {
	leadsOut := make(map[int]bool) // a bridge with a port that leads out is the host's own interface
	for _, link := range links {
		if link.Type() != "veth" && link.Type() != "tuntap" {
			leadsOut[link.Attrs().MasterIndex] = true
		}
	}
	up := make(map[int]HostAddr, len(links))
	for _, link := range links {
		attrs, role := link.Attrs(), Outside
		switch {
		case attrs.RawFlags&unix.IFF_UP == 0:
			continue
		case link.Type() == "dummy" || attrs.RawFlags&unix.IFF_LOOPBACK != 0:
			role = Service
		case link.Type() == "bridge" && !leadsOut[attrs.Index]:
			role = Inside
		}
		up[attrs.Index] = HostAddr{Interface: attrs.Name, Role: role, NoCarrier: attrs.RawFlags&unix.IFF_LOWER_UP == 0}
	}
	return up
}

// way is Transport.Way. The answer is the same each time, also where several routes share the
// load.
func way(to netip.Addr) (from netip.Addr, own bool, err error) {
	to = to.Unmap()
	fail := func(err error) (netip.Addr, bool, error) {
		return netip.Addr{}, false, fmt.Errorf("find the route to %s: %w", to, err)
	}
	routes, err := netlink.RouteGet(to.AsSlice())
	if err != nil {
		return fail(err)
	}
	for _, route := range routes {
		switch route.Type {
		case unix.RTN_LOCAL:
			return to, true, nil
		case unix.RTN_UNICAST:
		default:
			return fail(unix.ENETUNREACH)
		}
		if from, ok := netip.AddrFromSlice(route.Src); ok {
			return from, false, nil
		}
	}
	return fail(errors.New("the kernel names no address for it"))
}
