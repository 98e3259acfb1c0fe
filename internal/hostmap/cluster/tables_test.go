package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const (
	serversPin   = "/sys/fs/bpf/servers"
	serverNumber = "number in " + serversPin + " by value[0:4]"
)

func pair32(a, b int) []byte {
	return binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, uint32(a)), uint32(b))
}

// numbering is a load balancer whose flows name their server by a number that its own daemon assigns.
type numbering struct {
	*nodetest.Host
	servers *fake.Map
	rows    map[int]int // the server, by number
}

// prepareNumbering returns a host whose table has these servers, with the numbers from 1 on.
func prepareNumbering(r *nodetest.Rig, l *nodetest.Host, fields string, servers ...int) *numbering {
	h := &numbering{Host: l, servers: l.Kernel.AddMap(mapwatch.Shape{Target: serversPin, KeyBytes: 4, ValueBytes: 8})}
	h.Config.Maps[0].Fields = fields
	h.assign(servers...)
	return h
}

// numberings returns two hosts that give the servers 101 to 103 different numbers.
func numberings(t *testing.T, fields string) (a, b *numbering) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	a, b = prepareNumbering(r, r.PrepareHost(0), fields, 101, 102, 103), prepareNumbering(r, r.PrepareHost(1), fields, 102, 103, 101)
	a.Up()
	b.Up()
	nodetest.Pass(5 * time.Second)
	return a, b
}

// assign replaces the table. Server 0 leaves a number out. The second half of a row differs between
// hosts.
func (h *numbering) assign(servers ...int) {
	for n := range h.rows {
		_ = h.servers.Remove(pair32(n, 0)[:4], 0)
	}
	h.rows = make(map[int]int)
	for i, server := range servers {
		if server != 0 {
			h.rows[i+1] = server
			if err := h.servers.Write(pair32(i+1, 0)[:4], pair32(server, len(h.Rig.Members)+i), 0); err != nil {
				h.Rig.T.Fatal(err)
			}
		}
	}
}

func (h *numbering) numberOf(server int) int {
	for _, n := range slices.Sorted(maps.Keys(h.rows)) {
		if h.rows[n] == server {
			return n
		}
	}
	return 0
}

// connect is the program's choice of a server for a flow.
func (h *numbering) connect(flow, server int) {
	if err := h.Map.Write(nodetest.Number(flow), pair32(h.numberOf(server), 1), 0); err != nil {
		h.Rig.T.Fatal(err)
	}
}

// serverOf returns the server to which the program sends a flow's packet, or 0 if the program would
// choose anew.
func (h *numbering) serverOf(flow int) int {
	if value, known := h.Map.Get(nodetest.Number(flow)); known {
		return h.rows[int(binary.NativeEndian.Uint32(value))]
	}
	return 0
}

func wantServers(t *testing.T, h *numbering, want ...int) {
	t.Helper()
	var got []int
	for flow := range want {
		got = append(got, h.serverOf(flow))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the flows of %s go to %v, want %v", h.Config.Node, got, want)
	}
}

func wantNoVersions(t *testing.T, h *numbering) {
	t.Helper()
	if c := h.MapStatus(t).Counters; c.Local != 0 {
		t.Errorf("%s made %d versions", h.Config.Node, c.Local)
	}
}

func connected(t *testing.T) (a, b *numbering) {
	a, b = numberings(t, "value[0:4]: "+serverNumber)
	for flow := range 3 {
		a.connect(flow, 101+flow)
	}
	nodetest.Pass(3 * time.Second)
	wantServers(t, b, 101, 102, 103)
	return a, b
}

// TestNumbersWaitForTheirRow checks that an entry stays out of the kernel map while this host's
// table lacks its server, and that the status names the table, and a failover rehearsal that server.
func TestNumbersWaitForTheirRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := connected(t)
		a.assign(101, 102, 103, 104)
		a.connect(3, 104) // before the agent's next read of the table
		a.connect(4, 0)
		nodetest.Pass(3 * time.Second)
		if value, _ := b.Map.Get(nodetest.Number(4)); !bytes.Equal(value, pair32(0, 1)) || b.Map.Len() != 4 {
			t.Errorf("b has %d elements, and number 0 became %x", b.Map.Len(), value)
		}
		missing := fmt.Sprintf("table %s has no row with value[0:4]=0x%x", serversPin, pair32(104, 0)[:4])
		if s := b.MapStatus(t); s.PendingApply != 1 || !strings.Contains(s.Error, "table "+serversPin+" has no row") {
			t.Errorf("%d entries wait: %s", s.PendingApply, s.Error)
		}
		if r := b.RehearseOne(t, "n0"); r.GoOn != 4 || len(r.Obstacles) != 1 || r.Obstacles[0].Kind != status.ObstacleRow || !strings.Contains(r.Obstacles[0].Text, missing) {
			t.Errorf("%+v", r)
		}
		b.assign(102, 103, 101, 0, 0, 104)
		nodetest.Pass(3 * time.Second)
		wantServers(t, b, 101, 102, 103, 104)
		wantNoVersions(t, b)
	})
}

