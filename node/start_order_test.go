package node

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

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
)

// loadedHost is a host whose program runs before its agent does.
type loadedHost struct {
	*rigNode
	config Config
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
func (r *rig) loadedHosts(n int, shape mapwatch.Shape, options MapOptions) (hosts []*loadedHost) {
	for i := range n {
		c, kernel, m := r.prepare(i, shape)
		h := &loadedHost{rigNode: &rigNode{kernel: kernel, m: m}, booted: time.Now().Add(-time.Duration(1+400*i) * time.Hour)}
		c.Host = func(bool) (HostFacts, error) { return HostFacts{Monotonic: time.Since(h.booted)}, nil }
		c.Maps[0].MapOptions, c.Logger, c.Join = options, slog.New(slog.NewTextHandler(h, nil)), nil
		for j := range n {
			c.Join = append(c.Join, fmt.Sprintf("10.0.0.%d:7946", j+1))
		}
		c.SyncInterval = 3 * time.Second
		h.config, hosts = c, append(hosts, h)
	}
	return hosts
}

func (h *loadedHost) begin(r *rig) { h.rigNode = r.start(h.config, h.kernel, h.m) }

// user is an element of a table of logins.
type user struct {
	until, seen uint64 // times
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
	if err := h.m.Write(userKey(key), u.bytes(), 0); err != nil {
		t.Error(err)
	}
}

// stateOf returns the state of a user, or -1 if the host has no such element.
func (h *loadedHost) stateOf(key int) int {
	value, ok := h.m.Get(userKey(key))
	if !ok {
		return -1
	}
	return int(binary.NativeEndian.Uint32(value[20:]))
}

// packet notes the time in a user's element, in place.
func (h *loadedHost) packet(t *testing.T, key int) {
	value, _ := h.m.Get(userKey(key))
	value = bytes.Clone(value)
	binary.NativeEndian.PutUint64(value[8:], h.uptime())
	if err := h.m.Poke(userKey(key), value); err != nil {
		t.Error(err)
	}
}

// TestStartOrder: the element with evidence of use wins on all hosts, and its host never holds another one.
func TestStartOrder(t *testing.T) {
	need.Long(t)
	const blank, loggedIn = 0x11, 0x02
	timed := MapOptions{Fields: userFields, Deletes: DeletesNewest, Refresh: 15 * time.Second}
	stamped := func(now uint64) user { return user{seen: now, id: 7, state: blank} }
	idle := func(now uint64) user { return user{seen: now - uint64(time.Minute), id: 7, state: loggedIn} }
	login := func(now uint64) user { u := idle(now); u.until = now + uint64(time.Hour); return u }
	for name, test := range map[string]struct {
		options         MapOptions
		kind            string
		standby, active func(now uint64) user
		packets         bool // for user 1; user 2 is idle
	}{
		"content over zeros":           {MapOptions{}, "array", func(uint64) user { return user{} }, login, false},
		"content over an ID":           {timed, "", func(uint64) user { return user{id: 7} }, login, false},
		"content over a stamped blank": {MapOptions{}, "", stamped, login, false},
		"a flag beside other bytes":    {MapOptions{}, "", func(uint64) user { return user{state: 0x100} }, func(uint64) user { return user{state: 0x102} }, false},
		"a later time":                 {timed, "", func(now uint64) user { return stamped(now - uint64(time.Hour)) }, idle, false},
		"packets over a later stamp":   {timed, "", stamped, idle, true},
		"packets without fields":       {MapOptions{}, "array", stamped, idle, true},
	} {
		// The active host is n2, so the names are against it.
		for _, start := range []struct {
			order []int
			gap   time.Duration
		}{{[]int{0, 1, 2}, 5 * time.Second}, {[]int{0, 2, 1}, 0}, {[]int{2, 1, 0}, 5 * time.Second}} {
			t.Run(fmt.Sprint(name, start), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r, shape := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), userShape
					if test.kind == "array" {
						shape.Type = mapwatch.TypeArray
					}
					hosts := r.loadedHosts(3, shape, test.options)
					active := hosts[2]
					for key := 1; key <= 2; key++ {
						hosts[0].put(t, key, test.standby(hosts[0].uptime()))
						hosts[1].put(t, key, test.standby(hosts[1].uptime()))
						active.put(t, key, test.active(active.uptime()))
					}
					want := active.stateOf(1)
					run := func(d time.Duration) {
						for range d / time.Second {
							if pass(time.Second); test.packets {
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
						if h.stateOf(1) != want || h.stateOf(2) != want || h.state(t).Digest != active.state(t).Digest {
							t.Errorf("n%d has states %#x and %#x, or another store", i, h.stateOf(1), h.stateOf(2))
						}
					}
				})
			})
		}
	}
}

