package transport

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

// hostOf reads addresses of a host, each as INTERFACE PREFIX [WORD...].
func hostOf(t *testing.T, text string) (addrs []HostAddr) {
	t.Helper()
	for line := range strings.SplitSeq(text, ";") {
		words := strings.Fields(line)
		a := HostAddr{Interface: words[0], Prefix: netip.MustParsePrefix(words[1])}
		switch {
		case words[0] == "lo" || words[0] == "dummy0":
			a.Role = Service
		case strings.HasPrefix(words[0], "docker") || strings.HasPrefix(words[0], "virbr"):
			a.Role = Inside
		}
		for _, word := range words[2:] {
			switch word {
			case "secondary":
				a.Secondary = true
			case "deprecated":
				a.Deprecated = true
			case "no-carrier":
				a.NoCarrier = true
			case "tentative":
				a.Tentative = true
			case "temporary":
				a.Temporary = true
			default:
				t.Fatalf("unknown word %q", word)
			}
		}
		addrs = append(addrs, a)
	}
	return addrs
}

// seenBy reads witnesses, each as BASIS ADDRESS.
func seenBy(t *testing.T, text string) (seen []Witness) {
	t.Helper()
	if text == "" {
		return nil
	}
	for line := range strings.SplitSeq(text, ";") {
		var basis, addr string
		if _, err := fmt.Sscan(line, &basis, &addr); err != nil {
			t.Fatal(err)
		}
		at, ok := map[string]Basis{"to-seed": ToSeed, "at-seed": AtSeed, "from-member": FromMember, "to-member": ToMember, "out": WayOut}[basis]
		if !ok {
			t.Fatalf("unknown basis %q", basis)
		}
		seen = append(seen, Witness{at, netip.MustParseAddr(addr), basis})
	}
	return seen
}

