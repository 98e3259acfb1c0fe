package engine_test

import (
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// touchedKey simulates one key whose hook cannot report the new value, and the part of the event
// loop that a Map needs. The key starts with the value 1, which another member wrote long ago.
type touchedKey struct {
	m      *reconcile.Map
	kernel engine.Content
	kind   mapwatch.Kind
}

func newTouchedKey(t *testing.T, mapType string) *touchedKey {
	k := &touchedKey{kind: mapwatch.Updated}
	k.m = reconcile.New(mapwatch.Shape{Type: mapType, KeyBytes: 8, ValueBytes: 8}, policy.Options{PerCPU: mapType == mapwatch.TypePerCPUHash}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	if mapType == mapwatch.TypeHash {
		k.kind = mapwatch.Touched
		k.m.NoValues = true
	}
	k.receive(t, 1, 50, 50)
	k.m.Settle(60, 60, maptest.Wall)
	return k
}

// receive merges a value that another member wrote at wall.
func (k *touchedKey) receive(t *testing.T, value int, wall, now int64) {
	t.Helper()
	e := maptest.RemoteEntry(1, wall)
	e.Value = maptest.Number(value)
	if _, _, err := k.m.Receive(&e, "other", false, now); err != nil {
		t.Fatal(err)
	}
	k.carryOut(now)
}

// record passes the record of a program that wrote value at captured.
func (k *touchedKey) record(value int, captured, now int64) {
	k.m.Record(&mapwatch.Change{Kind: k.kind, Key: maptest.Number(1), Value: maptest.Number(value), Captured: captured}, captured, now)
	k.carryOut(now)
}

func (k *touchedKey) carryOut(now int64) {
	for r, more := k.m.Ready(10); more; r, more = k.m.Ready(10) {
		for _, op := range r.Write {
			k.kernel = engine.Content{Present: !op.Delete, Value: op.Value}.Clone()
		}
		if len(r.Write) > 0 {
			k.m.Written(now, now+1, now+1)
		}
	}
}

// rest lets the Map look the key up until it is settled, and returns what kernel and store hold.
func (k *touchedKey) rest(t *testing.T) int {
	t.Helper()
	for now := int64(time.Second); k.m.Unsettled.Len() > 0; now += int64(time.Second) {
		k.m.Settle(now, now, maptest.Wall)
		for _, key := range k.m.DueLookups(1, now) {
			maptest.LookedUp(k.m, key, now, k.kernel)
		}
		k.m.Settle(now+1, now+1, maptest.Wall)
		k.carryOut(now + 2)
	}
	if e, _ := k.m.Store.Get(maptest.Number(1)); !k.m.Values.Same(engine.ContentOf(e), k.kernel) {
		t.Errorf("the kernel holds %x, the store %x", k.kernel.Value, e.Value)
	}
	return int(k.kernel.Value[7])
}

// TestTouchedAndReceived lets another member's entry arrive after a program has written the key,
// but before a lookup has read the value. The later write must win.
func TestTouchedAndReceived(t *testing.T) {
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypePerCPUHash} {
		for _, c := range []struct{ wall, want int }{{90, 7}, {110, 9}} {
			k := newTouchedKey(t, mapType)
			k.kernel = engine.Element(maptest.Number(7))
			k.record(7, 100, 101)
			k.receive(t, 9, int64(c.wall), 111)
			if got := k.rest(t); got != c.want {
				t.Errorf("%s: written 7 at 100 and 9 at %d: %d wins", mapType, c.wall, got)
			}
		}
	}
}

// TestOvertakenCPUs lets the agent write another member's entry over a value that a program has
// just written for all CPUs. The record arrives after that, and only the record still has the
// program's value.
func TestOvertakenCPUs(t *testing.T) {
	for _, c := range []struct{ wall, want int }{{90, 7}, {101, 9}} {
		k := newTouchedKey(t, mapwatch.TypePerCPUHash)
		k.receive(t, 9, int64(c.wall), 102)
		k.record(7, 100, 105)
		if got := k.rest(t); got != c.want {
			t.Errorf("written 7 at 100 and 9 at %d: %d wins", c.wall, got)
		}
	}
}

// TestWaitsForCPUs checks that the agent postpones the write of a remote entry while a program
// updates one CPU after another.
func TestWaitsForCPUs(t *testing.T) {
	k := newTouchedKey(t, mapwatch.TypePerCPUHash)
	k.record(7, 100, 100)
	k.receive(t, 9, 110, 110)
	now := int64(time.Second)
	k.m.Settle(now, now, maptest.Wall)
	for _, key := range k.m.DueLookups(1, now) {
		maptest.LookedUp(k.m, key, now, engine.Element(maptest.Number(7)), engine.Element(maptest.Number(1)), engine.Element(maptest.Number(1)))
	}
	k.record(7, now+1, now+1)
	k.m.Settle(now+2, now+2, maptest.Wall)
	k.carryOut(now + 2)
	if pending, _ := k.m.Backlog.Pending(); pending != 1 {
		t.Errorf("the kernel holds %x, and %d entries wait", k.kernel.Value, pending)
	}
}

// TestCrossedByThreads lets one thread delete a key while another writes it. A second delete
// follows, whose record the agent does not read. The key is then missing from the kernel map, but
// that does not prove that the first delete came after the write. If the saved state claimed that
// order, the agent's next run would undo the second delete.
func TestCrossedByThreads(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	slot, _ := m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: now, Context: 1}, now, now)
	m.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: maptest.Number(1), Captured: now + 1, Context: 1}, now+1, now+1)
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(2), Captured: now + 2, Context: 2}, now+2, now+2)
	r, _ := m.Ready(10)
	if len(r.Lookup) == 0 {
		t.Fatal("the order of the two threads is not in doubt")
	}
	m.Confirm(slot, []engine.Content{engine.Content{}}, now+3)
	e, _ := m.Store.At(slot)
	if s := m.Start.Standing(slot, e); s.Outlived {
		t.Errorf("%+v", s)
	}
}
