package rehearsal

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/node/status"
)

// maxLate is how many late entries of a map a rehearsal remembers. It only counts the rest.
const maxLate = 64 << 10

// lateEntries are the entries of one map whose traffic the rehearsed member handles, and that have
// not arrived on this host yet.
type lateEntries struct {
	missing map[string]crdt.Entry // missing has the entries that this member lacks, by key. A counted entry is zeroed.
	stale   map[string]crdt.Entry // stale has the entries of which this member has an older version, by key.
	more    int                   // more counts the missing entries beyond maxLate.
	oldest  int64                 // oldest is the wall time at which the oldest of these entries was written.
}

// queryLate queries each live member for the entries whose traffic it handles, and notes those that
// have not arrived here.
func (r *run) queryLate(ctx context.Context) error {
	began := time.Now()
	return r.eachMember(ctx, func(t *tally) {
		if t.State != gossip.StateAlive {
			return
		}
		for _, c := range r.order {
			if t.member.OtherLayouts[c.Name] != "" {
				continue // noteMap reports that the layouts differ.
			}
			var err error
			_, _ = await(ctx, began, func() (bool, error) { // A busy member may miss one query. await fails only if ctx has ended.
				err = r.queryLateIn(ctx, t, c.Name)
				return err != nil, nil
			})
			if err != nil { // If ctx has ended or the replicator has stopped, the rehearsal fails.
				t.note(cause{c.Name, status.ObstacleBehind, err.Error()})
			}
		}
	})
}

func (r *run) queryLateIn(ctx context.Context, t *tally, name string) error {
	delete(t.late, name)
	return r.view.Differing(ctx, t.Host, name, func(entries []crdt.Entry) error {
		for chunk := range slices.Chunk(entries, chunkKeys) {
			if err := r.readMap(ctx, name, func(m *Map) { t.addLate(m, chunk, r.carriers[name]) }); err != nil {
				return err
			}
		}
		return nil
	})
}

// lag reports whether the store is behind the entry e. missing means that the store has no live
// entry for the key, and stale that it has an older version. Both are false if e would lose against
// the store's version.
func lag(s Store, e crdt.Entry) (missing, stale bool) {
	slot, known := s.Find(e.Key)
	if !known {
		return true, false
	}
	have, _ := s.At(slot)
	wins := e.Compare(have) > 0
	return wins && have.Deleted, wins && !have.Deleted
}

func (t *tally) addLate(m *Map, entries []crdt.Entry, carriers gossip.Carriers) {
	for _, e := range entries {
		if e.Deleted || carriers.Of(e.Version.Member) != t.Host {
			continue
		}
		missing, stale := lag(m.Store, e)
		if !missing && !stale {
			continue
		}
		late := t.late[m.Name]
		if late == nil {
			late = &lateEntries{missing: make(map[string]crdt.Entry), stale: make(map[string]crdt.Entry)}
			t.late[m.Name] = late
		}
		e.Key, e.Value = bytes.Clone(e.Key), bytes.Clone(e.Value)
		switch {
		case len(late.missing)+len(late.stale) >= maxLate:
			if missing {
				late.more++
			}
		case missing:
			late.missing[string(e.Key)] = e
		default:
			late.stale[string(e.Key)] = e
		}
	}
}

// awaitLate gives entries that are in flight the time to arrive. An entry that its member has
// deleted or dropped meanwhile may never be sent, so the member is queried again about the entries
// that are left.
func (r *run) awaitLate(ctx context.Context) error {
	removeArrived := func() (left bool, err error) {
		for _, t := range r.tallies {
			for name, late := range t.late {
				if err := r.readMap(ctx, name, late.removeArrived); err != nil {
					return false, err
				}
				left = left || len(late.missing)+len(late.stale)+late.more > 0
			}
		}
		return left, nil
	}
	if left, err := await(ctx, time.Now(), removeArrived); !left || err != nil {
		return err
	}
	before := make(map[*tally]map[string]*lateEntries)
	for _, t := range r.tallies {
		before[t], t.late = t.late, make(map[string]*lateEntries)
	}
	if err := r.queryLate(ctx); err != nil {
		return err
	}
	for _, t := range r.tallies {
		for name, late := range t.late {
			late.keepOnly(cmp.Or(before[t][name], new(lateEntries)))
		}
	}
	_, err := removeArrived()
	return err
}

// keepOnly reduces l to the entries that an earlier query had also reported as not arrived. Newer
// entries are merely in flight. It removes nothing if several entries of the earlier query never
// arrived, because replication is then stalled.
func (l *lateEntries) keepOnly(earlier *lateEntries) {
	isNew := func(key string, _ crdt.Entry) bool {
		return earlier.missing[key].Key == nil && earlier.stale[key].Key == nil
	}
	if len(earlier.missing)+len(earlier.stale)+earlier.more < sample.FewElements {
		maps.DeleteFunc(l.missing, isNew)
		maps.DeleteFunc(l.stale, isNew)
		l.more = 0
	}
}

func (l *lateEntries) removeArrived(m *Map) {
	l.oldest = 0
	for _, entries := range []map[string]crdt.Entry{l.missing, l.stale} {
		for key, e := range entries {
			if missing, stale := lag(m.Store, e); !missing && !stale {
				delete(entries, key)
			} else if at := writtenAt(e); l.oldest == 0 || at < l.oldest {
				l.oldest = at
			}
		}
	}
}

// writtenAt returns the wall time at which an entry was written or, for a pre-existing element,
// first seen by an agent.
func writtenAt(e crdt.Entry) int64 {
	if at, found := e.Version.Time.FoundAt(); found {
		return at
	}
	return e.Version.Time.Wall
}

// walkLate counts the connections whose first element belongs to the named map and has not arrived
// here yet.
func (r *run) walkLate(ctx context.Context, name string) error {
	for _, t := range r.tallies {
		late := t.late[name]
		if late == nil {
			continue
		}
		for keys := range slices.Chunk(slices.Collect(maps.Keys(late.missing)), chunkKeys) {
			if err := r.readMap(ctx, name, func(m *Map) {
				for _, key := range keys {
					if e := late.missing[key]; e.Key != nil {
						r.count(t, element{in: m, entry: e, late: true})
					}
				}
			}); err != nil {
				return err
			}
		}
		t.add(cause{name, status.ObstacleLate, ""}, late.more)
	}
	return nil
}
