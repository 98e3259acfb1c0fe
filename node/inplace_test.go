package node

import (
	"encoding/binary"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/seed"
)

// TestChangesInPlace: a program changes the state of connections through a pointer, while
// packets change the counters of all. The states are on the other host long before a scan
// could find them, and nothing else is replicated.
func TestChangesInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flows, changes = 300, 40
		r := newRig(t, 1, simnet.Link{})
		scans := func(c *Config) { c.ScanInterval = time.Hour }
		a := r.addFieldHost(100*time.Hour, map[string]int{"eth0": 2}, scans)
		b := r.addFieldHost(time.Hour, map[string]int{"eth0": 7}, scans)
		pass(5 * time.Second)
		all := make([]conntrack, flows)
		for i := range all {
			all[i] = conntrack{lastSeen: uint64(a.uptime()), ifindex: 2, state: 1}
			if err := a.m.Write(conntrackKey(uint32(i), 2), all[i].bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(5 * time.Second)
		before := a.state(t).Counters.Local
		for n := range uint32(changes) {
			changed := n * 7 % flows
			all[changed].state = 2 + n
			for i := range all {
				all[i].packets++
				all[i].lastSeen = uint64(a.uptime())
				if err := a.m.Poke(conntrackKey(uint32(i), 2), all[i].bytes()); err != nil {
					t.Fatal(err)
				}
			}
			pass(1500 * time.Millisecond)
			if got, ok := b.sees(changed, 7); !ok || got.state != 2+n || got.packets != 0 {
				t.Fatalf("change %d: b has %+v (%v), want state %d", n, got, ok, 2+n)
			}
		}
		if sent := a.state(t).Counters.Local - before; sent != changes {
			t.Errorf("%d changes were replicated, want the %d of states", sent, changes)
		}
		if local := b.state(t).Counters.Local; local != 0 {
			t.Errorf("b took %d of the writes of its agent for changes", local)
		}
	})
}

// TestReplacedInPlace: a loader has pinned another map, which is bound once another Watch is there.
// What programs still change in the old one counts as little as its records do.
func TestReplacedInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(time.Hour, map[string]int{"eth0": 2}, func(c *Config) { c.ScanInterval = time.Hour })
		flow := conntrack{lastSeen: uint64(a.uptime()), ifindex: 2, state: 1}
		if err := a.m.Write(conntrackKey(1, 2), flow.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		if err := a.call(t.Context(), func() {
			a.capture.rewatching = true
			a.kernel.Move(rigPin, rigPin+"-old")
			a.kernel.AddMap(mapwatch.Shape{Target: rigPin, ValueBytes: 24})
			a.binder.ignoreReplaced()
		}); err != nil {
			t.Fatal(err)
		}
		before := a.state(t).Counters.Local
		flow.state = 2
		if err := a.m.Poke(conntrackKey(1, 2), flow.bytes()); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		if took := a.state(t).Counters.Local - before; took != 0 {
			t.Errorf("%d changes of a map that was replaced were taken", took)
		}
		if err := a.call(t.Context(), func() { a.capture.rewatching = false }); err != nil {
			t.Fatal(err)
		}
	})
}

// TestContents: whatever is inserted, deleted and moved between two readings of a map, each
// element that changed is found. If nothing happens, none is.
func TestContents(t *testing.T) {
	random := rand.New(rand.NewPCG(seed.Base(), 0))
	s, err := schema.Compile([]schema.Field{{Name: "value[8:16]", Kind: schema.Local}}, schema.Type{Bytes: 8}, schema.Type{Bytes: 16})
	if err != nil {
		t.Fatal(err)
	}
	type element struct{ key, state uint64 }
	var elements []element
	known := make(map[uint64]uint64) // what was read last
	c := contents{seed: maphash.MakeSeed(), part: &s.Value}
	next := uint64(0)
	for round := range 300 {
		busy := round%3 != 0
		if busy {
			for range random.IntN(200) {
				at := random.IntN(len(elements) + 1)
				elements = slices.Insert(elements, at, element{next, 0})
				next++
			}
			if len(elements) > 0 && random.IntN(10) == 0 { // most of a region is deleted
				from := random.IntN(len(elements))
				elements = slices.Delete(elements, from, from+random.IntN(len(elements)-from))
			}
			for range random.IntN(len(elements) + 1) {
				i := random.IntN(len(elements))
				if near := i + random.IntN(4); near < len(elements) { // in one bucket
					elements[i], elements[near] = elements[near], elements[i]
				}
				if random.IntN(10) == 0 {
					elements[i].state++
				}
			}
		}
		c.begin()
		found := 0
		for _, e := range elements {
			value := binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(nil, e.state), random.Uint64())
			changed := c.changed(binary.NativeEndian.AppendUint64(nil, e.key), value)
			if last, read := known[e.key]; !changed && (!read || last != e.state) {
				t.Fatalf("round %d: element %d has state %d, and that was not found; it had %d (%v)", round, e.key, e.state, last, read)
			}
			if changed {
				found++
			}
			known[e.key] = e.state
		}
		if !busy && round > 0 && found > 0 {
			t.Fatalf("round %d: %d of %d elements were found although nothing happened", round, found, len(elements))
		}
	}
}
