package node

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/throttle"
)

// Of the entries that are not here yet, a rehearsal remembers this many of a map, and counts the others.
const mostLate = 64 << 10

// lateEntries are those that the other member has and this one lacks.
type lateEntries struct {
	missing map[string]crdt.Entry // by key
	older   map[string]crdt.Entry // this member has an older one
	more    int                   // beyond mostLate
	oldest  int64                 // wall: when the first of them was written
}

// After arrival, an entry that was on its way counts as late.
const arrival = time.Second

// askLate finds out which entries of a living member are not here yet.
func (r *rehearsal) askLate(ctx context.Context, t *tally) error {
	if t.State != gossip.StateAlive {
		return nil
	}
	for _, c := range r.order {
		x, found, err := r.n.cluster.Compare(ctx, c.Name, t.Host)
		if err == nil && found {
			err = r.compare(ctx, t, c.Name, x)
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, ErrStopped):
			return err
		case err != nil:
			t.ends[cause{c.Name, ObstacleBehind, err.Error()}] = 0
		}
	}
	return nil
}

// compare notes the entries of one map that are not here yet.
func (r *rehearsal) compare(ctx context.Context, t *tally, name string, x *gossip.Comparison) error {
	var digests []uint64
	if err := r.on(ctx, name, func(b *binding) { digests = b.Store.BucketDigests() }); err != nil {
		return err
	}
	for bucket := range digests {
		if digests[bucket] == x.Digests[bucket] {
			continue
		}
		for from, more := crdt.Slot(0), true; more; {
			chunk, err := x.Bucket(ctx, bucket, from)
			if err != nil {
				return err
			}
			from, more = chunk.Next, chunk.More
			for some := range slices.Chunk(chunk.Entries, diffKeys) {
				if err := r.on(ctx, name, func(b *binding) { t.addLate(b, some) }); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// newer reports whether e has won over what this member has of its key, or would win.
func newer(b *binding, e crdt.Entry) (lacks, older bool) {
	slot, known := b.Store.Find(e.Key)
	if !known {
		return true, false
	}
	cur, _ := b.Store.At(slot)
	older = e.Compare(cur) > 0
	return older && cur.Deleted, older && !cur.Deleted
}

func (t *tally) addLate(b *binding, entries []crdt.Entry) {
	for _, e := range entries {
		if e.Deleted || e.Version.Member != t.Host {
			continue
		}
		lacks, older := newer(b, e)
		if !lacks && !older {
			continue
		}
		late := t.late[b.Name]
		if late == nil {
			late = &lateEntries{missing: make(map[string]crdt.Entry), older: make(map[string]crdt.Entry)}
			t.late[b.Name] = late
		}
		e.Key, e.Value = bytes.Clone(e.Key), bytes.Clone(e.Value)
		switch {
		case len(late.missing)+len(late.older) >= mostLate:
			if lacks {
				late.more++
			}
		case lacks:
			late.missing[string(e.Key)] = e
		default:
			late.older[string(e.Key)] = e
		}
	}
}

// awaitLate gives entries that were on their way the time to arrive.
func (r *rehearsal) awaitLate(ctx context.Context) error {
	for wait := arrival / 64; wait < arrival; wait *= 2 {
		left := false
		for _, t := range r.tallies {
			for name, late := range t.late {
				if err := r.on(ctx, name, late.removeArrived); err != nil {
					return err
				}
				left = left || len(late.missing)+len(late.older) > 0
			}
		}
		if !left {
			return nil
		}
		if err := throttle.Sleep(ctx, wait); err != nil {
			return err
		}
	}
	return nil
}

func (l *lateEntries) removeArrived(b *binding) {
	l.oldest = 0
	for _, entries := range []map[string]crdt.Entry{l.missing, l.older} {
		for key, e := range entries {
			if lacks, older := newer(b, e); !lacks && !older {
				delete(entries, key)
			} else if at := writtenAt(e); l.oldest == 0 || at < l.oldest {
				l.oldest = at
			}
		}
	}
}

// writtenAt returns when an entry was written, or found by an agent (wall).
func writtenAt(e crdt.Entry) int64 {
	if at, found := e.Version.Time.FoundAt(); found {
		return at
	}
	return e.Version.Time.Wall
}

// walkLate counts the connections that begin in a map with an entry that is not here yet.
func (r *rehearsal) walkLate(ctx context.Context, name string) error {
	for _, t := range r.tallies {
		late := t.late[name]
		if late == nil {
			continue
		}
		for keys := range slices.Chunk(slices.Collect(maps.Keys(late.missing)), diffKeys) {
			if err := r.on(ctx, name, func(b *binding) {
				for _, key := range keys {
					if e := late.missing[key]; e.Key != nil { // else it is part of another connection
						r.count(t, piece{b: b, entry: e, absent: true})
					}
				}
			}); err != nil {
				return err
			}
		}
		t.add(cause{name, ObstacleLate, ""}, late.more)
	}
	return nil
}
