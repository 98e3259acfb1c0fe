package lifetime_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestDisputeIsNotInSync checks that neither member reports "in sync" while one host watches its map to
// decide between two pre-existing values. The maps differ, although the exchanges are complete.
func TestDisputeIsNotInSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := loadedHosts(r, 2, userShape, node.MapOptions{})
		for i, h := range hosts {
			h.put(t, 1, user{id: 7, state: uint32(i + 1)})
			h.begin(r)
			nodetest.Pass(time.Second)
		}
		for range 100 {
			nodetest.Pass(100 * time.Millisecond)
			for _, h := range hosts {
				if s, err := h.Status(t.Context()); err != nil || s.InSync && hosts[0].stateOf(1) != hosts[1].stateOf(1) {
					t.Fatalf("%s says in sync while the maps differ (%v)", h.config.Node, err)
				}
			}
		}
		if s, err := hosts[0].Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("not in sync after the dispute (%v)", err)
		}
	})
}

// loadedHost is a host whose program runs before its agent does.
type loadedHost struct {
	*nodetest.Member
	config node.Config
	booted time.Time

	mu  sync.Mutex
	log bytes.Buffer
}

func (h *loadedHost) Write(line []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.log.Write(line)
}

// lines returns the lines of the log that contain text.
func (h *loadedHost) lines(text string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(strings.Split(h.log.String(), "\n"), func(line string) bool { return !strings.Contains(line, text) })
}

// loadedHosts prepares hosts with different uptimes. No agent runs yet.
func loadedHosts(r *nodetest.Rig, n int, shape mapwatch.Shape, options node.MapOptions) (hosts []*loadedHost) {
	for i := range n {
		c, kernel, m := r.Prepare(i, shape)
		h := &loadedHost{Member: &nodetest.Member{Kernel: kernel, Map: m}, booted: time.Now().Add(-time.Duration(1+400*i) * time.Hour)}
		c.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(h.booted)}, nil }
		c.Maps[0].MapOptions, c.Logger, c.Join = options, slog.New(slog.NewTextHandler(h, nil)), nil
		for j := range n {
			c.Join = append(c.Join, fmt.Sprintf("10.0.0.%d:7946", j+1))
		}
		c.SyncInterval = 3 * time.Second
		h.config, hosts = c, append(hosts, h)
	}
	return hosts
}

func (h *loadedHost) begin(r *nodetest.Rig) { h.Member = r.Start(h.config, h.Kernel, h.Map) }

// user is an element of a table of logins.
type user struct {
	until, seen uint64 // until is when the login ends, and seen is the time of the last packet.
	id, state   uint32
}

var userShape = mapwatch.Shape{KeyBytes: 4, ValueBytes: 24, MaxEntries: 8}

const userFields = "value[0:8]: time\nvalue[8:16]: time"

func userKey(key int) []byte { return binary.NativeEndian.AppendUint32(nil, uint32(key)) }

func (u user) bytes() []byte {
	e := binary.NativeEndian
	return e.AppendUint32(e.AppendUint32(e.AppendUint64(e.AppendUint64(nil, u.until), u.seen), u.id), u.state)
}

func (h *loadedHost) uptime() uint64 { return uint64(time.Since(h.booted)) }

func (h *loadedHost) put(t *testing.T, key int, u user) {
	if err := h.Map.Write(userKey(key), u.bytes(), 0); err != nil {
		t.Error(err)
	}
}

// stateOf returns user.state of the element at key, or -1 if the host has no such element.
func (h *loadedHost) stateOf(key int) int {
	value, ok := h.Map.Get(userKey(key))
	if !ok {
		return -1
	}
	return int(binary.NativeEndian.Uint32(value[20:]))
}

// packet simulates a packet: it sets user.seen of the element at key to the current time, in place.
func (h *loadedHost) packet(t *testing.T, key int) {
	value, _ := h.Map.Get(userKey(key))
	value = bytes.Clone(value)
	binary.NativeEndian.PutUint64(value[8:], h.uptime())
	if err := h.Map.Poke(userKey(key), value); err != nil {
		t.Error(err)
	}
}

