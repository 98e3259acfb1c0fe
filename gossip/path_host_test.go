//go:build linux && realtime

package gossip

import (
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// between starts two hosts on two networks, and the router between them.
func between(t *testing.T) (a, b, router *host) {
	t.Helper()
	all := hosts(t, "lb1", "lb2", "router")
	a, b, router = all[0], all[1], all[2]
	a.sh("ip address add 10.0.1.1/24 dev eth0; ip route add default via 10.0.1.9")
	b.sh("ip address add 10.0.2.2/24 dev eth1; ip route add default via 10.0.2.9")
	router.sh("ip address add 10.0.1.9/24 dev eth0; ip address add 10.0.2.9/24 dev eth1; echo 1 >/proc/sys/net/ipv4/ip_forward")
	return a, b, router
}

// blackHole has the router drop packets of more than so many bytes, and say so to nobody.
func blackHole(router *host, bytes int) {
	router.sh(fmt.Sprintf("ip rule add pref 1 ipproto icmp blackhole; ip link set eth0 mtu %d; ip link set eth1 mtu %d", bytes, bytes))
}

// TestLargePacketsVanish: bulk passes a path that loses large packets without a word, whether it
// was so from the start or became so.
func TestLargePacketsVanish(t *testing.T) {
	t.Parallel()
	cases := stories{t: t}
	defer cases.Wait()
	for _, room := range []int{1300, 600} {
		cases.tell(fmt.Sprint(room, " from the start"), func(t *testing.T) {
			a, b, router := between(t)
			blackHole(router, room)
			a.start("10.0.2.2")
			a.putMany(0, 2000)
			b.start("10.0.1.1")
			met(t, "lb1 10.0.1.1, lb2 10.0.2.2", 2000, a, b)
			says(t, a, "lb2", "mtu ; ")
			says(t, b, "lb1", "mtu ; ")
		})
		cases.tell(fmt.Sprint(room, " all of a sudden"), func(t *testing.T) {
			a, b, router := between(t)
			a.start("10.0.2.2")
			b.start("10.0.1.1")
			met(t, "lb1 10.0.1.1, lb2 10.0.2.2", 0, a, b)
			blackHole(router, room)
			a.putMany(0, 2000)
			b.putMany(2000, 2000)
			met(t, "lb1 10.0.1.1, lb2 10.0.2.2", 4000, a, b)
		})
	}
}

// TestWhoCannotReachWhom: members say why they do not reach each other, both if both can know, and
// take it back once they do. lb1 reaches each of the others in another way, and the last one well.
func TestWhoCannotReachWhom(t *testing.T) {
	t.Parallel()
	lost := func(f Fault, d Direction) string { return fmt.Sprint(f, " ", d, "; ") }
	cases := []struct {
		cut, mend  string // on lb1; # stands for the other one's number
		one, other string // what lb1 says of it, and the reverse
	}{
		{"ip rule add pref # to 10.0.0.# ipproto tcp sport 7946 blackhole; ip rule add pref # to 10.0.0.# ipproto tcp dport 7946 blackhole",
			"ip rule del pref #; ip rule del pref #", lost(NoStreams, Both), lost(NoStreams, Both)},
		{"ip rule add pref # to 10.0.0.# ipproto udp dport 7946 blackhole", "ip rule del pref #", lost(NoPackets, ToIt), lost(NoPackets, FromIt)},
		{"ip rule add pref # to 10.0.0.# ipproto tcp dport 7946 blackhole", "ip rule del pref #", lost(NoStreams, ToIt), lost(NoStreams, FromIt)},
		{"ip route add blackhole 10.0.0.#/32", "ip route del blackhole 10.0.0.#/32", lost(Unheard, ""), lost(CutOff, "")},
		{"true", "true", "", ""},
	}
	names, want := []string{"lb1"}, "lb1 10.0.0.1"
	for i := range cases {
		names = append(names, fmt.Sprint("lb", i+2))
		want += fmt.Sprintf(", lb%d 10.0.0.%d", i+2, i+2)
	}
	all := hosts(t, names...)
	for i, h := range all {
		h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0", i+1))
		h.start("10.0.0.1", "10.0.0.2")
	}
	met(t, want, 0, all...)
	one, well := all[0], all[len(all)-1]
	for i, c := range cases {
		one.sh(strings.ReplaceAll(c.cut, "#", fmt.Sprint(i+2)))
	}
	for i, c := range cases {
		says(t, one, names[i+1], c.one)
		says(t, all[i+1], "lb1", c.other)
	}
	for i, c := range cases {
		one.sh(strings.ReplaceAll(c.mend, "#", fmt.Sprint(i+2)))
	}
	for i := range cases {
		says(t, one, names[i+1], "")
		says(t, all[i+1], "lb1", "")
	}
	one.sh("ip link set eth0 down")
	says(t, well, "lb1", lost(NoReply, ""))
	one.sh("ip link set eth0 up")
	says(t, well, "lb1", "")
}

// says waits until a host says that of another one.
func says(t *testing.T, h *host, of, want string) {
	t.Helper()
	awaitHosts(t, fmt.Sprintf("%s says of %s: %q", h.name, of, want), func() bool {
		got := ""
		for _, w := range h.look().Ways {
			if w.Node == of {
				got += fmt.Sprint(w.Fault, " ", w.Lost, "; ")
			}
		}
		return got == want
	}, h)
}

// TestAnotherProgramAtThePort: a member has gone, and what is at its address now is no agent.
func TestAnotherProgramAtThePort(t *testing.T) {
	t.Parallel()
	all := hosts(t, "lb1", "lb2")
	for n, h := range all {
		h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0", n+1))
		h.start("10.0.0.1", "10.0.0.2")
	}
	met(t, "lb1 10.0.0.1, lb2 10.0.0.2", 0, all...)
	all[1].ask(order{Do: "stop"})
	says(t, all[0], "lb2", "stopped ; ")
	all[1].ask(order{Do: "serve"})
	says(t, all[0], "lb2", "http ; ")
}

// TestTranslatedAddress: as in a container, a member advertises an address that leads nowhere, and
// its connections come from another one.
func TestTranslatedAddress(t *testing.T) {
	t.Parallel()
	all := hosts(t, "lb1", "lb2")
	one, two := all[0], all[1]
	one.sh("ip address add 10.0.0.1/24 dev eth0; ip route add default via 10.0.0.254")
	two.sh("ip address add 10.0.0.2/24 dev eth0")
	one.start()
	two.ask(order{Do: "start", Seeds: []string{"10.0.0.1"}, Advertise: netip.MustParseAddrPort("172.17.0.2:7946")})
	says(t, one, "lb2", "translated ; ")
	says(t, two, "lb1", "uncalled ; ")
}

// TestSeedIsAnotherProgram: a seed leads to the port of --http, for example.
func TestSeedIsAnotherProgram(t *testing.T) {
	t.Parallel()
	all := hosts(t, "lb1", "lb2")
	for n, h := range all {
		h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0", n+1))
	}
	all[0].ask(order{Do: "serve"})
	all[1].start("10.0.0.1")
	awaitHosts(t, "lb2 says what is at its seed", func() bool {
		return strings.Contains(strings.Join(all[1].look().Why, "; "), "the program there speaks HTTP")
	}, all[1])
}

// TestHostStandsStill: a host that stands still for seconds, as a virtual machine that is paused, loses
// nothing on the way, also if that is longer than others wait for an answer.
func TestHostStandsStill(t *testing.T) {
	t.Parallel()
	all := hosts(t, "lb1", "lb2")
	for n, h := range all {
		h.sh(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0", n+1))
		h.start("10.0.0.1", "10.0.0.2")
	}
	met(t, "lb1 10.0.0.1, lb2 10.0.0.2", 0, all...)
	for n := range 3 {
		if err := syscall.Kill(all[1].pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		time.Sleep(wire.AskTimeout + time.Duration(n-1)*700*time.Millisecond) // the stop ends at another moment of a check
		if err := syscall.Kill(all[1].pid, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		for _, h := range all {
			awaitHosts(t, h.name+" finds nothing wrong", func() bool {
				ways := h.look().Ways
				for _, w := range ways {
					if w.Fault == NoPackets || w.Fault == NoStreams || w.Fault == Unheard {
						t.Errorf("%s says of %s: %s", h.name, w.Node, w.Fault)
					}
				}
				return len(ways) == 0
			}, h)
		}
	}
}