func TestChoose(t *testing.T) {
	const docker = "lo 127.0.0.1/8; docker0 172.17.0.1/16; "
	for _, c := range []struct {
		name, host, seen string
		present          Choice
		want             string
		basis            Basis
	}{
		{name: "public address and Docker", host: docker + "eth0 11.0.0.1/24", seen: "at-seed 11.0.0.1; to-seed 11.0.0.1", want: "11.0.0.1", basis: ToSeed},
		{name: "Docker, and no evidence", host: docker + "eth0 11.0.0.1/24", want: "11.0.0.1", basis: Guess},
		{name: "a seed in a container of this host", host: docker + "eth0 11.0.0.1/24", seen: "to-seed 172.17.0.1; to-seed 11.0.0.1", want: "11.0.0.1", basis: ToSeed},
		{name: "all members are containers of this host", host: docker + "eth0 11.0.0.1/24", seen: "to-seed 172.17.0.1", want: "172.17.0.1", basis: ToSeed},
		{name: "the service's address on lo", host: "lo 127.0.0.1/8; lo 10.9.9.9/32; eth0 11.0.0.1/24", seen: "out 11.0.0.1", want: "11.0.0.1", basis: WayOut},
		{name: "the service's address on lo, and no evidence", host: "lo 127.0.0.1/8; lo 10.9.9.9/32; eth0 11.0.0.1/24", want: "11.0.0.1", basis: Guess},
		{name: "the same on a dummy interface", host: "dummy0 10.9.9.9/32; eth0 11.0.0.1/24", want: "11.0.0.1", basis: Guess},
		{name: "the service's address is the seed", host: "lo 10.9.9.9/32; eth0 11.0.0.1/24", seen: "at-seed 10.9.9.9; out 11.0.0.1", want: "11.0.0.1", basis: WayOut},
		{name: "the host's own address on lo, by BGP", host: "lo 10.255.0.1/32; eth0 192.0.2.0/31; eth1 192.0.2.2/31", seen: "to-seed 10.255.0.1", want: "10.255.0.1", basis: ToSeed},
		{name: "private address, no default route", host: "lo 127.0.0.1/8; eth0 10.0.0.1/24", seen: "at-seed 10.0.0.1", want: "10.0.0.1", basis: AtSeed},
		{name: "seeds are not behind the default route", host: "eth0 192.168.0.1/24; eth1 10.0.0.1/24", seen: "out 192.168.0.1; to-seed 10.0.0.1", want: "10.0.0.1", basis: ToSeed},
		{name: "VIP by keepalived", host: "eth0 10.0.0.1/24; eth0 10.0.0.100/32", seen: "at-seed 10.0.0.100", want: "10.0.0.1", basis: AtSeed},
		{name: "VIP by keepalived, with the network's mask", host: "eth0 10.0.0.1/24; eth0 10.0.0.100/24 secondary", seen: "from-member 10.0.0.100", want: "10.0.0.1", basis: FromMember},
		{name: "VIP in a network of its own", host: "eth0 10.0.0.1/24; eth0 203.0.113.100/32", seen: "at-seed 203.0.113.100; out 10.0.0.1", want: "10.0.0.1", basis: WayOut},
		{name: "a route says to come from a second address", host: "eth0 10.0.0.1/24; eth0 203.0.113.5/32", seen: "to-seed 203.0.113.5", want: "203.0.113.5", basis: ToSeed},
		{name: "IPv6 VIP that the kernel prefers by its length", host: "eth0 2001:db8::100/128; eth0 2001:db8::1/64", seen: "to-seed 2001:db8::100", want: "2001:db8::1", basis: ToSeed},
		{name: "IPv6 privacy", host: "eth0 2001:db8::cafe/64 temporary; eth0 2001:db8::1/64; eth0 fe80::1/64", seen: "to-seed 2001:db8::cafe", want: "2001:db8::1", basis: ToSeed},
		{name: "IPv6 that is being renumbered", host: "eth0 2001:db8:1::1/64 deprecated; eth0 2001:db8:2::1/64", want: "2001:db8:2::1", basis: Guess},
		{name: "cloud: a single address by DHCP", host: "eth0 10.128.0.2/32", seen: "at-seed 10.128.0.2", want: "10.128.0.2", basis: AtSeed},
		{name: "only link-local IPv6", host: "lo ::1/128; eth0 fe80::1/64", want: "127.0.0.1", basis: Nowhere},
		{name: "seeds have both families", host: "eth0 2001:db8::1/64; eth0 10.0.0.1/24", seen: "to-seed 2001:db8::1; to-seed 10.0.0.1", want: "10.0.0.1", basis: ToSeed},
		{name: "one seed has IPv6 only", host: "eth0 2001:db8::1/64; eth0 10.0.0.1/24", seen: "to-seed 10.0.0.1; to-seed 2001:db8::1; to-seed 2001:db8::1", want: "2001:db8::1", basis: ToSeed},
		{name: "the first joiner corrects a wrong guess", host: "eth0 192.168.0.1/24; eth1 10.0.0.1/24", seen: "out 192.168.0.1; from-member 10.0.0.1",
			present: Choice{netip.MustParseAddr("192.168.0.1"), WayOut, "out"}, want: "10.0.0.1", basis: FromMember},
		{name: "no evidence any more", host: "eth0 192.168.0.1/24; eth1 10.0.0.1/24", seen: "out 192.168.0.1",
			present: Choice{netip.MustParseAddr("10.0.0.1"), FromMember, "from-member"}, want: "10.0.0.1", basis: FromMember},
		{name: "two good addresses", host: "eth0 192.168.0.1/24; eth1 10.0.0.1/24", seen: "to-seed 192.168.0.1; to-seed 192.168.0.1; to-seed 10.0.0.1",
			present: Choice{netip.MustParseAddr("10.0.0.1"), ToSeed, "to-seed"}, want: "10.0.0.1", basis: ToSeed},
		{name: "an interface came later", host: "eth0 192.168.0.1/24; eth1 10.0.0.1/24", seen: "to-seed 10.0.0.1",
			present: Choice{netip.MustParseAddr("192.168.0.1"), ToSeed, "to-seed"}, want: "10.0.0.1", basis: ToSeed},
		{name: "the address came later than that of Docker", host: "docker0 172.17.0.1/16; eth0 10.0.0.1/24",
			present: Choice{netip.MustParseAddr("172.17.0.1"), Guess, "the only address"}, want: "10.0.0.1", basis: Guess},
		{name: "a VIP arrives", host: "eth0 10.0.0.100/32; eth0 10.0.0.1/24", seen: "at-seed 10.0.0.100; at-seed 10.0.0.1",
			present: Choice{netip.MustParseAddr("10.0.0.1"), AtSeed, "at-seed"}, want: "10.0.0.1", basis: AtSeed},
		{name: "no carrier at the start", host: "eth0 10.0.0.1/24 no-carrier; eth1 192.168.0.1/24", seen: "to-seed 10.0.0.1; out 192.168.0.1", want: "10.0.0.1", basis: ToSeed},
		{name: "no carrier, and no evidence", host: "eth0 10.0.0.1/24 no-carrier; eth1 192.168.0.1/24", want: "192.168.0.1", basis: Guess},
		{name: "no carrier, and no route to a seed", host: "eth0 10.0.0.1/24 no-carrier; eth1 192.168.0.1/24", seen: "out 192.168.0.1",
			present: Choice{netip.MustParseAddr("10.0.0.1"), ToSeed, "to-seed"}, want: "10.0.0.1", basis: ToSeed},
		{name: "no carrier, and a seed on another link", host: "eth0 10.0.0.1/24 no-carrier; eth1 192.168.0.1/24", seen: "to-seed 10.0.0.1; to-seed 192.168.0.1",
			present: Choice{netip.MustParseAddr("10.0.0.1"), ToSeed, "to-seed"}, want: "192.168.0.1", basis: ToSeed},
		{name: "the seed turns out to be this host", host: "eth0 198.51.100.6/30; wg0 100.64.0.1/10", seen: "at-seed 100.64.0.1; out 198.51.100.6",
			present: Choice{netip.MustParseAddr("198.51.100.6"), ToSeed, "to-seed"}, want: "100.64.0.1", basis: AtSeed},
		{name: "the seed turns out to be this host's address on lo", host: "eth0 198.51.100.6/30; lo 10.255.0.1/32", seen: "at-seed 10.255.0.1; to-member 10.255.0.1; out 198.51.100.6",
			present: Choice{netip.MustParseAddr("198.51.100.6"), ToSeed, "to-seed"}, want: "10.255.0.1", basis: ToMember},
		{name: "the seed's name is gone, and members use the tunnel", host: "eth0 198.51.100.6/30; wg0 100.64.0.1/10", seen: "from-member 100.64.0.1; out 198.51.100.6",
			present: Choice{netip.MustParseAddr("198.51.100.6"), ToSeed, "to-seed"}, want: "100.64.0.1", basis: FromMember},
		{name: "the address is gone", host: "eth0 10.0.0.7/24", seen: "to-seed 10.0.0.7",
			present: Choice{netip.MustParseAddr("10.0.0.1"), ToSeed, "to-seed"}, want: "10.0.0.7", basis: ToSeed},
		{name: "only Docker's address is left", host: docker + "lo 10.9.9.9/32",
			present: Choice{netip.MustParseAddr("10.0.0.1"), ToSeed, "to-seed"}, want: "127.0.0.1", basis: Nowhere},
		{name: "no address is left", host: "lo 127.0.0.1/8",
			present: Choice{netip.MustParseAddr("10.0.0.1"), ToSeed, "to-seed"}, want: "127.0.0.1", basis: Nowhere},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := Choose(hostOf(t, c.host), seenBy(t, c.seen), c.present)
			if got.Addr.String() != c.want || got.Basis != c.basis {
				t.Errorf("chose %s by basis %d (%s), want %s by %d", got.Addr, got.Basis, got.Why, c.want, c.basis)
			}
			if got.Why == "" {
				t.Error("it does not say why")
			}
		})
	}
}

