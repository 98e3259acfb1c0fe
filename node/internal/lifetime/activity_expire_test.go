package lifetime_test

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// wantFirstMapError checks the status of the first map: want is a part of its error, or "" for none.
func wantFirstMapError(t *testing.T, want string, hosts ...*nodetest.NAT) {
	t.Helper()
	for _, h := range hosts {
		maps, err := h.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := maps[0].Error; !strings.Contains(got, want) || want == "" && got != "" {
			t.Fatalf("the status of %s says %q, want %q", h.Name, got, want)
		}
	}
}

// TestBlocklistExpires checks that elements expire on all hosts if nothing suggests that they are
// connections. The status never has an error, whatever happens in an unrelated map.
func TestBlocklistExpires(t *testing.T) {
	need.Long(t)
	bans := node.MapOptions{Expire: time.Minute}
	tracker := node.MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Deletes: node.DeletesNewest, Refresh: 15 * time.Second, Expire: time.Minute, Group: "tracker"}
	for name, test := range map[string]struct {
		other   node.MapOptions
		changes bool // the other map's element gets another value with each write
	}{
		"beside a map that changes":            {node.MapOptions{}, true},
		"beside a blocklist that renews a ban": {bans, false},
		"beside connections of another group":  {tracker, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := r.AddNATWith(bans, test.other), r.AddNATWith(bans, test.other)
				nodetest.Pass(5 * time.Second)
				other, banned := nodetest.NATKeys(1)
				if err := a.Reverse.Write(banned, other, 0); err != nil {
					t.Fatal(err)
				}
				value := make([]byte, 16)
				for age := 5 * time.Second; age <= 2*time.Minute; age += 5 * time.Second {
					if test.changes {
						binary.NativeEndian.PutUint64(value, uint64(time.Since(a.Booted)))
					}
					if err := a.Map.Write(other, value, 0); err != nil {
						t.Fatal(err)
					}
					nodetest.Pass(5 * time.Second)
					wantFirstMapError(t, "", a, b)
					if age < bans.Expire {
						nodetest.WantHalves(t, "before expire", true, true, a, b)
					} else if age > bans.Expire*5/4 { // allow time for the next scan
						nodetest.WantHalves(t, "after expire", true, false, a, b)
					}
				}
			})
		})
	}
}

// TestBlocklistExpiresWhileDown checks that an agent lifts a ban that expired while the agent was
// down, and does not renew it.
func TestBlocklistExpiresWhileDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		bans := node.MapOptions{Expire: time.Minute}
		a, b := addLastingNAT(r, bans, node.MapOptions{}), r.AddNATWith(bans, node.MapOptions{})
		nodetest.Pass(5 * time.Second)
		value, banned := nodetest.NATKeys(1)
		if err := a.Reverse.Write(banned, value, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		a.Agent.Down(false)
		nodetest.Pass(90 * time.Second)
		a.Up()
		nodetest.Pass(20 * time.Second)
		nodetest.WantHalves(t, "after expire", false, false, a.NAT, b)
	})
}

// TestConnectionsDoNotExpire checks that an element whose packets show no activity does not expire
// if anything suggests that it is a connection. The status names that evidence.
func TestConnectionsDoNotExpire(t *testing.T) {
	need.Long(t)
	t.Parallel()
	timer := layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 16}
	plain := node.MapOptions{Expire: time.Minute}
	for sign, test := range map[string]struct {
		first, second node.MapOptions
		timerIn       string
	}{
		"it has a bpf_timer":        {first: plain, timerIn: "reverse"},
		"it has deletes=newest":     {first: node.MapOptions{Expire: time.Minute, Deletes: node.DeletesNewest}},
		"map flows has a bpf_timer": {first: plain, second: plain, timerIn: "flows"},
	} {
		t.Run(sign, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				var hosts []*nodetest.NAT
				for range 2 {
					c, h := r.PrepareNAT(time.Hour)
					c.Maps[0].MapOptions, c.Maps[1].MapOptions = test.first, test.second
					switch test.timerIn {
					case "reverse":
						h.Reverse.SetLayouts(layout.Layout{}, timer)
					case "flows":
						h.Map.SetLayouts(layout.Layout{}, timer)
					}
					h.Member = r.Start(c, h.Kernel, h.Map)
					hosts = append(hosts, h)
				}
				nodetest.Pass(5 * time.Second)
				hosts[0].Packet(t, 1)
				for range 36 {
					nodetest.Pass(5 * time.Second)
					nodetest.WantHalves(t, "while the connection may be in use", true, true, hosts...)
				}
				wantFirstMapError(t, sign, hosts...)
			})
		})
	}
}

