//go:build linux && realtime

package gossip

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// TestAddressOfRealHosts starts members by the README's command alone, on hosts as people
// have them. They must meet, at the addresses that lead to them.
func TestAddressOfRealHosts(t *testing.T) {
	t.Parallel()
	cases := stories{t: t}
	defer cases.Wait()
	const docker = "ip link add docker0 type bridge; ip link set docker0 up; ip address add 172.17.0.1/16 dev docker0; "
	for _, c := range []struct {
		name  string
		setup string // of host N: # stands for N
		hosts int
		seeds []string
		want  string // the address of host N
	}{
		{"public address and Docker", docker + "ip address add 11.0.0.#/24 dev eth0; ip route add default via 11.0.0.254", 2, []string{"11.0.0.1", "11.0.0.2"}, "11.0.0.#"},
		{"private address without a default route, and Docker", docker + "ip address add 10.0.0.#/24 dev eth0", 3, []string{"10.0.0.1", "10.0.0.2"}, "10.0.0.#"},
		{"the service's address on lo", "ip address add 10.9.9.9/32 dev lo; ip address add 11.0.0.#/24 dev eth0; ip route add default via 11.0.0.254", 2, []string{"11.0.0.1", "11.0.0.2"}, "11.0.0.#"},
		{"own address on lo, announced by BGP", "ip address add 10.255.0.#/32 dev lo; ip address add 10.0.0.#/24 dev eth0; ip route add 10.255.0.0/24 dev eth0 src 10.255.0.#", 2, []string{"10.255.0.1", "10.255.0.2"}, "10.255.0.#"},
		{"management interface", "ip address add 192.168.0.#/24 dev eth0; ip route add default via 192.168.0.254; ip address add 10.0.0.#/24 dev eth1", 2, []string{"10.0.0.1", "10.0.0.2"}, "10.0.0.#"},
		{"IPv6 only", "ip address add 2001:db8::#/64 dev eth0 nodad", 2, []string{"2001:db8::1", "[2001:db8::2]:7946"}, "2001:db8::#"},
		{"both families", docker + "ip address add 2001:db8::#/64 dev eth0 nodad; ip address add 10.0.0.#/24 dev eth0", 2, []string{"2001:db8::1", "2001:db8::2"}, "2001:db8::#"},
		{"a seed that is down", "ip address add 10.0.0.#/24 dev eth0", 2, []string{"10.0.0.9", "10.0.0.1", "10.0.0.2"}, "10.0.0.#"},
		{"the first host alone", docker + "ip address add 192.168.0.#/24 dev eth0; ip route add default via 192.168.0.254; ip address add 10.0.0.#/24 dev eth1", 2, nil, "10.0.0.#"},
	} {
		cases.tell(c.name, func(t *testing.T) {
			var names, want []string
			for n := range c.hosts {
				names = append(names, fmt.Sprintf("lb%d", n+1))
				want = append(want, fmt.Sprintf("lb%d %s", n+1, strings.ReplaceAll(c.want, "#", fmt.Sprint(n+1))))
			}
			all := hosts(t, names...)
			for n, h := range all {
				h.sh(strings.ReplaceAll(c.setup, "#", fmt.Sprint(n+1)))
				seeds := c.seeds
				if seeds == nil && n > 0 {
					seeds = []string{"10.0.0.1"}
				}
				h.start(seeds...)
				h.put(n)
			}
			awaitHosts(t, "all members meet at "+strings.Join(want, ", "), func() bool {
				for _, h := range all {
					if r := h.look(); !r.Ready || r.Alive != strings.Join(want, ", ") || r.Entries != c.hosts || len(r.Bad) > 0 {
						return false
					}
				}
				return true
			}, all...)
			for _, h := range all {
				t.Log(h.name, h.look().Address)
			}
		})
	}
}

