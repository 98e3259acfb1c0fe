package conn_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// untimedHost is a Map and its only element, whose value has no time field.
type untimedHost struct {
	*reconcile.Map
	element engine.Content
	now     int64
}

// These are the offsets of the fields in the value of an untimedHost.
const stateAt, localAt, countAt = 0, 1, 2

func newUntimedHost(o policy.Options) *untimedHost {
	o.Refresh = 2 * time.Second
	h := &untimedHost{Map: maptest.New(o), now: maptest.Start}
	field := func(at int) func(dst, value []byte) []byte {
		return func(dst, value []byte) []byte { return append(dst, value[at]) }
	}
	h.SetFields(policy.Fields{Normal: field(stateAt)})
	h.Values.AppendLocal = field(localAt)
	h.Values.AppendCounts = field(countAt)
	h.Values.AppendInserted = func(dst, _ []byte) []byte { return append(dst, 0) }
	return h
}

// run carries out the lookups and writes that are due. An overwrite changes only the state.
func (h *untimedHost) run() {
	h.now += int64(time.Millisecond)
	for r, more := h.Ready(10); more; r, more = h.Ready(10) {
		for _, key := range r.LastLookup {
			h.Conns.LastLookups.LookedUp(key, []engine.Content{h.element.Clone()}, h.now)
		}
		for _, slot := range r.Lookup {
			h.Confirm(slot, []engine.Content{h.element.Clone()}, h.now)
		}
		for _, op := range r.Write {
			if op.Delete {
				h.element = engine.Content{}
				continue
			}
			if !h.element.Present {
				h.element = engine.Element(make([]byte, len(op.Value)))
			}
			h.element.Value[stateAt] = op.Value[stateAt]
		}
		if len(r.Write) > 0 {
			h.Written(h.now, h.now, h.now)
		}
	}
}

// scanAfter lets time pass, and scans the map.
func (h *untimedHost) scanAfter(d time.Duration) {
	h.now += int64(d)
	h.Scanned(h.BeginScan(h.now, nil, false), maptest.Number(1), h.element.Value, 1, false, h.now, h.now)
	h.Age(maptest.Number(1), h.element.Value, h.now-1, h.now, h.now) // A boot at the wall time 0 would count as unknown.
	h.Conns.Uses.SetWatermark(h.now)
	h.run()
}

// receive merges a state that another host's program has written at the time wall.
func (h *untimedHost) receive(state byte, wall int64) {
	e := maptest.RemoteEntry(1, wall)
	e.Value = []byte{state, 9, 0, 0, 0, 0, 0, 0}
	h.Receive(&e, "other", false, h.now)
	h.run()
}

// addCounts adds the packets of another host to the counter, as the agent does.
func (h *untimedHost) addCounts() {
	h.element.Value[countAt]++
	slot, _ := h.Store.Find(maptest.Number(1))
	h.Conns.Uses.Altered(slot)
}

// survives merges a tombstone with the given version, and reports whether the element stays.
func (h *untimedHost) survives(v crdt.Version) bool {
	h.Receive(&crdt.Entry{Key: maptest.Number(1), Deleted: true, Version: v}, "other", false, h.now)
	for range 3 {
		h.run()
		h.now += int64(3 * time.Second)
		maptest.SettleAll(h.Map, h.element, h.now)
	}
	h.run()
	return h.element.Present
}

// version returns the version of the element's entry.
func (h *untimedHost) version() crdt.Version {
	e, _ := h.Store.Get(maptest.Number(1))
	return e.Version
}

// survivesDelete is survives for a delete by another host's program.
func (h *untimedHost) survivesDelete() bool {
	return h.survives(crdt.Version{Time: h.version().Time.Next(), Member: "other"})
}

// TestEndedConnectionStaysEnded moves a connection away from this host. Its new owner then deletes
// it, and only a packet on this host may keep it.
func TestEndedConnectionStaysEnded(t *testing.T) {
	lastSteps := map[string]func(*untimedHost){
		"nothing":    func(*untimedHost) {},
		"last count": (*untimedHost).addCounts,
		"last state": func(h *untimedHost) { h.receive(3, h.now) },
		"last state after a cleanup here": func(h *untimedHost) {
			h.element = engine.Content{}
			h.receive(3, h.now)
			h.addCounts()
		},
	}
	packets := map[string]int{"no packet": -1, "local field": localAt, "state": stateAt}
	for _, expire := range []time.Duration{0, time.Hour} {
		for step, lastStep := range lastSteps {
			for packet, changes := range packets {
				h := newUntimedHost(policy.Options{OneHost: true, Deletes: policy.FateOwn, IdleTimeout: time.Hour, Expire: expire})
				h.receive(1, h.now)
				h.scanAfter(time.Second)
				h.element.Value[localAt] = 5
				h.scanAfter(3 * time.Second)
				h.receive(2, h.now+1)
				h.scanAfter(time.Minute)

				lastStep(h)
				used := changes >= 0
				if used {
					h.element.Value[changes] += 10
				}
				if stays := h.survivesDelete(); stays != used {
					t.Errorf("expire %v, %s, %s: the element stays: %t", expire, step, packet, stays)
				}
			}
		}
	}
}

// TestConnectionEndsBeforeFirstScan checks that the bytes with which a program has inserted an element
// are no later use.
func TestConnectionEndsBeforeFirstScan(t *testing.T) {
	for _, used := range []bool{false, true} {
		h := newUntimedHost(policy.Options{OneHost: true, Deletes: policy.FateOwn, IdleTimeout: time.Hour})
		h.element = engine.Element([]byte{1, 5, 0, 0, 0, 0, 0, 0})
		h.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: bytes.Clone(h.element.Value), Captured: h.now}, h.now, h.now)
		h.run()
		h.receive(2, h.now)
		if used {
			h.element.Value[localAt]++
		}
		if stays := h.survivesDelete(); stays != used {
			t.Errorf("used: %t; the element stays: %t", used, stays)
		}
	}
}

// TestBanExpiresJustAfterWrite lets an entry expire between the agent's insert and the next scan.
func TestBanExpiresJustAfterWrite(t *testing.T) {
	for packet, changes := range map[string]int{"no packet": -1, "local field": localAt, "counter": countAt} {
		h := newUntimedHost(policy.Options{Expire: time.Minute})
		h.receive(1, h.now-int64(time.Minute))
		used := changes >= 0
		if used {
			h.element.Value[changes]++
		}
		if stays := h.survives(h.version()); stays != used {
			t.Errorf("%s: the element stays: %t", packet, stays)
		}
	}
}
