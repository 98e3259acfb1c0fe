package conn_test

import (
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestPreexistingTombstoneAfterUse lets another host delete its pre-existing element before it has
// merged this host's use of the key.
func TestPreexistingTombstoneAfterUse(t *testing.T) {
	m, now := maptest.New(policy.Options{Deletes: policy.FateOwn, OneHost: true}), maptest.Start
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: now, Context: 1}, now, now)
	ended := crdt.Version{Time: crdt.PreexistingAt(now + int64(time.Second)), Member: "other"}
	m.Receive(&crdt.Entry{Key: maptest.Number(1), Version: ended, Deleted: true}, "other", false, now+int64(2*time.Second))
	if e, _ := m.Store.Get(maptest.Number(1)); e.Deleted || e.Version.Time.IsPreexisting() || e.Version.Compare(ended) <= 0 {
		t.Errorf("%+v", e)
	}
}

// TestKeepOfPreexisting checks that a pre-existing dependent of this member gets an ordinary
// version if this host uses its parent. A use on another host, or a parent that is itself
// pre-existing, must leave the dependent's version pre-existing.
func TestKeepOfPreexisting(t *testing.T) {
	now := maptest.Start + int64(time.Minute)
	used := crdt.Timestamp{Wall: now}
	for by, decides := range map[crdt.Version]bool{
		{Time: used, Member: "self"}:                       true,
		{Time: used, Member: "other"}:                      false,
		{Time: crdt.Found(maptest.Start), Member: "self"}:  false,
		{Time: crdt.Found(maptest.Start), Member: "third"}: false,
	} {
		m := maptest.New(policy.Options{Deletes: policy.FateOwn, Kept: 20 * time.Second})
		if _, _, err := m.Store.Merge(crdt.Entry{Key: maptest.Number(1), Value: maptest.Number(1), Version: crdt.Version{Time: crdt.Found(maptest.Start), Member: "self"}}); err != nil {
			t.Fatal(err)
		}
		m.Conns.Keep(maptest.Number(1), by, now, now)
		if e, _ := m.Store.Get(maptest.Number(1)); e.Version.Time.IsPreexisting() == decides {
			t.Errorf("kept by %+v: %+v", by, e.Version)
		}
	}
}

// TestPartnerOfPreexistingIsPreexisting covers an element that is replicated only once an entry
// refers to it. If that entry is pre-existing, the element must count as pre-existing, too, even if
// the entry's version has a wall time.
func TestPartnerOfPreexistingIsPreexisting(t *testing.T) {
	now := maptest.Start + int64(time.Minute)
	for by, found := range map[crdt.Timestamp]bool{
		{Wall: now}:               false,
		crdt.Found(maptest.Start): true,
		crdt.PreexistingAt(now).NextPreexisting(now): true,
	} {
		m := maptest.New(policy.Options{})
		m.Reveal(maptest.Number(1), maptest.Number(1), crdt.Version{Time: by, Member: "self"}, now)
		m.Settle(now+1, now+1, maptest.Wall) // no write is in flight
		maptest.SettleAll(m, engine.Element(maptest.Number(1)), now+int64(time.Second))
		if e, known := m.Store.Get(maptest.Number(1)); !known || e.Version.Time.IsPreexisting() != found {
			t.Errorf("revealed by %+v: %+v", by, e)
		}
	}
}

