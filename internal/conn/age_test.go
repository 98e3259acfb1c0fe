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

// TestRefresh checks that an unchanged element gets a new version only if a program uses it, its entry is old enough, and the
// scan read the element after the entry was written.
func TestRefresh(t *testing.T) {
	for _, test := range []struct {
		name  string
		value []byte
		after time.Duration // the scan reads this long after the entry was applied
		want  uint64
	}{
		{"idle", maptest.Number(0), 20 * time.Second, 0},
		{"in use", maptest.Number(7), 20 * time.Second, 1},
		{"in use, refreshed a moment ago", maptest.Number(7), 5 * time.Second, 0},
		{"read before the entry was applied", maptest.Number(7), -time.Second, 0},
	} {
		m := maptest.NewAging()
		e := maptest.RemoteEntry(1, maptest.Start-int64(20*time.Second))
		if test.after == 5*time.Second {
			e.Version.Time.Wall = maptest.Start
		}
		e.Value = maptest.Number(0)
		if _, won, err := m.Receive(&e, "other", false, maptest.Start); err != nil || !won {
			t.Fatal(won, err)
		}
		maptest.Apply(m, maptest.Start)
		maptest.Scan(m, maptest.Number(1), test.value, maptest.Start+int64(test.after), maptest.Start+int64(30*time.Second))
		got, _ := m.Store.Get(maptest.Number(1))
		if m.Counters.Refreshed != test.want || (got.Version.Member == "self") != (test.want == 1) || m.Unsettled.Len() > 0 {
			t.Errorf("%s: %d refreshes, version of %s, %d unsettled", test.name, m.Counters.Refreshed, got.Version.Member, m.Unsettled.Len())
		}
	}
}

// TestRefreshIsNoRecheck checks that a refresh leaves its key to the next regular scan, unless a write has made the key a recheck.
func TestRefreshIsNoRecheck(t *testing.T) {
	for want := range 2 {
		m := maptest.NewAging()
		e := maptest.RemoteEntry(1, maptest.Start-int64(20*time.Second))
		e.Value = maptest.Number(0)
		if _, won, err := m.Receive(&e, "other", false, maptest.Start); err != nil || !won {
			t.Fatal(won, err)
		}
		m.BeginChangeScan(maptest.Start, nil, reconcile.ChangeScan{})
		maptest.Apply(m, maptest.Start)
		if want == 0 { // This scan takes the write's recheck.
			m.BeginChangeScan(maptest.Start+2, nil, reconcile.ChangeScan{})
		}
		later := maptest.Start + int64(20*time.Second)
		maptest.Scan(m, maptest.Number(1), maptest.Number(7), later, later)
		if m.Counters.Refreshed != 1 || m.Rechecks.Len() != want {
			t.Errorf("%d refreshes leave %d rechecks, want %d", m.Counters.Refreshed, m.Rechecks.Len(), want)
		}
		if keys, _ := m.NextRechecks(m.BeginChangeScan(later, nil, reconcile.ChangeScan{})); !bytes.Equal(keys, maptest.Number(1)) {
			t.Errorf("the next regular scan compares the keys %x", keys)
		}
	}
}

// TestRefreshOfOthersIsWritten checks that another member's newer time reaches the kernel map, even if a lookup precedes the
// write and finds the other bytes equal. Otherwise the next scan would take the older time for a use on this host.
func TestRefreshOfOthersIsWritten(t *testing.T) {
	m := maptest.NewAging()
	e := maptest.RemoteEntry(1, maptest.Start)
	e.Value = maptest.Number(0)
	m.Receive(&e, "other", false, maptest.Start)
	maptest.Apply(m, maptest.Start)
	now := maptest.Start + int64(20*time.Second)
	// The scan reads a value that differs from the entry, so the key needs a lookup.
	maptest.Scan(m, maptest.Number(1), maptest.Number(1<<8), now, now)
	e.Value, e.Version.Time.Wall = maptest.Number(9), now
	m.Receive(&e, "other", false, now)
	now += int64(time.Second)
	maptest.SettleAll(m, engine.Element(maptest.Number(0)), now)
	if ops := maptest.Apply(m, now); len(ops) != 1 || !bytes.Equal(ops[0].Value, maptest.Number(9)) {
		t.Errorf("written: %v", ops)
	}
	maptest.Scan(m, maptest.Number(1), maptest.Number(9), now+int64(20*time.Second), now+int64(20*time.Second))
	if m.Counters.Refreshed > 0 {
		t.Error("the host takes the refresh for its own use")
	}
}