// TestOptionsThatShowNoPacket checks that neither table of a NAT expires if the options promise
// that activity is visible, but packets change only a bpf_timer, and the program rewrites the
// element only now and then. The status says which option to add.
func TestOptionsThatShowNoPacket(t *testing.T) {
	for name, test := range map[string]struct {
		fields   string
		refresh  time.Duration
		timer    time.Duration
		hasTypes bool
		want     string
	}{
		"refresh and a field in the key": {fields: "key[0:4]: interface", refresh: 15 * time.Second, want: "(timer)"},
		"a local field":                  {fields: "value[12:16]: local", refresh: 15 * time.Second, hasTypes: true, want: "(timer)"},
		"a time of birth":                {fields: "value[0:8]: time", hasTypes: true, want: "(timer)"},
		"with the option timer":          {fields: "key[0:4]: interface", refresh: 15 * time.Second, timer: nodetest.NATTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				c, h := r.PrepareNAT(time.Hour)
				c.Maps[1].MapOptions = node.MapOptions{Fields: test.fields, Refresh: test.refresh, Timer: test.timer, Deletes: node.DeletesNewest, Expire: time.Minute, Keeps: nodetest.NATReverses}
				c.Host = func(bool) (node.HostFacts, error) {
					return node.HostFacts{Monotonic: time.Since(h.Booted), Interfaces: map[string]int{"eth0": 1}}, nil
				}
				if test.hasTypes {
					h.Map.SetLayouts(layout.Layout{}, layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 16})
				}
				h.Member = r.Start(c, h.Kernel, h.Map)
				nodetest.Pass(5 * time.Second)
				h.Packet(t, 1)
				forward, _ := nodetest.NATKeys(1)
				value, _ := h.Map.Get(forward)
				for i := range 40 {
					if i < 12 && i%3 == 0 && (test.hasTypes && test.refresh == 0 || test.timer > 0) {
						if err := h.Map.Write(forward, value, 0); err != nil {
							t.Fatal(err)
						}
					}
					_ = h.Map.StartTimer(forward, nodetest.NATTimeout, true)
					nodetest.Pass(5 * time.Second)
					nodetest.WantHalves(t, fmt.Sprint("with packets, after ", 5*i+5, " s"), true, true, h)
				}
				if maps, _ := h.Maps(t.Context()); !strings.Contains(maps[1].Error, test.want) {
					t.Errorf("the status says %q", maps[1].Error)
				}
			})
		})
	}
}

// TestSlowConnectionWithoutFields checks that one change in the first table of a NAT protects the
// second table from expiry. Both tables have only the option expire, and the only connection has
// rare packets.
func TestSlowConnectionWithoutFields(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		plain := node.MapOptions{Expire: time.Minute}
		a, b := r.AddNATWith(plain, plain), r.AddNATWith(plain, plain)
		nodetest.Pass(2 * time.Minute) // nothing expires in the first minute of an agent anyway
		for range 6 {
			a.Packet(t, 1)
			for range 8 {
				nodetest.Pass(5 * time.Second)
				nodetest.WantHalves(t, "while packets flow", true, true, a, b)
			}
		}
		wantFirstMapError(t, "elements of map flows change", a, b)
		nodetest.Pass(3 * time.Minute)
		nodetest.WantHalves(t, "when the packets have ended", false, false, a, b)
		wantFirstMapError(t, "", a, b)
	})
}

// TestNeighbourWithoutExpire checks that a NAT's reverse table loses no element to expiry while
// packets change the forward table. Both tables are in one group, but only the reverse table has
// the option "expire".
func TestNeighbourWithoutExpire(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const fields = "value[0:8]: time\nvalue[12:16]: local"
	for name, c := range map[string]struct {
		reverse, flows node.MapOptions
		timer          bool
	}{
		"one group, deletes=newest": {node.MapOptions{Expire: time.Minute, Group: "nat"}, node.MapOptions{Group: "nat", Fields: fields, Deletes: node.DeletesNewest, Refresh: 15 * time.Second}, false},
		"one group, changes alone":  {node.MapOptions{Expire: time.Minute, Group: "nat"}, node.MapOptions{Group: "nat"}, false},
		"one group, bpf_timer":      {node.MapOptions{Expire: time.Minute, Group: "nat"}, node.MapOptions{Group: "nat"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				var hosts []*nodetest.NAT
				for range 2 {
					config, h := r.PrepareNAT(time.Hour)
					config.Maps[0].MapOptions, config.Maps[1].MapOptions = c.reverse, c.flows
					if c.timer {
						h.Map.SetLayouts(layout.Layout{}, layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 16})
					}
					h.Member = r.Start(config, h.Kernel, h.Map)
					hosts = append(hosts, h)
				}
				nodetest.Pass(5 * time.Second)
				for i := range 40 {
					hosts[0].Packet(t, 1)
					nodetest.Pass(5 * time.Second)
					nodetest.WantHalves(t, fmt.Sprint("with packets, after ", 5*i+5, " s"), true, true, hosts...)
				}
			})
		})
	}
}