// met waits until each host sees exactly these members, is ready, and has that many entries.
func met(t *testing.T, want string, entries int, all ...*host) {
	t.Helper()
	awaitHosts(t, fmt.Sprintf("all have %d entries and see %s", entries, want), func() bool {
		for _, h := range all {
			if r := h.look(); !r.Ready || r.Alive != want || r.Entries != entries || len(r.Bad) > 0 || r.Digest != all[0].look().Digest {
				return false
			}
		}
		return true
	}, all...)
}

// TestAddressChanges: a member whose address changes goes on at the new one, without a restart
// and without a state directory.
func TestAddressChanges(t *testing.T) {
	t.Parallel()
	all := hosts(t, "lb1", "lb2", "lb3")
	for n, h := range all {
		h.sh("ip link add docker0 type bridge; ip link set docker0 up; ip address add 172.17.0.1/16 dev docker0; ip link add c0 type veth peer name c1; ip link set c0 master docker0 up; ip link set c1 up")
		h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0", n+1))
		h.start("10.0.0.1", "10.0.0.2")
		h.put(n)
	}
	one, two := all[0], all[1]
	met(t, "lb1 10.0.0.1, lb2 10.0.0.2, lb3 10.0.0.3", 3, all...)

	// A lease ends, and the next one has another address.
	one.sh("ip address del 10.0.0.1/24 dev eth0")
	one.put(10)
	two.put(11)
	awaitHosts(t, "lb1 says that no member can reach it", func() bool {
		r := one.look()
		return !r.Ready && strings.Contains(strings.Join(r.Why, "; "), "lost the address 10.0.0.1:7946")
	}, all...)
	one.sh("ip address add 10.0.0.7/24 dev eth0")
	one.put(12)
	met(t, "lb1 10.0.0.7, lb2 10.0.0.2, lb3 10.0.0.3", 6, all...)

	// It changes at once, and another host gets the old one.
	one.sh("ip address del 10.0.0.7/24 dev eth0; ip address add 10.0.0.8/24 dev eth0")
	two.sh("ip address del 10.0.0.2/24 dev eth0; ip address add 10.0.0.7/24 dev eth0")
	one.put(13)
	met(t, "lb1 10.0.0.8, lb2 10.0.0.7, lb3 10.0.0.3", 7, all...)

	// Two hosts swap theirs.
	one.sh("ip address del 10.0.0.8/24 dev eth0; ip address add 10.0.0.7/24 dev eth0")
	two.sh("ip address del 10.0.0.7/24 dev eth0; ip address add 10.0.0.8/24 dev eth0")
	two.put(14)
	met(t, "lb1 10.0.0.7, lb2 10.0.0.8, lb3 10.0.0.3", 8, all...)

	// It goes and comes back, and so does the link.
	for n, c := range [][2]string{{"address del 10.0.0.7/24 dev eth0", "address add 10.0.0.7/24 dev eth0"}, {"link set eth0 down", "link set eth0 up"}} {
		one.sh("ip " + c[0])
		awaitHosts(t, "lb1 is not ready", func() bool { return !one.look().Ready }, all...)
		one.sh("ip " + c[1])
		one.put(15 + n)
		met(t, "lb1 10.0.0.7, lb2 10.0.0.8, lb3 10.0.0.3", 9+n, all...)
	}
	for _, h := range all {
		if text := h.ask(order{Do: "log"}).Text; strings.Contains(text, "duplicate") || strings.Contains(text, "level=ERROR") {
			t.Errorf("%s takes a new address for a rival", h.name)
		}
	}
}

