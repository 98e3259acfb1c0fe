package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	staleCheckInterval = 5 * time.Second
	// staleCheckRetry is the delay after the kernel has refused to list programs. A refusal tends
	// to last, and security modules log each one.
	staleCheckRetry = 10 * time.Minute
)

// stalePins is the feature that notices when a program was reloaded with a new map, while the pin
// keeps the old one, and when a map has lost its program. The check runs in the background, so a
// health check waits for nothing and needs no privilege.
type stalePins struct {
	loop    *loop.Loop
	log     *slog.Logger
	board   *finding.Board
	maps    *table
	kernel  mapwatch.Kernel
	capture mapwatch.Mode

	due     int64 // The next check is due at this boot time.
	running bool
	// used has the maps that a program has used during this run. It outlives a map's binding, because
	// a loader may pin a map of another layout and then fail.
	used map[namedTarget]bool
}

type namedTarget struct{ name, target string }

func (sp *stalePins) Subscribe(on *feature.Hooks) {
	// An agent that captures by scan drops CAP_PERFMON after New. Only the first listing of
	// programs needs that capability, so it runs here.
	if sp.capture == mapwatch.ModeScan {
		_, _ = sp.kernel.Programs() // The first check logs the error.
	}
	sp.used = make(map[namedTarget]bool)
	on.Rebound.Add(func(m *feature.Map) { sp.maps.bindingOf(m).staleBy = 0 })
	on.Tick.Add(sp.check)
}

// check lists the programs beside the event loop, if that is due.
func (sp *stalePins) check(now int64) {
	if sp.running || now < sp.due {
		return
	}
	var shapes []mapwatch.Shape
	for b := range sp.maps.withKernel() {
		if !option.HasInner(b.MapConfig) {
			shapes = append(shapes, writtenShape(b))
		}
	}
	if len(shapes) == 0 {
		return
	}
	sp.running = true
	sp.loop.Go(func() {
		pause := staleCheckInterval
		programs, err := sp.kernel.Programs()
		if err != nil {
			sp.log.Debug("stale pins cannot be detected", "error", err)
			pause = staleCheckRetry
		}
		replaced := audit.Replacements(sp.kernel, programs, shapes)
		_ = sp.loop.Call(context.Background(), func() { // The call fails only after the Node has stopped.
			sp.running = false
			sp.due = now + int64(pause)
			sp.mark(replaced)
			sp.markUnused(programs, err == nil, shapes)
		})
	})
}

// mark records for each map which other kernel map the programs use in its place, if any. The
// binder reports that to the cluster.
func (sp *stalePins) mark(replaced map[uint32]audit.Replacement) {
	for b := range sp.maps.withKernel() {
		if option.HasInner(b.MapConfig) {
			continue
		}
		by, stale := replaced[writtenShape(b).ID]
		if stale && b.staleBy == 0 {
			sp.log.Warn("a program uses another kernel map than the replicated one: "+finding.StaleRemedyFor(b.Target),
				"map", b.Name, "target", b.Target, "program", by.Program, "id", by.ID)
		}
		b.staleBy = by.ID
	}
}

// markUnused posts a finding for each map that had a program and has none now. listed says whether
// the kernel has listed the programs, and checked has the maps that existed before it did.
func (sp *stalePins) markUnused(programs []mapwatch.Program, listed bool, checked []mapwatch.Shape) {
	inUse := make(map[uint32]bool)
	for _, p := range programs {
		for _, m := range p.Maps {
			inUse[m.ID] = true
		}
	}
	existed := make(map[uint32]bool)
	for _, s := range checked {
		existed[s.ID] = true
	}
	used := make(map[namedTarget]bool)
	for _, c := range sp.maps.targets {
		key := namedTarget{c.Name, c.Target}
		used[key] = sp.used[key]
		b := sp.maps.byName[c.Name]
		lost := false
		if listed && b != nil && b.Kernel != nil {
			id := writtenShape(b).ID
			if !existed[id] {
				continue
			}
			used[key] = used[key] || inUse[id]
			lost = used[key] && !inUse[id] && b.staleBy == 0 // A stale map has a finding of its own.
		}
		if lost {
			sp.board.Set(finding.ProgramGone(c.Name))
		} else {
			sp.board.Clear(finding.CodeProgramGone, c.Name)
		}
	}
	sp.used = used
}

// writtenShape returns the shape of the kernel map at the target, with that map's real ID. If the
// option into adds fallback maps, HostShape describes them all as one map, under an ID that the
// kernel does not know.
func writtenShape(b *binding) mapwatch.Shape {
	s := b.HostShape()
	s.ID = b.Kernel.IDs()[0]
	s.Target = b.Target
	return s
}