// TestRenumbering checks that elements follow their server to its new number on all hosts, even if
// the agent was down meanwhile. Rewriting the elements must not be replicated as a change.
func TestRenumbering(t *testing.T) {
	need.Long(t)
	for _, test := range []struct {
		name    string
		servers []int
		want    []int
	}{
		{"permuted", []int{103, 101, 102}, []int{101, 102, 103}},
		{"new numbers", []int{0, 0, 0, 101, 102, 103}, []int{101, 102, 103}},
		{"a number is reused", []int{102, 109, 101}, []int{101, 102, 0}},
		{"a server is gone", []int{102, 0, 101}, []int{101, 102, 0}},
		{"a stale row is reused", []int{109, 103, 101, 102}, []int{101, 102, 103}},
	} {
		for _, down := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, down %v", test.name, down), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					a, b := connected(t)
					if down {
						b.Down(true)
					}
					b.assign(test.servers...)
					if down {
						b.Up()
					}
					nodetest.Pass(2 * time.Minute)
					wantServers(t, b, test.want...)
					wantServers(t, a, 101, 102, 103)
					wantNoVersions(t, b)

					b.assign(101, 103, 102)
					a.assign(103, 102, 101)
					nodetest.Pass(2 * time.Minute)
					wantServers(t, b, 101, 102, 103)
					wantServers(t, a, 101, 102, 103)
					if c := a.MapStatus(t).Counters; c.Local != 3 {
						t.Errorf("three flows have %d versions", c.Local)
					}
				})
			})
		}
	}
}

// TestNumberReusedAtOnce lets the program reuse a number for a new server before the agent has
// reread the table. The agent must not send that flow to the number's previous server.
func TestNumberReusedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := connected(t)
		a.assign(102, 101, 103)
		a.connect(3, 102)
		for range 50 {
			if nodetest.Pass(100 * time.Millisecond); a.serverOf(3) != 102 {
				t.Fatalf("the new flow goes to %d", a.serverOf(3))
			}
		}
		wantServers(t, a, 101, 102, 103, 102)
		wantServers(t, b, 101, 102, 103, 102)
	})
}

// TestNumberInKey checks that an element with a number in its key moves to the key with the new
// number, and leaves nothing behind.
func TestNumberInKey(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := numberings(t, "key[0:4]: "+serverNumber)
		want := func(h *numbering, servers ...int) {
			t.Helper()
			elements := make(map[string]string)
			for _, server := range servers {
				elements[string(pair32(h.numberOf(server), 7))] = string(nodetest.Number(server))
			}
			if got := h.Map.Content(); !maps.Equal(got, elements) {
				t.Errorf("%s has %x, want %x", h.Config.Node, got, elements)
			}
		}
		for _, server := range a.rows {
			if err := a.Map.Write(pair32(a.numberOf(server), 7), nodetest.Number(server), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(3 * time.Second)
		want(b, 101, 102, 103)
		b.assign(103, 101, 109)
		nodetest.Pass(2 * time.Minute)
		want(b, 101, 103)
		b.assign(103, 101, 109, 102)
		nodetest.Pass(2 * time.Minute)
		want(b, 101, 102, 103)
		b.assign(103, 0, 109, 102) // b loses server 101, which must not be replicated as a delete of its element
		nodetest.Pass(2 * time.Minute)
		want(a, 101, 102, 103)
		wantNoVersions(t, b)
	})
}

// TestNumberWhenKey checks that a condition on the key decides whether bytes are translated as a
// number.
func TestNumberWhenKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := numberings(t, "value[0:4]: "+serverNumber+" when key[7:8]=1")
		a.connect(0, 101)
		a.connect(1, 101)
		nodetest.Pass(3 * time.Second)
		wantServers(t, b, 102, 101)
		b.assign(103, 101, 102)
		nodetest.Pass(2 * time.Minute)
		wantServers(t, b, 103, 101)
		wantNoVersions(t, b)
	})
}

