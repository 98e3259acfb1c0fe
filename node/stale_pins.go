package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	staleCheckInterval = 5 * time.Second
	// staleCheckRetry is the delay after the kernel has refused to list programs. A refusal tends
	// to last, and security modules log each one.
	staleCheckRetry = 10 * time.Minute
)

// stalePins is the feature that lists the programs. It notices when a program was reloaded with a
// new map, while the pin keeps the old one, and passes each listing to programLoss and to proofs. The check runs
// in the background, so a health check waits for nothing and needs no privilege.
type stalePins struct {
	loop   *loop.Loop
	log    *slog.Logger
	clock  *clocks
	maps   *table
	kernel mapwatch.Kernel
	loss   *programLoss
	proofs *proofs
	report func() // report passes the stale maps to the cluster, from which the status reads them.

	due     int64 // The next check for stale maps is due at this boot time.
	boundAt int64 // boundAt is the boot time at which a kernel map was last bound.
	running bool
}

func (sp *stalePins) Subscribe(on *feature.Hooks) {
	on.Opened.Add(sp.listFirst)
	on.Begun.Add(sp.noteBound)
	on.Reloaded.Add(func(context.Context) {
		sp.loss.forgetRemoved()
		sp.loss.save()
	})
	on.Maintain.Add(sp.maintain)
	on.Tick.Add(sp.watchForPrograms)
}

// watchForPrograms starts a listing in each tick while a new program could hold a map back.
func (sp *stalePins) watchForPrograms(now int64) {
	if !sp.running && sp.loss.hasListing() && len(sp.proofs.watched()) > 0 {
		sp.check(now)
	}
}

// listFirst lists the programs before the Node answers anything, so that a host whose program has
// died meanwhile is never fit. The event loop saves the result when it starts.
func (sp *stalePins) listFirst() {
	programs, err := sp.kernel.Programs()
	if err != nil { // The first check logs the error.
		return
	}
	sp.loss.take(programs, audit.InUse(sp.kernel, programs, sp.expectedIDs()))
}

func (sp *stalePins) noteBound(m *feature.Map) {
	b := sp.maps.bindingOf(m)
	b.staleBy = 0
	sp.boundAt = sp.clock.now()
	sp.loss.show(b)
}

// maintain starts a listing if one is due. A map that awaits a program gets a listing in each tick:
// a reloaded program should end the verdict soon, and a new loader may die within seconds.
func (sp *stalePins) maintain(_ context.Context, m *feature.Map, now int64) {
	b := sp.maps.bindingOf(m)
	sp.loss.show(b)
	if sp.running || b.Kernel == nil {
		return
	}
	isNew := now-sp.boundAt < int64(staleCheckInterval) && !sp.maps.hadProgram(b)
	awaitsProgram := sp.loss.isLost(b) || (isNew && sp.loss.hasListing())
	if now >= sp.due || awaitsProgram {
		sp.check(now)
	}
}

// check lists the programs beside the event loop. It looks for stale maps only if that is due,
// because a new pin looks stale until its loader has loaded the program.
func (sp *stalePins) check(now int64) {
	findsStale := now >= sp.due
	var shapes []mapwatch.Shape
	for b := range sp.maps.withKernel() {
		if findsStale && !option.HasInner(b.MapConfig) {
			shapes = append(shapes, writtenShape(b))
		}
	}
	expected := sp.expectedIDs()
	sp.running = true
	sp.loop.Go(func() {
		programs, err := sp.kernel.Programs()
		if err != nil {
			sp.log.Debug("stale pins and lost programs cannot be detected", "error", err)
		}
		replaced := audit.Replacements(sp.kernel, programs, shapes)
		inUse := audit.InUse(sp.kernel, programs, expected)
		_ = sp.loop.Call(context.Background(), func() { // The call fails only after the Node has stopped.
			sp.running = false
			if findsStale {
				sp.due = now + int64(staleCheckInterval)
			}
			if err != nil { // A failed listing proves nothing, so the verdicts stay.
				if !sp.loss.hasListing() {
					sp.due = now + int64(staleCheckRetry)
				}
				return
			}
			if findsStale {
				sp.mark(replaced)
			}
			sp.proofs.noticePrograms(programs)
			sp.loss.take(programs, inUse)
			sp.loss.save()
		})
	})
}

// expectedIDs returns the kernel maps that are worth a search in outer maps: inner maps, and maps
// that would otherwise count as having lost their program.
func (sp *stalePins) expectedIDs() (ids []uint32) {
	for b := range sp.maps.withKernel() {
		if option.HasInner(b.MapConfig) || sp.maps.hadProgram(b) {
			ids = append(ids, writtenID(b))
		}
	}
	return ids
}

// mark records for each map which other kernel map the programs use in its place, if any. It
// reports a change at once, so that a host is not fit between its lost program and its stale map.
func (sp *stalePins) mark(replaced map[uint32]audit.Replacement) {
	changed := false
	for b := range sp.maps.withKernel() {
		if option.HasInner(b.MapConfig) {
			continue
		}
		by, stale := replaced[writtenID(b)]
		if stale && b.staleBy == 0 {
			sp.log.Warn("a program uses another kernel map than the replicated one: "+finding.StaleRemedyFor(b.Target),
				"map", b.Name, "target", b.Target, "program", by.Program, "id", by.ID)
		}
		changed = changed || b.staleBy != by.ID
		b.staleBy = by.ID
	}
	if changed {
		sp.report()
	}
}

// writtenShape returns the shape of the kernel map at the target, with that map's real ID. If the
// option into adds fallback maps, HostShape describes them all as one map, under an ID that the
// kernel does not know.
func writtenShape(b *binding) mapwatch.Shape {
	s := b.HostShape()
	s.ID = writtenID(b)
	s.Target = b.Target
	return s
}

// writtenID returns the ID of the kernel map at the target, or of the first of its inner maps.
func writtenID(b *binding) uint32 { return b.Kernel.IDs()[0] }
