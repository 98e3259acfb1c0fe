package node

import (
	"maps"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

// programLoss notices that a kernel map had a program and has none now, which makes the host unfit.
// stalePins gives it the listings of the programs. Only the event loop uses it after New.
//
// HAZARD: a program is loaded and gone again between two listings, or while no agent runs. Its map
// then looks like one that never had a program, and the host stays fit.
type programLoss struct {
	board *finding.Board
	maps  *table
	disk  metaWriter
	boot  func() string // boot returns the kernel's boot ID.

	inUse   map[uint32]bool // inUse has the kernel maps that programs used at the last listing. It is nil before the first one.
	unsaved bool            // unsaved means that table.used has changed since the state was written.
}

// usedMaps has, by map name, the kernel map that a program was seen to use. It is part of the state.
type usedMaps map[string]kernelMapID

// ofBoot returns the kernel maps of one boot. After a reboot, other maps have the same IDs.
func (u usedMaps) ofBoot(boot string) usedMaps {
	kept := make(usedMaps)
	for name, m := range u {
		if m.Boot != "" && m.Boot == boot {
			kept[name] = m
		}
	}
	return kept
}

// hasListing reports whether the kernel has ever listed the programs for this agent.
func (pl *programLoss) hasListing() bool { return pl.inUse != nil }

// hadProgram reports whether a program has used the present kernel map of b.
func (tb *table) hadProgram(b *binding) bool {
	was, used := tb.used[b.Name]
	return used && b.Kernel != nil && was.ID == writtenID(b)
}

// isLost reports whether b has lost its program. A map that is stale, is replaced or has left its
// target has a finding of its own.
func (pl *programLoss) isLost(b *binding) bool {
	hasOtherFinding := b.gone != nil || b.Replaced || b.staleBy != 0
	return pl.hasListing() && pl.maps.hadProgram(b) && !pl.inUse[writtenID(b)] && !hasOtherFinding
}

// show posts or clears the finding of one map.
func (pl *programLoss) show(b *binding) {
	if pl.isLost(b) {
		pl.board.Set(finding.ProgramGone(b.Name))
	} else {
		pl.board.Clear(status.CodeProgramGone, b.Name)
	}
}

// take makes inUse the last listing. Call save next, once the state can be written.
func (pl *programLoss) take(inUse map[uint32]bool) {
	pl.inUse = inUse
	pl.forgetRemoved()
	for b := range pl.maps.withKernel() {
		_, wanted := pl.maps.target(b.Name)
		if wanted && inUse[writtenID(b)] && !pl.maps.hadProgram(b) {
			pl.maps.used[b.Name] = kernelMapID{pl.boot(), writtenID(b)}
			pl.unsaved = true
		}
		pl.show(b)
	}
}

// forgetRemoved forgets the maps that have left the configuration.
func (pl *programLoss) forgetRemoved() {
	before := len(pl.maps.used)
	maps.DeleteFunc(pl.maps.used, func(name string, _ kernelMapID) bool {
		_, wanted := pl.maps.target(name)
		return !wanted
	})
	if len(pl.maps.used) != before {
		pl.unsaved = true
	}
}

// save writes a change at once, because the agent may be killed together with the loader.
func (pl *programLoss) save() {
	if pl.unsaved {
		pl.unsaved = false
		pl.disk.writeMeta()
	}
}