// TestPreexistingParentSparesNothing lets another member refuse the delete of its pre-existing
// connection, and publish the connection again. The parent arrives here before the dependent. Its
// arrival is not a use of the connection, so this member must not revive the deleted dependent and
// become its owner.
func TestPreexistingParentSparesNothing(t *testing.T) {
	now := maptest.Start + int64(time.Minute)
	for by, spares := range map[crdt.Version]bool{
		{Time: crdt.Timestamp{Wall: now}, Member: "third"}:                    true,
		{Time: crdt.PreexistingAt(now).NextPreexisting(now), Member: "third"}: false,
	} {
		m := maptest.New(policy.Options{Deletes: policy.FateOwn, Expire: time.Hour, Kept: 20 * time.Second})
		found := crdt.Entry{Key: maptest.Number(1), Value: maptest.Number(1), Version: crdt.Version{Time: crdt.Found(maptest.Start), Member: "other"}}
		m.Receive(&found, "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		ended := crdt.Version{Time: crdt.PreexistingAt(maptest.Start), Member: "other"}
		m.Receive(&crdt.Entry{Key: found.Key, Version: ended, Deleted: true}, "other", false, now)
		m.Conns.Keep(found.Key, by, now, now)
		m.Conns.Uses.SetWatermark(now + int64(time.Second))
		maptest.SettleAll(m, engine.ContentOf(found), now+int64(time.Second))
		if e, _ := m.Store.Get(found.Key); e.Deleted == spares {
			t.Errorf("kept by %+v: %+v", by, e)
		}
	}
}

// TestOverwrittenTimeIsCounted checks that Overrides counts a pre-existing element that differs
// from the winning entry only in a time, because the element is overwritten.
func TestOverwrittenTimeIsCounted(t *testing.T) {
	m, now := maptest.New(policy.Options{Refresh: time.Second}), maptest.Start
	m.SetFields(policy.Fields{Normal: func(dst, v []byte) []byte { return append(dst, v...) }, Steady: func(dst, v []byte) []byte { return append(dst, v[:7]...) }, Later: func(_, _ []byte) (int64, time.Duration) { return 0, 0 }})
	if _, _, err := m.Store.Merge(crdt.Entry{Key: maptest.Number(1), Value: maptest.Number(2), Version: crdt.Version{Time: crdt.Found(now), Member: "self"}}); err != nil {
		t.Fatal(err)
	}
	m.Receive(new(maptest.RemoteEntry(1, now)), "other", true, now)
	if got := m.Conns.Overrides.Unreported().Preexisting.Overwritten; got != 1 {
		t.Errorf("%d elements count as overwritten, want 1", got)
	}
}

// TestPartnerOfRecalledIsPreexisting covers an element that is replicated only once an entry refers
// to it. If that entry is from before a reconfiguration of the fields, the element must count as
// pre-existing. With a fresh version, an old element would win over what other hosts have written
// since.
func TestPartnerOfRecalledIsPreexisting(t *testing.T) {
	old := crdt.Version{Time: crdt.Timestamp{Wall: maptest.Start - int64(time.Minute)}, Member: "self"}
	earlier := maptest.Restarted(t, maptest.New(policy.Options{}), crdt.Entry{Key: maptest.Number(1), Value: maptest.Number(1), Version: old}, restore.Standing{}).Start.Close()
	past := restore.Past{Store: reconcile.NewStore(maptest.HashShape), Earlier: &earlier}
	m := reconcile.Open(maptest.HashShape, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed(), past, restore.Opening{})
	m.ImportTime = crdt.Found(maptest.Start)
	m.Reveal(maptest.Number(2), maptest.Number(2), m.Conns.Preexisting.VersionOf(maptest.Number(1)), maptest.Start)
	if e, known := m.Store.Get(maptest.Number(2)); !known || !e.Version.Time.IsPreexisting() {
		t.Errorf("got %+v, want a found entry", e)
	}
}

// TestPreexistingBeforeTheRole lets an agent that has no saved state and no role yet send a
// pre-existing element. Another member answers that the key was deleted. The element must stay only
// if it has had a recent packet. Its version must remain pre-existing, so that it overwrites no
// other host's write.
func TestPreexistingBeforeTheRole(t *testing.T) {
	for at, stays := range map[time.Duration]bool{-30 * time.Second: true, -30 * time.Minute: false, time.Hour: false} {
		m, now := maptest.New(policy.Options{OneHost: true, Pair: true, Refresh: 5 * time.Second, Expire: time.Minute}), maptest.Start
		same := func(to, value []byte) []byte { return append(to, value...) }
		m.SetFields(policy.Fields{Normal: same, Steady: same, Later: func(_, _ []byte) (int64, time.Duration) { return now + int64(at), 0 }})
		m.StandBy(now, now)
		m.ImportTime = crdt.Found(now)
		m.Conns.Preexisting.Import(maptest.Number(1), engine.Element(maptest.Number(2)))
		found, _ := m.Store.Get(maptest.Number(1))
		if _, _, err := m.Receive(new(m.Conns.TombstoneFor(found, now)), "other", false, now+int64(time.Second)); err != nil {
			t.Fatal(err)
		}
		if e, _ := m.Store.Get(maptest.Number(1)); e.Deleted == stays || !e.Version.Time.IsPreexisting() {
			t.Errorf("with a time of %v from now: %+v", at, e)
		}
	}
}