// TestNumbersInCopies checks that the map of each CPU and the maps of into follow a renumbering.
func TestNumbersInCopies(t *testing.T) {
	need.Long(t)
	for _, into := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			from, to := r.AddBalancer(0, into), r.AddBalancer(1, into)
			a, b := prepareNumbering(r, from.Host, "value[0:4]: "+serverNumber, 101, 102), prepareNumbering(r, to.Host, "value[0:4]: "+serverNumber, 102, 101)
			a.Up()
			b.Up()
			nodetest.Pass(5 * time.Second)
			if err := from.Own[1].Write(nodetest.Number(1), pair32(1, 1), 1); err != nil {
				t.Fatal(err)
			}
			for _, servers := range [][]int{{102, 101}, {101, 102}, {109, 102}, {109, 102, 101}} {
				b.assign(servers...)
				nodetest.Pass(time.Minute)
				for cpu := range nodetest.BalancerCPUs {
					value, known := to.Own[cpu].Get(nodetest.Number(1))
					if into {
						value, known = to.Others[cpu].Get(nodetest.Number(1))
					}
					if want := b.numberOf(101); known != (want != 0) || known && !bytes.HasPrefix(pair32(want, 1), value) {
						t.Errorf("into %v, servers %v: CPU %d has %x (%v)", into, servers, cpu, value, known)
					}
				}
			}
			wantNoVersions(t, b)
		})
	}
}

// TestTableComesLate checks that the map waits for its table, and a table that vanishes is reported.
func TestTableComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, late := prepareNumbering(r, r.PrepareHost(0), "value[0:4]: "+serverNumber, 101), r.PrepareHost(1)
		late.Config.Maps[0].Fields = a.Config.Maps[0].Fields
		a.Up()
		late.Up()
		a.connect(0, 101)
		nodetest.Pass(5 * time.Second)
		if s := late.MapStatus(t); !strings.Contains(s.Error, serversPin) || late.Map.Len() != 0 {
			t.Errorf("%d elements, %q", late.Map.Len(), s.Error)
		}
		b := prepareNumbering(r, late, a.Config.Maps[0].Fields, 102, 101)
		nodetest.Pass(10 * time.Second)
		wantServers(t, b, 101)
		b.Kernel.Unpin(serversPin)
		nodetest.Pass(3 * time.Second)
		if s := b.MapStatus(t); !strings.Contains(s.Error, "read table "+serversPin) {
			t.Errorf("%q", s.Error)
		}
	})
}

// TestRenumberingAtRandom checks that the agent never redirects a connection to another server. One
// host has the traffic. The other hosts renumber, lose and regain servers, and restart. The first
// host's table changes too, except for the rows in use.
func TestRenumberingAtRandom(t *testing.T) {
	need.Long(t)
	for story := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			dice := rand.New(rand.NewPCG(seed.Base(), story))
			r := nodetest.New(t, story, simnet.Link{Delay: time.Millisecond, Jitter: 20 * time.Millisecond})
			all := []int{101, 102, 103, 104, 105, 106}
			shuffled := func(extra ...int) []int {
				servers := slices.Concat(all, extra)
				dice.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
				return servers
			}
			var hosts []*numbering
			for i := range 3 {
				hosts = append(hosts, prepareNumbering(r, r.PrepareHost(i), "value[0:4]: "+serverNumber, shuffled()...))
				hosts[i].Up()
			}
			active, flows := hosts[0], make(map[int]int)
			for step := range 60 {
				switch other := hosts[1+dice.IntN(2)]; dice.IntN(6) {
				case 0:
					other.assign(shuffled(0, 109, all[dice.IntN(len(all))])[:4+dice.IntN(5)]...)
				case 1:
					other.Down(dice.IntN(2) == 0)
					other.assign(shuffled()...)
					other.Up()
				case 2: // the last number goes to a new server once its flows have ended
					for flow, server := range flows {
						if server == active.rows[len(all)] {
							delete(flows, flow)
							_ = active.Map.Remove(nodetest.Number(flow), 0)
						}
					}
					servers := make([]int, len(all))
					for n, server := range active.rows {
						servers[n-1] = server
					}
					servers[len(all)-1] = 200 + step
					active.assign(servers...)
					all = servers
					fallthrough
				default:
					for range 5 {
						flow := dice.IntN(40)
						flows[flow] = all[dice.IntN(len(all))]
						active.connect(flow, flows[flow])
					}
				}
				nodetest.Pass(time.Duration(dice.IntN(1500)) * time.Millisecond)
				for flow, server := range flows {
					if got := active.serverOf(flow); got != server {
						t.Fatalf("story %d, step %d: flow %d of the active host goes to %d, not %d", story, step, flow, got, server)
					}
				}
			}
			for _, h := range hosts[1:] {
				h.assign(shuffled()...)
			}
			nodetest.Pass(2 * time.Minute)
			for flow, server := range flows {
				for _, h := range hosts {
					if got := h.serverOf(flow); got != server {
						t.Fatalf("story %d: flow %d of %s goes to %d, not %d", story, flow, h.Config.Node, got, server)
					}
				}
			}
		})
	}
}