// TestStartOrder gives hosts conflicting pre-existing elements, and starts their agents in
// different orders. The element with evidence of use must win on all hosts. The host that had the
// winning element must never hold the losing value.
func TestStartOrder(t *testing.T) {
	need.Long(t)
	const blank, loggedIn = 0x11, 0x02
	timed := node.MapOptions{Fields: userFields, Deletes: node.DeletesNewest, Refresh: 15 * time.Second}
	stamped := func(now uint64) user { return user{seen: now, id: 7, state: blank} }
	idle := func(now uint64) user { return user{seen: now - uint64(time.Minute), id: 7, state: loggedIn} }
	login := func(now uint64) user { u := idle(now); u.until = now + uint64(time.Hour); return u }
	for name, test := range map[string]struct {
		options         node.MapOptions
		kind            string
		standby, active func(now uint64) user
		packets         bool // Packets change key 1 on the active host. Key 2 is always idle.
	}{
		"content over zeros":           {node.MapOptions{}, "array", func(uint64) user { return user{} }, login, false},
		"content over an ID":           {timed, "", func(uint64) user { return user{id: 7} }, login, false},
		"content over a stamped blank": {node.MapOptions{}, "", stamped, login, false},
		"a flag beside other bytes":    {timed, "", func(uint64) user { return user{state: 0x100} }, func(uint64) user { return user{state: 0x102} }, false},
		"a later time":                 {timed, "", func(now uint64) user { return stamped(now - uint64(time.Hour)) }, idle, false},
		"packets over a later stamp":   {timed, "", stamped, idle, true},
		"packets without fields":       {node.MapOptions{}, "array", stamped, idle, true},
	} {
		// The active host is n2, so a tie-break by name would go against it.
		for _, start := range []struct {
			order []int
			gap   time.Duration
		}{{[]int{0, 1, 2}, 5 * time.Second}, {[]int{0, 2, 1}, 0}, {[]int{2, 1, 0}, 5 * time.Second}} {
			t.Run(fmt.Sprint(name, start), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r, shape := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), userShape
					if test.kind == "array" {
						shape.Type = mapwatch.TypeArray
					}
					hosts := loadedHosts(r, 3, shape, test.options)
					for _, h := range hosts {
						h.Map.SetUses(nodetest.UseOf(0, code.StoresOther))
					}
					active := hosts[2]
					for key := 1; key <= 2; key++ {
						hosts[0].put(t, key, test.standby(hosts[0].uptime()))
						hosts[1].put(t, key, test.standby(hosts[1].uptime()))
						active.put(t, key, test.active(active.uptime()))
					}
					want := active.stateOf(1)
					run := func(d time.Duration) {
						for range d / time.Second {
							if nodetest.Pass(time.Second); test.packets {
								active.packet(t, 1)
							}
							if active.stateOf(1) != want || active.stateOf(2) != want {
								t.Fatalf("the active host has states %#x and %#x", active.stateOf(1), active.stateOf(2))
							}
						}
					}
					for _, i := range start.order {
						hosts[i].begin(r)
						run(start.gap)
					}
					run(10 * time.Second)
					for i, h := range hosts {
						if h.stateOf(1) != want || h.stateOf(2) != want || h.MapStatus(t).Digest != active.MapStatus(t).Digest {
							t.Errorf("n%d has states %#x and %#x, or another store", i, h.stateOf(1), h.stateOf(2))
						}
					}
				})
			})
		}
	}
}