// TestKeptTimeIsNoUse covers an element that has a later packet time than its entry. If the agent itself wrote that time, for an
// earlier entry, the element does not count as used on this host. If a packet here set the time, this host becomes the owner.
func TestKeptTimeIsNoUse(t *testing.T) {
	for _, packet := range []bool{false, true} {
		m := maptest.NewAging()
		m.Options.OneHost = true
		e := maptest.RemoteEntry(1, maptest.Start+int64(10*time.Second))
		for _, seen := range []int{9, 5} {
			// Two other hosts refresh the entry at once, and the one with the older packet time wins.
			e.Value = maptest.Number(seen)
			e.Version.Time = e.Version.Time.Next()
			m.Receive(&e, "other", false, e.Version.Time.Wall)
			maptest.Apply(m, e.Version.Time.Wall)
		}
		kernel, now := maptest.Number(9), maptest.Start+int64(12*time.Second)
		if packet {
			kernel = maptest.Number(11)
		} else {
			now += int64(20 * time.Second)
		}
		maptest.Scan(m, maptest.Number(1), kernel, now, now)
		if got, _ := m.Store.Get(maptest.Number(1)); (got.Version.Member == "self") != packet {
			t.Errorf("packet %t: the owner is %s", packet, got.Version.Member)
		}
	}
}

// TestOwnerByLastUse checks that of two hosts, the one that used an element last owns it. That holds in whichever order the
// hosts scan, and also if the element's time is a deadline.
func TestOwnerByLastUse(t *testing.T) {
	for _, timeout := range []int{0, 100} {
		for _, late := range []bool{false, true} { // If late, this host used the element first, but scans last.
			m := maptest.NewAging()
			m.Options.OneHost = true
			e := maptest.RemoteEntry(1, maptest.Start)
			e.Value = maptest.Number(timeout)
			m.Receive(&e, "other", false, maptest.Start)
			maptest.Apply(m, maptest.Start)
			here, there, owner := 19, 15, "self"
			if late {
				here, there, owner = 15, 19, "other"
			}
			now := maptest.Start + int64(20*time.Second)
			maptest.Scan(m, maptest.Number(1), maptest.Number(here+timeout), now, now)
			e.Value, e.Version.Time.Wall = maptest.Number(there+timeout), maptest.Start+int64(there)*int64(time.Second)
			m.Receive(&e, "other", false, now)
			if got, _ := m.Store.Get(maptest.Number(1)); got.Version.Member != owner {
				t.Errorf("timeout %d, late %t: the owner is %s, want %s", timeout, late, got.Version.Member, owner)
			}
		}
	}
}