// TestCarrierLoss: over a direct cable, a host loses its carrier when its partner dies.
func TestCarrierLoss(t *testing.T) {
	t.Parallel()
	cases := stories{t: t}
	defer cases.Wait()
	const overCable = "lb1 10.0.0.1, lb2 10.0.0.2"
	seeds := []string{"10.0.0.1", "10.0.0.2"}
	pair := func(t *testing.T) (one, two *host) {
		all := hosts(t, "lb1", "lb2")
		all[0].sh(fmt.Sprintf("ip link add sync type veth peer name sync netns %d", all[1].pid))
		for n, h := range all {
			h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev sync; ip link set sync up", n+1))
			h.sh(fmt.Sprintf("ip address add 192.168.0.%d/24 dev eth0; ip route add default via 192.168.0.254", n+1))
		}
		return all[0], all[1]
	}
	for name, start := range map[string]order{
		"survivor with seeds":       {Do: "start", Seeds: seeds},
		"survivor without seeds":    {Do: "start"},
		"survivor with --advertise": {Do: "start", Seeds: seeds, Advertise: netip.MustParseAddrPort("10.0.0.2:7946")},
	} {
		cases.tell(name, func(t *testing.T) {
			one, two := pair(t)
			if r := two.ask(start); r.Error != "" {
				t.Fatal(r.Error)
			}
			one.start(seeds...)
			met(t, overCable, 0, one, two)

			one.sh("ip link set eth0 down; ip link set sync down")
			time.Sleep(3 * lookInterval) // a wrong move takes two polls
			two.put(1)
			met(t, "lb2 10.0.0.2", 1, two)

			one.sh("ip link set sync up")
			met(t, overCable, 1, one, two)
		})
	}
	cases.tell("seeds on a second link", func(t *testing.T) {
		one, two := pair(t)
		for _, h := range []*host{one, two} {
			h.start("10.0.0.1", "10.0.0.2", "192.168.0.1", "192.168.0.2")
		}
		met(t, overCable, 0, one, two)
		one.sh("ip link set sync down")
		two.put(1)
		met(t, "lb1 192.168.0.1, lb2 192.168.0.2", 1, one, two)
	})
}

// TestVirtualAddressMoves: the address of a service that moves between hosts, and is their only
// seed, is the address of no member.
func TestVirtualAddressMoves(t *testing.T) {
	t.Parallel()
	all := hosts(t, "lb1", "lb2")
	one, two := all[0], all[1]
	const vip = "10.0.0.100/32 dev eth0"
	for n, h := range all {
		h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0", n+1))
	}
	one.sh("ip address add " + vip)
	for n, h := range all {
		h.start("10.0.0.100")
		h.put(n)
	}
	met(t, "lb1 10.0.0.1, lb2 10.0.0.2", 2, all...)
	for n := range 4 {
		one.sh("ip address del " + vip)
		two.sh("ip address add " + vip)
		one, two = two, one
		one.put(10 + n)
		time.Sleep(lookInterval) // the next move comes at another moment of their looks
	}
	met(t, "lb1 10.0.0.1, lb2 10.0.0.2", 6, all...)
	for _, h := range all {
		if n := strings.Count(h.ask(order{Do: "log"}).Text, "address changed"); n > 0 {
			t.Errorf("%s changed its address %d times", h.name, n)
		}
	}
}

// TestSeedIsThisHost: Debian's /etc/hosts gives the host's own name an address of loopback.
func TestSeedIsThisHost(t *testing.T) {
	t.Parallel()
	all := hosts(t, "lb1", "lb2")
	for n, h := range all {
		h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0", n+1))
	}
	all[0].start("127.0.1.1")
	met(t, "lb1 10.0.0.1", 0, all[0])
	all[1].start("10.0.0.1", "127.0.1.1")
	met(t, "lb1 10.0.0.1, lb2 10.0.0.2", 0, all...)
}

// public gives host # a default route that leads nowhere. Its neighbour is static, so every packet
// for the default route is counted on wan.
const public = "ip link add wan type veth peer name nowhere; echo 1 >/proc/sys/net/ipv6/conf/wan/disable_ipv6; " +
	"ip link set wan up; ip link set nowhere up; ip address add 198.51.100.#/24 dev wan; " +
	"ip neighbour add 198.51.100.254 lladdr 02:00:00:00:00:01 dev wan; ip route add default via 198.51.100.254"

// publicHosts returns two hosts with a default route. The second has 100.64.0.2 on eth0.
func publicHosts(t *testing.T) (one, two *host) {
	all := hosts(t, "lb1", "lb2")
	for n, h := range all {
		h.sh(strings.ReplaceAll(public, "#", fmt.Sprint(n+1)))
	}
	all[1].sh("ip address add 100.64.0.2/10 dev eth0")
	return all[0], all[1]
}