// TestStartWithoutEvidence gives two hosts conflicting pre-existing elements, with no evidence of
// use on either. The same host must win whichever agent starts first. The losing host must log one
// line, with a remedy that works.
func TestStartWithoutEvidence(t *testing.T) {
	for first := range 2 {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			hosts := loadedHosts(r, 2, userShape, node.MapOptions{})
			for key := range 3 {
				hosts[0].put(t, key, user{state: 1})
				hosts[1].put(t, key, user{state: 2})
			}
			hosts[first].begin(r)
			nodetest.Pass(5 * time.Second)
			hosts[1-first].begin(r)
			nodetest.Pass(15 * time.Second)
			r.Converge(t, 0)
			founder, joiner := hosts[first], hosts[1-first]
			lines := joiner.lines("level=WARN")
			isReported := len(lines) == 1 && strings.Contains(lines[0], "replaced=3")
			if int(joiner.stateOf(0)) != 1+first || !isReported || len(founder.lines("this host's values")) > 0 {
				t.Errorf("n%d first: state %d, log %q", first, joiner.stateOf(0), lines)
			}
			joiner.put(t, 0, user{state: 3})
			if nodetest.Pass(time.Second); founder.stateOf(0) != 3 {
				t.Error("the remedy does not work")
			}
		})
	}
}

// TestDeleteOfFound checks that a pre-existing element ends only when all hosts that had it have
// deleted it. Agents restart between the deletes.
func TestDeleteOfFound(t *testing.T) {
	need.Long(t)
	for _, finders := range [][]int{{0}, {0, 1}, {2, 0, 1}} { // These hosts have the element, and delete it in this order.
		for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			t.Run(fmt.Sprint(finders, mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
					hosts := loadedHosts(r, 3, userShape, node.MapOptions{Fields: userFields, Deletes: node.DeletesNewest, Refresh: 2 * time.Second})
					for i, h := range hosts {
						if slices.Contains(finders, i) {
							h.put(t, 1, user{id: 7, state: 1})
						}
						h.Kernel.LimitCapture(mode, "test")
						h.config.TombstoneMinAge, h.config.StateFS = 5*time.Second, fakefs.New().Mount()
						h.begin(r)
						nodetest.Pass(2 * time.Second)
					}
					nodetest.Pass(20 * time.Second) // tombstones from the time of the start are obsolete now
					for _, h := range hosts {
						h.restart(t, r, func() {})
						nodetest.Pass(2 * time.Second)
					}
					remove := func(h *loadedHost) { _ = h.Map.Remove(userKey(1), 0) } // The element may be gone already.
					for n, i := range finders {
						for range 6 {
							for j, h := range hosts {
								if !slices.Contains(finders[n:], j) || j == i && h.stateOf(1) == 1 && n < len(finders)-1 {
									remove(h)
								}
							}
							nodetest.Pass(time.Second)
							if last := finders[len(finders)-1]; hosts[last].stateOf(1) != 1 {
								t.Fatalf("n%d has lost its element while n%d deleted it", last, i)
							}
						}
					}
					nodetest.Pass(5 * time.Second)
					remove(hosts[finders[len(finders)-1]])
					nodetest.Pass(8 * time.Second)
					for i, h := range hosts {
						if h.stateOf(1) != -1 {
							t.Errorf("n%d still has the element", i)
						}
					}
				})
			})
		}
	}
}

// restart shuts the agent down gracefully, runs the given function, and starts a new agent.
func (h *loadedHost) restart(t *testing.T, r *nodetest.Rig, meanwhile func()) {
	h.Stop()
	if err := <-h.Ended; err != nil {
		t.Fatal(err)
	}
	r.Members = slices.DeleteFunc(r.Members, func(n *nodetest.Member) bool { return n == h.Member })
	transport, err := r.Net.Listen(h.Addr)
	if err != nil {
		t.Fatal(err)
	}
	h.config.Transport = transport
	meanwhile()
	h.begin(r)
	nodetest.Pass(time.Second)
}