// TestExpired checks that an entry that is too old gets a tombstone with its own version, whichever member notices the age,
// unless the last lookup shows that a program uses the element.
func TestExpired(t *testing.T) {
	for _, here := range []bool{false, true} {
		for _, used := range []bool{false, true} {
			m := maptest.NewAging()
			e := maptest.RemoteEntry(1, maptest.Start)
			e.Value = maptest.Number(0)
			m.Receive(&e, "other", false, maptest.Start)
			maptest.Apply(m, maptest.Start)
			now := maptest.Start + int64(time.Minute)
			if here {
				maptest.Scan(m, maptest.Number(1), maptest.Number(0), now, now)
			} else if _, won, err := m.Receive(&crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "third", false, now); err != nil || !won {
				t.Fatal(won, err)
			}
			if got, _ := m.Store.Get(maptest.Number(1)); !got.Deleted || got.Version != e.Version || m.Counters.Expired != 1 {
				t.Fatalf("here %t: %+v, %d expired", here, got, m.Counters.Expired)
			}
			if ops := maptest.Apply(m, now); len(ops) > 0 {
				t.Fatalf("here %t: written before the lookup: %v", here, ops)
			}
			now += int64(10 * time.Second)
			kernel := engine.Element(maptest.Number(0))
			if used {
				kernel.Value = maptest.Number(3)
			}
			maptest.SettleAll(m, kernel, now)
			ops := maptest.Apply(m, now)
			got, _ := m.Store.Get(maptest.Number(1))
			if used && (got.Deleted || got.Version.Compare(e.Version) <= 0 || len(ops) > 0) || !used && (!got.Deleted || len(ops) != 1 || !ops[0].Delete) {
				t.Errorf("here %t, used %t: %+v, written %v", here, used, got, ops)
			}
		}
	}
}

// TestExpiredWithoutKernel checks that an entry also expires if the kernel has evicted it, or never had it.
func TestExpiredWithoutKernel(t *testing.T) {
	m := maptest.NewAging()
	m.Receive(new(maptest.RemoteEntry(1, maptest.Start)), "other", false, maptest.Start) // The entry is not written yet.
	now := maptest.Start + int64(time.Minute)
	s := m.BeginScan(now, nil, false)
	for !m.AgeUnseen(s, now, now) {
	}
	if e, _ := m.Store.Get(maptest.Number(1)); !e.Deleted {
		t.Errorf("%+v", e)
	}
}

// TestNewestDeletes checks the policy FateOwn: a program's delete is replicated only if this member wrote the entry last.
// Otherwise the agent restores the element.
func TestNewestDeletes(t *testing.T) {
	for _, own := range []bool{false, true} {
		m := maptest.NewOf(mapwatch.TypeLRUHash, policy.Options{Deletes: policy.FateOwn})
		m.Receive(new(maptest.RemoteEntry(1, maptest.Start)), "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		now := maptest.Start + int64(time.Second)
		if own {
			m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(5), Captured: now, Context: 1}, now, now)
		}
		now += int64(time.Second)
		m.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: maptest.Number(1), Captured: now, Context: 1}, now, now)
		now += int64(time.Second)
		maptest.SettleAll(m, engine.Content{}, now)
		ops := maptest.Apply(m, now)
		e, _ := m.Store.Get(maptest.Number(1))
		if e.Deleted != own || (len(ops) == 1) == own || (m.Counters.Undeleted == 1) == own {
			t.Errorf("own %t: %+v, written %v, %d undone", own, e, ops, m.Counters.Undeleted)
		}
	}
}

// TestFirstUndoneDelete checks that one undone delete is reported, unless the map holds connections.
// The report ends when the owner deletes the element.
func TestFirstUndoneDelete(t *testing.T) {
	for idleTimeout, reported := range map[time.Duration]bool{0: true, time.Hour: false} {
		m := maptest.NewOf(mapwatch.TypeHash, policy.Options{Deletes: policy.FateOwn, IdleTimeout: idleTimeout})
		m.Receive(new(maptest.RemoteEntry(1, maptest.Start)), "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		now := maptest.Start + int64(time.Second)
		m.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: maptest.Number(1), Captured: now, Context: 1}, now, now)
		now += int64(time.Second)
		maptest.SettleAll(m, engine.Content{}, now)
		maptest.Apply(m, now)
		if owner := m.Conns.Undone.Owner(now); m.Counters.Undeleted != 1 || (owner != "") != reported {
			t.Errorf("idle-timeout %v: %d undone, reported for %q", idleTimeout, m.Counters.Undeleted, owner)
		}
		tombstone := maptest.RemoteEntry(1, now)
		tombstone.Deleted, tombstone.Value = true, nil
		m.Receive(&tombstone, "other", false, now)
		maptest.Apply(m, now)
		if owner := m.Conns.Undone.Owner(now); owner != "" {
			t.Errorf("idle-timeout %v: still reported for %q", idleTimeout, owner)
		}
	}
}