// TestSeedGetsItsTunnelLate: the only seed takes the tunnel's address whenever the tunnel is up.
func TestSeedGetsItsTunnelLate(t *testing.T) {
	t.Parallel()
	one, two := publicHosts(t)
	one.start("100.64.0.1")
	two.start("100.64.0.1")
	for n := range 2 {
		awaitHosts(t, "lb1 has only its public address", func() bool { return one.look().Address.Addr == "198.51.100.1:7946" }, one)
		two.put(n)
		one.sh("ip address add 100.64.0.1/10 dev eth0")
		met(t, "lb1 100.64.0.1, lb2 100.64.0.2", n+1, one, two)
		one.sh("ip address del 100.64.0.1/10 dev eth0")
	}
}

// TestInterface: a member waits for its interface, follows it, and uses no other.
func TestInterface(t *testing.T) {
	t.Parallel()
	cases := stories{t: t}
	defer cases.Wait()
	for name, start := range map[string]order{"bind": {BindInterface: "wg0"}, "advertise": {AdvertiseInterface: "wg0"}} {
		cases.tell(name, func(t *testing.T) {
			one, two := publicHosts(t)
			create := func(prefix string) {
				one.sh("ip link add wg0 link eth0 address 02:00:00:00:00:02 type macvlan; ip link set wg0 up; ip address add " + prefix + " dev wg0")
			}
			waits := func() {
				t.Helper()
				awaitHosts(t, "lb1 waits, and blames no member", func() bool {
					r := one.look()
					alone := !strings.Contains(r.Alive, "lb2") && !strings.Contains(two.look().Alive, "lb1")
					return alone && !r.Ready && len(r.Ways) == 0 && strings.Contains(r.Why[0], "waiting for interface wg0")
				}, one, two)
				one.sh(`test -z "$(ss -Hltun)"`)
			}
			start.Seeds = []string{"100.64.0.2"}
			one.startWith(start)
			two.start("100.64.0.1")
			one.put(0)
			waits()

			create("100.64.0.1/10")
			met(t, "lb1 100.64.0.1, lb2 100.64.0.2", 1, one, two)
			if start.BindInterface != "" {
				one.sh(`test "$(ss -Hltun | wc -l)$(ss -Hltun src 100.64.0.1 | wc -l)" = 22`)
			}

			one.sh("ip link del wg0")
			one.put(1)
			waits()
			create("100.64.0.1/10")
			met(t, "lb1 100.64.0.1, lb2 100.64.0.2", 2, one, two)

			one.sh("ip address del 100.64.0.1/10 dev wg0; ip address add 100.64.0.7/10 dev wg0")
			two.put(2)
			met(t, "lb1 100.64.0.7, lb2 100.64.0.2", 3, one, two)
			one.sh(`awk '$1 == "wan:" { print; exit $11 != 0 }' /proc/net/dev`) // No packet has taken the default route.
		})
	}
	cases.tell("IPv6 that is tentative at the start", func(t *testing.T) {
		one, two := publicHosts(t)
		two.sh("ip address add 2001:db8::2/64 dev eth0 nodad")
		two.start("2001:db8::2")
		one.sh("ip address add 100.64.0.1/10 dev eth0; ip address add 2001:db8::1/64 dev eth0")
		one.startWith(order{BindInterface: "eth0", Seeds: []string{"2001:db8::2"}})
		met(t, "lb1 2001:db8::1, lb2 2001:db8::2", 0, one, two)
	})
}

// TestOwnDialIsNoStranger: a member that dials itself does not take that for a translated member.
func TestOwnDialIsNoStranger(t *testing.T) {
	if !isolated(t) {
		return
	}
	a := real(t, "a", func(*Config) {})
	network := pathNetwork{a.env, a.net}
	network.CheckStream(a.addr)
	if all, remote := network.Callers(); len(all) != 1 || len(remote) != 0 {
		t.Errorf("callers %v, of which %v are remote; want one, and none", all, remote)
	}
}
