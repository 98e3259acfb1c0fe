package rehearsal

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/throttle"
)

// Under traffic, some entry is always in flight, and a cleanup on this host has often just deleted a copy that the agent
// writes again. A crash loses such connections whatever the configuration says, so only an obstacle that lasts is a no.

const (
	// patience is how long a rehearsal waits in all for obstacles to pass. It covers several scans and polls.
	patience = 15 * time.Second
	// steady is how long a restored element must stay, because a cleanup that keeps deleting it does end its connection.
	steady = 2 * time.Second
	// The pause between two checks doubles from firstPause to longestPause.
	firstPause, longestPause = 16 * time.Millisecond, 256 * time.Millisecond
)

// await repeats check until it finds nothing left, or the rehearsal has used up its patience. It returns the last result.
func (r *run) await(ctx context.Context, check func() (left bool, err error)) (left bool, err error) {
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		began := time.Now()
		if left, err = check(); !left || err != nil || r.waited >= patience {
			return left, err
		}
		if err := throttle.Sleep(ctx, pause); err != nil {
			return left, err
		}
		r.waited += time.Since(began)
	}
}

// unsettled is a connection whose obstacle may pass: one of its elements is in the store, and not in the kernel map.
type unsettled struct {
	of      *tally
	mapName string
	key     []byte        // key is that of its first element.
	why     cause         // why is the latest obstacle.
	seen    time.Duration // seen is the value of run.waited when there last was an obstacle.
}

// postpone leaves the connection in r.path to awaitUnsettled if its obstacle may pass, and reports whether it did.
func (r *run) postpone(t *tally, why cause) bool {
	if why.kind != KindRemoved && why.kind != KindLate || len(r.unsettled) >= maxLate ||
		slices.ContainsFunc(r.path, func(e element) bool { return e.late }) { // awaitLate has waited for these.
		return false
	}
	first := r.path[0]
	r.unsettled = append(r.unsettled, unsettled{of: t, mapName: first.in.Name, key: bytes.Clone(first.entry.Key), why: why, seen: r.waited})
	return true
}

// awaitUnsettled counts the postponed connections, each once it is complete or the patience is used up.
func (r *run) awaitUnsettled(ctx context.Context) error {
	_, err := r.await(ctx, func() (bool, error) {
		var left []unsettled
		for chunk := range slices.Chunk(r.unsettled, chunkKeys/maxElements) {
			if err := r.read(ctx, func() {
				for _, u := range chunk {
					if !r.settle(&u) {
						left = append(left, u)
					}
				}
			}); err != nil {
				return false, err
			}
		}
		r.unsettled = left
		return len(left) > 0, nil
	})
	for _, u := range r.unsettled {
		u.of.add(u.why, 1)
	}
	return err
}

// settle checks a postponed connection again, and reports whether it has ended or has been counted as going on.
func (r *run) settle(u *unsettled) bool {
	m := r.mapNamed(u.mapName)
	if m.Store == nil { // A reload has removed the map.
		return true
	}
	slot, known := m.Store.Find(u.key)
	if !known {
		return true
	}
	e, _ := m.Store.At(slot)
	if e.Deleted || m.Store.IsOld(slot, e) || m.Store.IsOver(slot) {
		return true
	}
	switch why := r.trace(u.of, element{in: m, slot: slot, entry: e}); {
	case why.kind != "":
		u.why, u.seen = why, r.waited
	case u.why.kind == KindLate || r.waited-u.seen >= steady:
		u.of.add(cause{}, 1)
		return true
	}
	return false
}

// awaitBehind gives the agents of living members the time to finish the keys that they were processing.
func (r *run) awaitBehind(ctx context.Context) error {
	_, err := r.await(ctx, func() (left bool, _ error) {
		for _, m := range r.view.Members() {
			t := r.tallies[m.Node]
			if t == nil || m.Name != t.member.Name || t.State != gossip.StateAlive {
				continue
			}
			for name := range t.member.Missing {
				// Entries that do not fit into the member's map are not the ones that its programs use.
				keys := m.Missing[name].Waiting - m.Room[name].Waiting
				if before, checked := t.behind[name]; !checked || before > 0 {
					t.behind[name], left = keys, left || keys > 0
				}
			}
		}
		return left, nil
	})
	return err
}