// TestStartWithoutEvidence: the same host wins in both orders. The other one logs one line, and its remedy works.
func TestStartWithoutEvidence(t *testing.T) {
	for first := range 2 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			hosts := r.loadedHosts(2, userShape, MapOptions{})
			for key := range 3 {
				hosts[0].put(t, key, user{state: 1})
				hosts[1].put(t, key, user{state: 2})
			}
			hosts[first].begin(r)
			pass(5 * time.Second)
			hosts[1-first].begin(r)
			pass(15 * time.Second)
			r.converge(t, 0)
			lines := hosts[1].lines("write them again")
			if hosts[1].stateOf(0) != 1 || len(lines) != 1 || !strings.Contains(lines[0], "overwritten=3 without_evidence=3") || len(hosts[0].lines("overwritten")) > 0 {
				t.Errorf("n%d first: state %d, log %q", first, hosts[1].stateOf(0), lines)
			}
			hosts[1].put(t, 0, user{state: 2})
			if pass(time.Second); hosts[0].stateOf(0) != 2 {
				t.Error("the remedy does not work")
			}
		})
	}
}

// TestDeleteOfFound: the hosts that found an element have all deleted it, and only then it ends. Agents restart in between.
func TestDeleteOfFound(t *testing.T) {
	need.Long(t)
	for _, finders := range [][]int{{0}, {0, 1}, {2, 0, 1}} { // in the order of their deletes
		for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			t.Run(fmt.Sprint(finders, mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
					hosts := r.loadedHosts(3, userShape, MapOptions{Fields: userFields, Deletes: DeletesNewest, Refresh: 2 * time.Second})
					for i, h := range hosts {
						if slices.Contains(finders, i) {
							h.put(t, 1, user{id: 7, state: 1})
						}
						h.kernel.LimitCapture(mode, "test")
						h.config.TombstoneMinAge, h.config.StateFS = 5*time.Second, fakefs.New().Mount()
						h.begin(r)
						pass(2 * time.Second)
					}
					pass(20 * time.Second) // tombstones from the time of the start are obsolete now
					for _, h := range hosts {
						h.restart(t, r, func() {})
						pass(2 * time.Second)
					}
					remove := func(h *loadedHost) { _ = h.m.Remove(userKey(1), 0) } // it may be gone
					for n, i := range finders {
						for range 6 {
							for j, h := range hosts {
								if !slices.Contains(finders[n:], j) || j == i && h.stateOf(1) == 1 && n < len(finders)-1 {
									remove(h)
								}
							}
							pass(time.Second)
							if last := finders[len(finders)-1]; hosts[last].stateOf(1) != 1 {
								t.Fatalf("n%d has lost its element while n%d deleted it", last, i)
							}
						}
					}
					pass(5 * time.Second)
					remove(hosts[finders[len(finders)-1]])
					pass(8 * time.Second)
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

// restart stops the agent in order and starts another one. It calls meanwhile in between.
func (h *loadedHost) restart(t *testing.T, r *rig, meanwhile func()) {
	h.stop()
	if err := <-h.ended; err != nil {
		t.Fatal(err)
	}
	r.nodes = slices.DeleteFunc(r.nodes, func(n *rigNode) bool { return n == h.rigNode })
	transport, err := r.net.Listen(h.addr)
	if err != nil {
		t.Fatal(err)
	}
	h.config.Transport = transport
	meanwhile()
	h.begin(r)
	pass(time.Second)
}

// TestRestartOfActiveHost: the agent of the host that carries the traffic restarts without state. What its program has written
// meanwhile wins over the entries and tombstones of the agent's last run.
func TestRestartOfActiveHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := r.loadedHosts(2, userShape, MapOptions{Deletes: DeletesNewest})
		a, b := hosts[0], hosts[1]
		a.put(t, 3, user{state: 1}) // the last run has found it
		a.begin(r)
		b.begin(r)
		pass(3 * time.Second)
		for key := range 3 {
			a.put(t, key, user{state: 1})
		}
		_ = a.m.Remove(userKey(2), 0) // it is there
		pass(time.Second)
		a.restart(t, r, func() {
			for key := 1; key <= 3; key++ {
				a.put(t, key, user{state: 2})
			}
		})
		for range 10 {
			a.packet(t, 0)
			pass(time.Second)
		}
		for key := 1; key <= 3; key++ {
			if a.stateOf(key) != 2 || b.stateOf(key) != 2 {
				t.Errorf("key %d has the states %d and %d", key, a.stateOf(key), b.stateOf(key))
			}
		}
	})
}

// TestReplacedBlocklist: a loader replaces a list by a shorter one. The agent logs what it restores, and the remedy works.
func TestReplacedBlocklist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := r.loadedHosts(2, userShape, MapOptions{})
		a, b := hosts[0], hosts[1]
		a.begin(r)
		b.begin(r)
		pass(3 * time.Second)
		for key := range 5 {
			a.put(t, key, user{state: 1})
		}
		pass(time.Second)
		a.m = a.kernel.AddMap(a.m.Shape())
		a.put(t, 0, user{state: 1})
		a.put(t, 1, user{state: 2})
		pass(15 * time.Second)
		if lines := a.lines("the map was replaced"); len(lines) != 1 || !strings.Contains(lines[0], "added=3 overwritten=1 deleted=0") || !strings.Contains(lines[0], "mapgossip load") {
			t.Errorf("log: %q", lines)
		}
		a.put(t, 1, user{state: 2})
		for key := 2; key < 5; key++ {
			if err := a.m.Remove(userKey(key), 0); err != nil {
				t.Fatal(err)
			}
		}
		if pass(time.Second); b.m.Len() != 2 || b.stateOf(1) != 2 {
			t.Errorf("after the remedy: %d elements, state %d", b.m.Len(), b.stateOf(1))
		}
	})
}