// TestDeletesOfPreexisting checks that the delete of an element from before the agent ran is replicated. With FateOwn, the
// tombstone's version is marked as pre-existing, too, so that another host that started with the same key can refuse it.
func TestDeletesOfPreexisting(t *testing.T) {
	for name, test := range map[string]struct {
		options   policy.Options
		refusable bool
	}{
		"nothing shows use":       {policy.Options{Deletes: policy.FateOwn}, true},
		"times show use":          {policy.Options{Deletes: policy.FateOwn, Refresh: 10 * time.Second}, true},
		"kept by what shows it":   {policy.Options{Deletes: policy.FateOwn, Kept: 20 * time.Second}, true},
		"all deletes count there": {policy.Options{Kept: 20 * time.Second}, false},
	} {
		m := maptest.New(test.options)
		found := crdt.Version{Time: crdt.Found(maptest.Start), Member: "self"}
		if _, _, err := m.Store.Merge(crdt.Entry{Key: maptest.Number(1), Value: maptest.Number(1), Version: found}); err != nil {
			t.Fatal(err)
		}
		now := maptest.Start + int64(time.Second)
		m.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: maptest.Number(1), Captured: now, Context: 1}, now, now)
		maptest.SettleAll(m, engine.Content{}, now+int64(time.Second))
		if e, known := m.Store.Get(maptest.Number(1)); !known || !e.Deleted || e.Version.Time.IsPreexisting() != test.refusable || m.Counters.Undeleted > 0 {
			t.Errorf("%s: %+v, known %t, %d undone", name, e, known, m.Counters.Undeleted)
		}
	}
}

// TestRefreshWritesCopies covers a kernel map that holds several copies of a key, of which packets change only one. When the
// entry is refreshed, that copy's packet time must be written to the other copies.
func TestRefreshWritesCopies(t *testing.T) {
	m := maptest.NewAging()
	m.Options.Copies = true
	e := maptest.RemoteEntry(1, maptest.Start-int64(20*time.Second))
	e.Value = maptest.Number(0)
	m.Receive(&e, "other", false, maptest.Start)
	maptest.Apply(m, maptest.Start)
	now := maptest.Start + int64(20*time.Second)
	maptest.Scan(m, maptest.Number(1), maptest.Number(7), now, now)
	if ops := maptest.Apply(m, now); len(ops) != 1 || !bytes.Equal(ops[0].Value, maptest.Number(7)) {
		t.Errorf("written: %v", ops)
	}
}

// TestRefreshOfStaleValue starts with an entry whose version is recent and whose packet time is old, as after an agent has
// renewed only the version. The time of the next packet must be published at once, although the version is not due for a refresh.
func TestRefreshOfStaleValue(t *testing.T) {
	m, now := maptest.NewAging(), maptest.Start+int64(27*time.Second)
	e := maptest.RemoteEntry(1, now)
	e.Value = maptest.Number(0)
	if _, won, err := m.Receive(&e, "other", false, now); err != nil || !won {
		t.Fatal(won, err)
	}
	maptest.Apply(m, now)
	now += int64(2 * time.Second)
	maptest.Scan(m, maptest.Number(1), maptest.Number(28), now, now)
	if got, _ := m.Store.Get(maptest.Number(1)); !bytes.Equal(got.Value, maptest.Number(28)) {
		t.Errorf("the entry has %x, and not the time of the packet", got.Value)
	}
}
