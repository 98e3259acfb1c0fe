package reconcile

import (
	"cmp"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestLateEntry lets an entry arrive after a program has changed its key unseen. Each case says
// whether the key is looked up first, and whether the program's change or the entry wins.
func TestLateEntry(t *testing.T) {
	const (
		stored  = int64(time.Hour)
		made    = stored + int64(time.Second)
		read    = made + int64(time.Second)
		arrives = read + int64(time.Second)
	)
	var none Content
	old, sent, newer := Content{true, number(1)}, Content{true, number(2)}, Content{true, number(3)}
	connections := Options{OneHost: true, Refresh: time.Minute}
	hooks := func(m *Map) { m.NoRecords = false }
	for _, c := range []struct {
		name          string
		mapType       string
		options       Options
		prepare       func(*Map)
		reopen        *Opening // The map is opened again without its options before the entry arrives.
		before, entry Content
		kernel        []Content // The CPUs hold this when the entry arrives. The first one has the program's change.
		looks, stays  bool
	}{
		{name: "update over update", before: old, entry: sent, kernel: []Content{newer}, looks: true, stays: true},
		{name: "update over delete", before: old, entry: sent, kernel: []Content{none}, looks: true, stays: true},
		{name: "delete over update", before: old, entry: none, kernel: []Content{newer}, looks: true, stays: true},
		{name: "insert over insert", before: none, entry: sent, kernel: []Content{newer}, looks: true, stays: true},
		{name: "no change", before: old, entry: sent, kernel: []Content{old}, looks: true},
		{name: "fresh entry", prepare: func(m *Map) { m.SetLastRead(made) }, before: old, entry: sent, kernel: []Content{newer}},
		{name: "hooks, update", prepare: hooks, before: old, entry: sent, kernel: []Content{newer}, looks: true, stays: true},
		{name: "hooks, insert", prepare: hooks, before: none, entry: sent, kernel: []Content{none}},
		{name: "hooks, array", mapType: mapwatch.TypeArray, prepare: hooks, before: none, entry: sent, kernel: []Content{newer}, looks: true, stays: true},
		{name: "eviction", mapType: mapwatch.TypeLRUHash, before: old, entry: sent, kernel: []Content{none}, looks: true},
		{name: "eviction that deletes", mapType: mapwatch.TypeLRUHash, options: Options{EvictDeletes: true}, before: old, entry: sent, kernel: []Content{none}, looks: true, stays: true},
		{name: "one CPU", options: Options{PerCPU: true, AnyCPU: true}, before: old, entry: sent, kernel: []Content{newer, old}, looks: true, stays: true},
		{name: "copies", options: Options{Copies: true}, before: old, entry: sent, kernel: []Content{newer}, looks: true, stays: true},
		{name: "receiver", options: Options{Updates: FateUndo, Deletes: FateUndo}, before: old, entry: sent, kernel: []Content{newer}, looks: true},
		{name: "local deletes", options: Options{Deletes: FateStay}, before: old, entry: sent, kernel: []Content{none}, looks: true},
		{name: "owner's deletes", options: Options{Deletes: FateOwn}, before: old, entry: sent, kernel: []Content{none}, looks: true},
		{name: "connection changed", options: connections, before: old, entry: sent, kernel: []Content{newer}, looks: true, stays: true},
		{name: "connection cleaned up", options: connections, before: old, entry: sent, kernel: []Content{none}, looks: true},
		{name: "standby", prepare: func(m *Map) { m.StandBy(read, read) }, before: old, entry: none, kernel: []Content{newer}},
		{name: "new kernel map", reopen: &Opening{}, before: old, entry: sent, kernel: []Content{newer}},
		{name: "reload", reopen: &Opening{Proved: true, Was: &Policies{Updates: FateStay}}, before: old, entry: sent, kernel: []Content{newer}, looks: true},
		{name: "local field", before: old, entry: sent, kernel: []Content{{true, number(1<<16 + 1)}}, looks: true, prepare: func(m *Map) {
			m.Values.SetNormal(func(dst, value []byte) []byte { return append(dst, value[7]) }, nil, nil)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMapOf(cmp.Or(c.mapType, mapwatch.TypeHash), c.options)
			m.NoRecords = true
			kernel, looked := []Content{none}, false
			carryOut := func(now int64) {
				for r, more := m.Ready(math.MaxInt); more; r, more = m.Ready(math.MaxInt) {
					for _, slot := range r.Lookup {
						looked = true
						m.Confirm(slot, kernel[0], now, kernel[1:]...)
					}
					for _, op := range r.Write {
						kernel = []Content{Content{!op.Delete, op.Value}.Clone()}
						m.Written(now, now, now)
					}
				}
			}
			receive := func(c Content, wall, now int64) {
				e := remoteEntry(1, wall)
				e.Value, e.Deleted = c.Value, !c.Present
				if _, won, err := m.Receive(e, "other", false, now); !won || err != nil {
					t.Fatal(won, err)
				}
				carryOut(now)
			}
			if c.before.Present {
				receive(c.before, stored, stored)
			}
			if m.SetLastRead(read); c.prepare != nil {
				c.prepare(m)
			}
			if c.reopen != nil {
				m = m.reopened(Options{}, *c.reopen)
			}
			kernel = c.kernel
			receive(c.entry, made, arrives)
			now := arrives + int64(time.Second)
			for _, key := range m.Unsettled.DueLookups(1, now) {
				m.Unsettled.LookedUp(key, kernel[0], now, kernel[1:]...)
			}
			m.Settle(now+1, now+1, asItIs)
			carryOut(now + 1)

			want, wall := c.entry, made
			if c.stays {
				want, wall = c.kernel[0], arrives
			}
			e, _ := m.Store.Get(number(1))
			if looked != c.looks || len(kernel) != 1 || !kernel[0].Equal(want) || !contentOf(e).Equal(want) || e.Version.Time.Wall != wall {
				t.Errorf("looked up: %t; the kernel has %v and the store %v, want %v of the time %d", looked, kernel, e, want, wall)
			}
		})
	}
}

// TestExploreLateEntries is TestExplore for entries whose key is looked up before they are written.
func TestExploreLateEntries(t *testing.T) {
	need.Long(t)
	for _, lost := range []int{-1, 1} {
		for _, written := range []Content{value("w1"), {}} {
			for _, sent := range []Content{value("r0"), {}} {
				s := story{late: true, base: true, lost: lost, scans: 1, writes: []Content{value("w0"), written}, remotes: []remoteWrite{{sent, "now"}}}
				t.Run(fmt.Sprintf("lost %d, update %t, remote update %t", lost, written.Present, sent.Present), func(t *testing.T) {
					if _, err := explore(&s); err != nil {
						t.Error(err)
					}
				})
			}
		}
	}
}