// TestSignInNeighbour checks that deletes=newest on a NAT's forward table also protects the reverse
// table from expiry, although packets change only local fields of the forward table.
func TestSignInNeighbour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		reverse, flows := node.MapOptions{Expire: time.Minute}, node.MapOptions{Expire: time.Minute, Deletes: node.DeletesNewest, Fields: "value[0:8]: local\nvalue[12:16]: local"}
		a, b := r.AddNATWith(reverse, flows), r.AddNATWith(reverse, flows)
		nodetest.Pass(5 * time.Second)
		for i := range 40 {
			a.Packet(t, 1)
			nodetest.Pass(5 * time.Second)
			nodetest.WantHalves(t, fmt.Sprint("with packets, after ", 5*i+5, " s"), true, true, a, b)
		}
	})
}

// TestRenewedBanInNeighbour renews a ban in one blocklist so often that the ban looks like a
// connection with rare packets. The agent then suspends expiry in a second blocklist. The status of
// that list must name a remedy that works.
func TestRenewedBanInNeighbour(t *testing.T) {
	for group, problem := range map[string]string{"": "give it a group of its own", "own": ""} {
		t.Run("group="+group, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a := r.AddNATWith(node.MapOptions{Expire: time.Minute, Group: group}, node.MapOptions{Expire: time.Minute})
				nodetest.Pass(5 * time.Second)
				other, banned := nodetest.NATKeys(1)
				if err := a.Reverse.Write(banned, other, 0); err != nil {
					t.Fatal(err)
				}
				for strikes := range byte(4) {
					if err := a.Map.Write(other, append(make([]byte, 15), strikes), 0); err != nil {
						t.Fatal(err)
					}
					nodetest.Pass(50 * time.Second)
				}
				wantFirstMapError(t, problem, a)
				nodetest.WantHalves(t, "while the ban is renewed", true, problem != "", a)
				nodetest.Pass(time.Minute)
				nodetest.WantHalves(t, "after the last renewal", false, false, a)
			})
		})
	}
}

// TestRestartDoesNotExtendBan checks that a restart shortly before a ban ends does not extend the
// ban, if neither of two blocklists changes. If both lists are in a named group, the restart does
// delay the expiry, and the status reports the delay.
func TestRestartDoesNotExtendBan(t *testing.T) {
	for group, problem := range map[string]string{"": "", "bans": "waits until the agent has run"} {
		t.Run("group="+group, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				bans := node.MapOptions{Expire: 2 * time.Minute, Group: group}
				a := addLastingNAT(r, bans, bans)
				nodetest.Pass(5 * time.Second)
				other, banned := nodetest.NATKeys(1)
				if err := a.Reverse.Write(banned, other, 0); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(110 * time.Second)
				a.Restart()
				nodetest.Pass(40 * time.Second)
				wantFirstMapError(t, problem, a.NAT)
				nodetest.WantHalves(t, "after expire", false, problem != "", a.NAT)
				nodetest.Pass(3 * time.Minute) // Expiry waits after the restart, and then needs further scans.
				wantFirstMapError(t, "", a.NAT)
				nodetest.WantHalves(t, "after the wait", false, false, a.NAT)
			})
		})
	}
}

// TestRestartSparesConnectionWithoutFields checks that a connection survives a restart between two
// packets, although its reverse element is old enough to expire. Both tables have only the option
// "expire".
func TestRestartSparesConnectionWithoutFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		plain := node.MapOptions{Expire: time.Minute}
		a := addLastingNAT(r, plain, plain)
		nodetest.Pass(5 * time.Second)
		for i := range 10 {
			a.Packet(t, 1)
			nodetest.Pass(15 * time.Second)
			if i%3 == 2 {
				a.Restart()
			}
			nodetest.Pass(25 * time.Second)
			nodetest.WantHalves(t, "while packets flow", true, true, a.NAT)
		}
	})
}

// TestStandbyWithOldStateSparesConnection checks that a connection survives if a standby returns
// with the state of a quiet time, syncs, and takes over between two packets. The lack of activity
// in the saved state says nothing about the present connections.
func TestStandbyWithOldStateSparesConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reverse := node.MapOptions{Expire: time.Minute}
		flows := node.MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Refresh: 15 * time.Second, Expire: time.Minute}
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := addLastingNAT(r, reverse, flows), addLastingNAT(r, reverse, flows)
		nodetest.Pass(20 * time.Second)
		b.Agent.Down(false)
		for range 7 {
			nodetest.Pass(30 * time.Second)
			a.Packet(t, 1)
		}
		nodetest.Pass(16 * time.Second)
		b.Up()
		nodetest.Pass(2 * time.Second)
		a.Agent.Down(true)
		for i := range 25 {
			nodetest.Pass(time.Second)
			nodetest.WantHalves(t, fmt.Sprint(19+i, " s after the last packet"), true, true, b.NAT)
		}
	})
}