func TestChooseOn(t *testing.T) {
	for _, c := range []struct{ name, on, host, seen, want string }{
		{"evidence for another interface", "wg0", "eth0 11.0.0.1/24; wg0 10.0.0.1/24", "to-seed 11.0.0.1", "10.0.0.1"},
		{"missing", "wg0", "eth0 11.0.0.1/24", "to-seed 11.0.0.1", "0.0.0.0"},
		{"link-local and tentative", "wg0", "wg0 fe80::1/64; wg0 fd00::1/64 tentative", "", "0.0.0.0"},
		{"both families", "wg0", "wg0 fd00::1/64; wg0 10.0.0.1/24", "", "10.0.0.1"},
		{"the seeds have IPv6", "wg0", "wg0 10.0.0.1/24; wg0 fd00::1/64", "to-seed fd00::1", "fd00::1"},
		{"a VIP", "eth0", "eth0 10.0.0.100/32; eth0 10.0.0.1/24", "", "10.0.0.1"},
		{"a dummy interface", "dummy0", "eth0 11.0.0.1/24; dummy0 10.255.0.1/32", "", "10.255.0.1"},
	} {
		if got := ChooseOn(c.on, hostOf(t, c.host), seenBy(t, c.seen), Choice{}); got.Addr.String() != c.want {
			t.Errorf("%s: chose %s, want %s", c.name, got.Addr, c.want)
		}
	}
}
