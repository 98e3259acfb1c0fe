package rehearsal

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/node/status"
)

// Under traffic, some entry is always in flight, and a cleanup on this host has often just deleted
// a copy that the agent writes again. No configuration prevents these brief gaps, so the verdict is
// no only if an entry stays missing.

const (
	// maxWait is how long a rehearsal waits for one kind of obstacle to clear. It covers several
	// scans and polls.
	maxWait = 15 * time.Second
	// steady is how long a restored element must stay in the map, because a cleanup that keeps
	// deleting it does break its connection.
	steady = 2 * time.Second
	// The pause between two checks doubles from firstPause to longestPause.
	firstPause, longestPause = 16 * time.Millisecond, 256 * time.Millisecond
)

// await repeats check until it returns false or an error, or until maxWait has passed since began.
// It returns the last result.
func await(ctx context.Context, began time.Time, check func() (left bool, err error)) (left bool, err error) {
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		left, err = check()
		if !left || err != nil || time.Since(began) >= maxWait {
			return left, err
		}
		if err := throttle.Sleep(ctx, pause); err != nil {
			return left, err
		}
	}
}

// postponed is a connection whose obstacle may be temporary: one of its elements is in the store,
// but not in the kernel map.
type postponed struct {
	of      *tally
	mapName string
	key     []byte    // key is that of the connection's first element.
	why     cause     // why is the latest obstacle.
	seen    time.Time // seen is when a check last found an obstacle.
}

// postpone queues the connection in r.path for awaitPostponed if its obstacle may be temporary, and
// reports whether it did.
func (r *run) postpone(t *tally, why cause) bool {
	mayBeTemporary := why.kind == status.ObstacleRemoved || why.kind == status.ObstacleLate
	wasAwaited := slices.ContainsFunc(r.path, func(e element) bool { return e.late }) // awaitLate has already waited for late entries.
	if !mayBeTemporary || len(r.postponed) >= maxLate || wasAwaited {
		return false
	}
	first := r.path[0]
	r.postponed = append(r.postponed, postponed{t, first.in.Name, bytes.Clone(first.entry.Key), why, time.Now()})
	return true
}

// awaitPostponed counts each postponed connection once its obstacle has cleared, or when the wait
// times out.
//
// A connection that its owner deletes during the wait is normally left out, because this host's
// cleanup was merely earlier. If most connections of a map are deleted before their copies are
// restored, they count as lost.
func (r *run) awaitPostponed(ctx context.Context) error {
	ended := make(map[string][]postponed)
	_, err := await(ctx, time.Now(), func() (bool, error) {
		var left []postponed
		for chunk := range slices.Chunk(r.postponed, chunkKeys/maxElements) {
			if err := r.read(ctx, func() {
				for _, p := range chunk {
					switch first, exists := r.firstElement(p); {
					case !exists:
						ended[p.mapName] = append(ended[p.mapName], p)
					case r.recheck(&p, first):
						p.of.add(cause{}, 1)
					default:
						left = append(left, p)
					}
				}
			}); err != nil {
				return false, err
			}
		}
		r.postponed = left
		return len(left) > 0, nil
	})
	for name, all := range ended {
		if len(all) >= sample.FewElements && 2*len(all) > r.begins[name] {
			r.postponed = append(r.postponed, all...)
		}
	}
	for _, p := range r.postponed {
		p.of.add(p.why, 1)
	}
	return err
}

// firstElement returns the element with which a postponed connection begins, unless the connection
// has ended.
func (r *run) firstElement(p postponed) (first element, exists bool) {
	first.in = r.mapNamed(p.mapName)
	if first.in.Store == nil { // A reload has removed the map.
		return first, false
	}
	store := first.in.Store
	first.slot, exists = store.Find(p.key)
	if !exists {
		return first, false
	}
	first.entry, _ = store.At(first.slot)
	return first, !first.entry.Deleted && !store.IsOld(first.slot, first.entry) && !store.IsOver(first.slot)
}

// recheck reports whether the obstacle of a postponed connection has cleared.
func (r *run) recheck(p *postponed, first element) bool {
	if why := r.trace(p.of, first); why.kind != "" {
		p.why = why
		p.seen = time.Now()
		return false
	}
	return p.why.kind == status.ObstacleLate || time.Since(p.seen) >= steady
}

// awaitBehind waits for the other live members to work off the keys that they report as pending,
// because their latest changes may be missing here until then. It records in tally.behind how many
// keys remain.
func (r *run) awaitBehind(ctx context.Context) error {
	_, err := await(ctx, time.Now(), func() (left bool, _ error) {
		for _, m := range r.view.Members() {
			t := r.tallies[m.Node]
			if t == nil || m.Name != t.member.Name || t.State != gossip.StateAlive {
				continue
			}
			for name := range t.member.Missing {
				// Entries that only wait for capacity in the member's kernel map are left out. Its
				// programs cannot have used them.
				keys := m.Missing[name].Waiting - m.Room[name].Waiting
				if before, checked := t.behind[name]; !checked || before > 0 {
					t.behind[name] = keys
					left = left || keys > 0
				}
			}
		}
		return left, nil
	})
	return err
}

// awaitHealthy waits for this host to become healthy and ready, which takes a moment after a
// reload. It does not wait if an obstacle has already decided a rehearsal.
func (r *run) awaitHealthy(ctx context.Context) error {
	unwell := func() bool { return len(r.host.Findings.With(status.Unhealthy|status.NotReady)) > 0 }
	for _, t := range r.tallies {
		if len(t.ends) > 0 || !unwell() {
			return nil
		}
	}
	_, err := await(ctx, time.Now(), func() (bool, error) {
		now, err := r.view.Host(ctx)
		r.host.Findings = now.Findings
		return unwell(), err
	})
	return err
}