// TestHardwareAddress checks that a host's own hardware address is translated to that of the
// interface with the same name, and that other addresses are copied.
func TestHardwareAddress(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		mac := func(last byte) []byte { return []byte{2, 0, 0, 0, 0, last} }
		var addresses [2]atomic.Pointer[map[string][]byte]
		addresses[0].Store(&map[string][]byte{"lo": make([]byte, 6), "lan0": mac(1), "wan0": mac(2)})
		addresses[1].Store(&map[string][]byte{"lan0": mac(3), "lan0.7": mac(3)})
		began := time.Now()
		for i := range addresses {
			r.AddWith(func(c *node.Config) {
				c.Maps[0].Fields = "value[0:6]: hardware address"
				c.Host = func(bool) (node.HostFacts, error) {
					return node.HostFacts{Monotonic: time.Since(began), HardwareAddresses: *addresses[i].Load()}, nil
				}
			})
		}
		a, b := r.Members[0], r.Members[1]
		nodetest.Pass(5 * time.Second)
		written := [][]byte{mac(1), mac(2), mac(9), mac(3), make([]byte, 6)}
		for flow, address := range written {
			if err := a.Map.Write(nodetest.Number(flow), append(address, 1, 1), 0); err != nil {
				t.Fatal(err)
			}
		}
		want := func(h *nodetest.Member, addresses ...[]byte) {
			t.Helper()
			nodetest.Pass(2 * time.Minute)
			for flow, address := range addresses {
				if got, _ := h.Map.Get(nodetest.Number(flow)); !bytes.Equal(bytes.TrimSuffix(got, []byte{1, 1}), address) {
					t.Errorf("flow %d of %s has %x, want %x", flow, h.Name, got, address)
				}
			}
		}
		want(b, mac(3), nil, mac(9), mac(3), make([]byte, 6))
		if s := b.MapStatus(t); !strings.Contains(s.Error, "this host has no interface wan0") {
			t.Errorf("%q", s.Error)
		}
		addresses[1].Store(&map[string][]byte{"lan0": mac(4), "wan0": mac(5)})
		want(b, mac(4), mac(5), mac(9), mac(3), make([]byte, 6))
		want(a, written...)
		if c := b.MapStatus(t).Counters; c.Local != 0 {
			t.Errorf("b made %d versions", c.Local)
		}
	})
}

// TestNumberWithoutRow writes a flow whose server number is not in the table, as happens if the
// wrong table is configured. Other hosts write zero for that number, so a failover rehearsal must
// report that the flow would not survive.
func TestNumberWithoutRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := numberings(t, "value[0:4]: "+serverNumber)
		if err := a.Map.Write(nodetest.Number(1), pair32(77, 1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(2 * time.Minute)
		if value, _ := b.Map.Get(nodetest.Number(1)); !bytes.Equal(value, pair32(0, 1)) {
			t.Errorf("b has %x", value)
		}
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "0 of 1 entries; 1 row flows")
		wantNoVersions(t, b)
	})
}

// TestOwnerRenumberedWhileDown swaps the numbers of two servers while the owner's agent is down.
// Afterwards, older flows must keep their servers, and a flow that began after the swap must be
// read with the new numbers.
func TestOwnerRenumberedWhileDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := connected(t)
		a.Down(false)
		a.assign(102, 101, 103)
		a.connect(3, 101)
		a.Up()
		nodetest.Pass(2 * time.Minute)
		wantServers(t, a, 101, 102, 103, 101)
		wantServers(t, b, 101, 102, 103, 101)
	})
}