// TestRestartOfActiveHost restarts the active host's agent without state. The program's writes
// during the downtime must win over the entries and tombstones of the last run.
func TestRestartOfActiveHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := loadedHosts(r, 2, userShape, node.MapOptions{Deletes: node.DeletesNewest})
		a, b := hosts[0], hosts[1]
		a.put(t, 3, user{state: 1}) // Key 3 is written before the first agent starts, so it is pre-existing in that run.
		a.begin(r)
		b.begin(r)
		nodetest.Pass(3 * time.Second)
		for key := range 3 {
			a.put(t, key, user{state: 1})
		}
		_ = a.Map.Remove(userKey(2), 0)
		nodetest.Pass(time.Second)
		a.restart(t, r, func() {
			for key := 1; key <= 3; key++ {
				a.put(t, key, user{state: 2})
			}
		})
		for range 10 {
			a.packet(t, 0)
			nodetest.Pass(time.Second)
		}
		for key := 1; key <= 3; key++ {
			if a.stateOf(key) != 2 || b.stateOf(key) != 2 {
				t.Errorf("key %d has the states %d and %d", key, a.stateOf(key), b.stateOf(key))
			}
		}
	})
}

// TestReplacedBlocklist lets a loader replace a list by a shorter one. The agent must log what it
// restores, with a remedy that works.
func TestReplacedBlocklist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := loadedHosts(r, 2, userShape, node.MapOptions{})
		a, b := hosts[0], hosts[1]
		a.begin(r)
		b.begin(r)
		nodetest.Pass(3 * time.Second)
		for key := range 5 {
			a.put(t, key, user{state: 1})
		}
		nodetest.Pass(time.Second)
		a.Map = a.Kernel.AddMap(a.Map.Shape())
		a.put(t, 0, user{state: 1})
		a.put(t, 1, user{state: 2})
		nodetest.Pass(15 * time.Second)
		if lines := a.lines("the map was replaced"); len(lines) != 1 || !strings.Contains(lines[0], "added=3 overwritten=1 deleted=0") || !strings.Contains(lines[0], "mapgossip load") {
			t.Errorf("log: %q", lines)
		}
		a.put(t, 1, user{state: 2})
		for key := 2; key < 5; key++ {
			if err := a.Map.Remove(userKey(key), 0); err != nil {
				t.Fatal(err)
			}
		}
		if nodetest.Pass(time.Second); b.Map.Len() != 2 || b.stateOf(1) != 2 {
			t.Errorf("after the remedy: %d elements, state %d", b.Map.Len(), b.stateOf(1))
		}
	})
}

// TestRebootIsNoReplacement checks that the agent fills the empty map of a rebooted host without a
// warning, whether the program is loaded before or after the agent starts. A loader that replaces
// the map later still gets the warning.
func TestRebootIsNoReplacement(t *testing.T) {
	for _, test := range []struct{ loadedLate, wasStandby bool }{{}, {loadedLate: true}, {loadedLate: true, wasStandby: true}} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a, before := r.StartHost(0), r.PrepareHost(1)
			if test.wasStandby {
				before.Config.Maps[0].Apply = node.ApplyTakeover
			}
			before.Up()
			nodetest.Pass(3 * time.Second)
			a.Write(t, 1, 1)
			nodetest.Pass(3 * time.Second)
			before.Down(false)

			var log loadedHost
			b := r.PrepareHost(1)
			b.Disk, b.Config.Logger = before.Disk, slog.New(slog.NewTextHandler(&log, nil))
			wantFilled := func(wantWarnings int) {
				t.Helper()
				nodetest.Pass(15 * time.Second)
				b.WantContent(t, map[int]int{1: 1})
				if lines := log.lines("the map was replaced"); len(lines) != wantWarnings {
					t.Errorf("%+v: want %d warnings, got %q", test, wantWarnings, lines)
				}
			}
			if test.loadedLate {
				b.Kernel.Unpin(nodetest.Pin)
			}
			if b.Up(); test.loadedLate {
				nodetest.Pass(3 * time.Second)
				b.Map = b.Kernel.AddMap(b.Map.Shape())
			}
			wantFilled(0)
			b.Map = b.Kernel.AddMap(b.Map.Shape())
			wantFilled(1)
		})
	}
}
