package engine_test

import (
	"cmp"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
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
	var none engine.Content
	old, sent, newer := engine.Element(maptest.Number(1)), engine.Element(maptest.Number(2)), engine.Element(maptest.Number(3))
	connections := policy.Options{OneHost: true, Refresh: time.Minute}
	hooks := func(m *reconcile.Map) { m.NoRecords = false }
	for _, c := range []struct {
		name          string
		mapType       string
		options       policy.Options
		prepare       func(*reconcile.Map)
		reopen        *restore.Opening // The map is opened again without its options before the entry arrives.
		before, entry engine.Content
		kernel        []engine.Content // The CPUs hold this when the entry arrives. The first one has the program's change.
		looks, stays  bool
	}{
		{name: "update over update", before: old, entry: sent, kernel: []engine.Content{newer}, looks: true, stays: true},
		{name: "update over delete", before: old, entry: sent, kernel: []engine.Content{none}, looks: true, stays: true},
		{name: "delete over update", before: old, entry: none, kernel: []engine.Content{newer}, looks: true, stays: true},
		{name: "insert over insert", before: none, entry: sent, kernel: []engine.Content{newer}, looks: true, stays: true},
		{name: "no change", before: old, entry: sent, kernel: []engine.Content{old}, looks: true},
		{name: "fresh entry", prepare: func(m *reconcile.Map) { m.SetLastRead(made) }, before: old, entry: sent, kernel: []engine.Content{newer}},
		{name: "hooks, update", prepare: hooks, before: old, entry: sent, kernel: []engine.Content{newer}, looks: true, stays: true},
		{name: "hooks, insert", prepare: hooks, before: none, entry: sent, kernel: []engine.Content{none}},
		{name: "hooks, array", mapType: mapwatch.TypeArray, prepare: hooks, before: none, entry: sent, kernel: []engine.Content{newer}, looks: true, stays: true},
		{name: "eviction", mapType: mapwatch.TypeLRUHash, before: old, entry: sent, kernel: []engine.Content{none}, looks: true},
		{name: "eviction that deletes", mapType: mapwatch.TypeLRUHash, options: policy.Options{EvictDeletes: true}, before: old, entry: sent, kernel: []engine.Content{none}, looks: true, stays: true},
		{name: "one CPU", options: policy.Options{PerCPU: true, AnyCPU: true}, before: old, entry: sent, kernel: []engine.Content{newer, old}, looks: true, stays: true},
		{name: "copies", options: policy.Options{Copies: true}, before: old, entry: sent, kernel: []engine.Content{newer}, looks: true, stays: true},
		{name: "receiver", options: policy.Options{Updates: policy.FateUndo, Deletes: policy.FateUndo}, before: old, entry: sent, kernel: []engine.Content{newer}, looks: true},
		{name: "local deletes", options: policy.Options{Deletes: policy.FateStay}, before: old, entry: sent, kernel: []engine.Content{none}, looks: true},
		{name: "owner's deletes", options: policy.Options{Deletes: policy.FateOwn}, before: old, entry: sent, kernel: []engine.Content{none}, looks: true},
		{name: "connection changed", options: connections, before: old, entry: sent, kernel: []engine.Content{newer}, looks: true, stays: true},
		{name: "connection cleaned up", options: connections, before: old, entry: sent, kernel: []engine.Content{none}, looks: true},
		{name: "standby", prepare: func(m *reconcile.Map) { m.StandBy(read, read) }, before: old, entry: none, kernel: []engine.Content{newer}},
		{name: "new kernel map", reopen: &restore.Opening{}, before: old, entry: sent, kernel: []engine.Content{newer}},
		{name: "reload", reopen: &restore.Opening{Proved: true, Was: &restore.Policies{Updates: policy.FateStay}}, before: old, entry: sent, kernel: []engine.Content{newer}, looks: true},
		{name: "local field", before: old, entry: sent, kernel: []engine.Content{{Present: true, Value: maptest.Number(1<<16 + 1)}}, looks: true, prepare: func(m *reconcile.Map) {
			m.SetFields(policy.Fields{Normal: func(dst, value []byte) []byte { return append(dst, value[7]) }})
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := maptest.NewOf(cmp.Or(c.mapType, mapwatch.TypeHash), c.options)
			m.NoRecords = true
			kernel, looked := []engine.Content{none}, false
			carryOut := func(now int64) {
				for r, more := m.Ready(math.MaxInt); more; r, more = m.Ready(math.MaxInt) {
					for _, slot := range r.Lookup {
						looked = true
						m.Confirm(slot, kernel, now)
					}
					for _, op := range r.Write {
						kernel = []engine.Content{engine.Content{Present: !op.Delete, Value: op.Value}.Clone()}
						m.Written(now, now, now)
					}
				}
			}
			receive := func(c engine.Content, wall, now int64) {
				e := maptest.RemoteEntry(1, wall)
				e.Value, e.Deleted = c.Value, !c.Present
				if _, won, err := m.Receive(&e, "other", false, now); !won || err != nil {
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
				m = maptest.Reopened(m, policy.Options{}, *c.reopen)
			}
			kernel = c.kernel
			receive(c.entry, made, arrives)
			now := arrives + int64(time.Second)
			for _, key := range m.DueLookups(1, now) {
				maptest.LookedUp(m, key, now, kernel...)
			}
			m.Settle(now+1, now+1, maptest.Wall)
			carryOut(now + 1)

			want, wall := c.entry, made
			if c.stays {
				want, wall = c.kernel[0], arrives
			}
			e, _ := m.Store.Get(maptest.Number(1))
			if looked != c.looks || len(kernel) != 1 || !kernel[0].Equal(want) || !engine.ContentOf(e).Equal(want) || e.Version.Time.Wall != wall {
				t.Errorf("looked up: %t; the kernel has %v and the store %v, want %v of the time %d", looked, kernel, e, want, wall)
			}
		})
	}
}

// TestExploreLateEntries is TestExplore for entries whose key is looked up before they are written.
func TestExploreLateEntries(t *testing.T) {
	need.Long(t)
	for _, lost := range []int{-1, 1} {
		for _, written := range []engine.Content{value("w1"), {}} {
			for _, sent := range []engine.Content{value("r0"), {}} {
				s := story{late: true, base: true, lost: lost, scans: 1, writes: []engine.Content{value("w0"), written}, remotes: []remoteWrite{{sent, "now"}}}
				t.Run(fmt.Sprintf("lost %d, update %t, remote update %t", lost, written.Present, sent.Present), func(t *testing.T) {
					if _, err := explore(&s); err != nil {
						t.Error(err)
					}
				})
			}
		}
	}
}