// TestRenamedInterfaceKeepsElements checks that the elements of another host's connections stay in
// the kernel map when their interface is renamed on this host. The interface keeps its index, so
// the elements are still right.
func TestRenamedInterfaceKeepsElements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		inValue := func(c *node.Config) { c.Maps[0].Fields = "value[12:16]: interface" }
		a, b := r.AddFieldHost(time.Hour, map[string]int{"wan0": 3}, inValue), r.AddFieldHost(time.Hour, map[string]int{"wan0": 7}, inValue)
		nodetest.Pass(5 * time.Second)
		if err := a.Map.Write(nodetest.ConntrackKey(1, 0), nodetest.Conntrack{Ifindex: 3}.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Second)
		b.Interfaces.Store(map[string]int{"uplink": 7})
		nodetest.Pass(2 * time.Minute)
		if got, known := b.Sees(1, 0); !known || got.Ifindex != 7 || b.MapStatus(t).Counters.Local != 0 {
			t.Errorf("b has %+v (%v), and made %d versions", got, known, b.MapStatus(t).Counters.Local)
		}
	})
}

// TestRenumberingOnStandby checks that a standby deletes none of its own elements when its servers
// get new numbers, because packets can arrive before the takeover.
func TestRenumberingOnStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		h := prepareNumbering(r, r.PrepareHost(0), "value[0:4]: "+serverNumber, 101, 102)
		h.Config.Maps[0].Apply = node.ApplyTakeover
		h.Up()
		nodetest.Pass(5 * time.Second)
		h.connect(0, 101)
		nodetest.Pass(3 * time.Second)
		h.assign(102, 101)
		nodetest.Pass(2 * time.Minute)
		if h.Map.Len() != 1 {
			t.Error("the element was deleted")
		}
		h.GiveRole(t, node.RoleActive)
		nodetest.Pass(3 * time.Second)
		wantServers(t, h, 101)
	})
}

// TestRenumberedWhileUnreadable swaps the numbers of two servers while the agent cannot read the
// table. A flow that began meanwhile must be read with the new numbers, and older flows must keep
// their servers.
func TestRenumberedWhileUnreadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := connected(t)
		a.Kernel.Move(serversPin, serversPin+"_away")
		a.assign(102, 101, 103)
		a.connect(3, 102)
		nodetest.Pass(5 * time.Second)
		a.Kernel.Move(serversPin+"_away", serversPin)
		nodetest.Pass(2 * time.Minute)
		wantServers(t, a, 101, 102, 103, 102)
		wantServers(t, b, 101, 102, 103, 102)
	})
}

// TestRenumberingWithExpiry checks that a flow with an expiry time keeps its server when the
// servers get new numbers. A time in the future does not prove that a program has just written the
// element with the new numbers.
func TestRenumberingWithExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := numberings(t, "value[0:4]: "+serverNumber+"\nvalue[4:8]: time s")
		if err := a.Map.Write(nodetest.Number(0), pair32(1, 1<<28), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		a.assign(102, 101, 103)
		nodetest.Pass(time.Minute)
		wantServers(t, a, 101)
		wantServers(t, b, 101)
	})
}

// TestChangeBehindWaitingEntry lets a program choose another server for a flow, while a newer entry
// for that flow waits because the host's table lacks its server. The program's choice must win,
// although it leaves the element's time unchanged.
func TestChangeBehindWaitingEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, booted := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), time.Now().Add(-time.Hour)
		fields := "value[0:4]: " + serverNumber + "\nvalue[4:8]: time s"
		a, b := prepareNumbering(r, r.PrepareHost(0), fields, 101, 102, 104), prepareNumbering(r, r.PrepareHost(1), fields, 102, 101)
		for _, h := range []*numbering{a, b} {
			h.Config.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(booted)}, nil }
			h.Config.Maps[0].IdleTimeout = time.Hour
			h.Up()
		}
		const lastSeen = 3600
		for _, server := range []int{1, 3} {
			if err := a.Map.Write(nodetest.Number(0), pair32(server, lastSeen), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(5 * time.Second)
		}
		if err := b.Map.Poke(nodetest.Number(0), pair32(1, lastSeen)); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		b.assign(102, 101, 104)
		nodetest.Pass(10 * time.Second)
		if a.serverOf(0) != 102 || b.serverOf(0) != 102 {
			t.Errorf("the flow has the servers %d and %d, want 102", a.serverOf(0), b.serverOf(0))
		}
	})
}
