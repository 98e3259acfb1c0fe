package node

import (
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// programLoss notices that a kernel map had a program and has none now, which makes the host unfit
// unless a later program has taken its place. stalePins gives it the listings of the programs. Only the event loop uses it after New.
//
// HAZARD: a program is loaded and gone again between two listings, or while no agent runs. Its map
// then looks like one that never had a program, and the host stays fit.
type programLoss struct {
	board *finding.Board
	maps  *table
	disk  metaWriter
	boot  func() string // boot returns the kernel's boot ID.

	inUse   map[uint32]bool // inUse has the kernel maps that programs used at the last listing. It is nil before the first one.
	seen    map[string]bool // seen names the maps that had a program during this run.
	unsaved bool            // unsaved means that table.used has changed since the state was written.
}

// usedMaps has, by map name, the kernel map that a program was seen to use. It is part of the state.
type usedMaps map[string]usedMap

type usedMap struct {
	kernelMapID
	// Program is the ID of the latest program that used the map, and With names the other maps of all
	// that did. Releases up to 0.9.0 write neither.
	Program uint32   `json:"program,omitempty"`
	With    []string `json:"with,omitempty"`
}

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
		f := finding.ProgramGone(b.Name)
		if pl.seen[b.Name] { // An earlier loss must not stop an upgrade of the agents.
			f.Severity |= status.BlocksRollout
		}
		pl.board.Set(f)
	} else {
		pl.board.Clear(status.CodeProgramGone, b.Name)
	}
}

// take makes programs and inUse the last listing. Call save next, once the state can be written.
func (pl *programLoss) take(programs []mapwatch.Program, inUse map[uint32]bool) {
	pl.inUse = inUse
	pl.forgetRemoved()
	names := make(map[uint32]string)
	for b := range pl.maps.withKernel() {
		names[writtenID(b)] = b.Name
	}
	users := usersByMap(programs, names)
	for b := range pl.maps.withKernel() {
		_, wanted := pl.maps.target(b.Name)
		was := pl.maps.used[b.Name]
		hasSuccessor := slices.ContainsFunc(was.With, func(name string) bool { return users[name].Program > was.Program })
		switch now := users[b.Name]; {
		case wanted && inUse[writtenID(b)]:
			pl.seen[b.Name] = true
			pl.board.Clear(status.CodeProgramReplaced, b.Name)
			now.kernelMapID = kernelMapID{pl.boot(), writtenID(b)}
			pl.maps.used[b.Name] = now
			pl.unsaved = pl.unsaved || now.kernelMapID != was.kernelMapID || now.Program != was.Program || !slices.Equal(now.With, was.With)
		case pl.isLost(b) && hasSuccessor:
			delete(pl.maps.used, b.Name)
			pl.unsaved = true
			pl.board.Set(finding.ProgramReplaced(b.Name))
		}
		pl.show(b)
	}
}

// usersByMap returns the fields Program and With for each map that a program uses. names has the names
// of the replicated kernel maps.
func usersByMap(programs []mapwatch.Program, names map[uint32]string) usedMaps {
	users := make(usedMaps)
	for _, p := range programs {
		var own []string
		for _, m := range p.Maps {
			if name, replicated := names[m.ID]; replicated {
				own = append(own, name)
			}
		}
		for _, name := range own {
			with := slices.DeleteFunc(slices.Concat(users[name].With, own), func(other string) bool { return other == name })
			slices.Sort(with)
			users[name] = usedMap{Program: max(users[name].Program, p.ID), With: slices.Compact(with)}
		}
	}
	return users
}

// forgetRemoved forgets the maps that have left the configuration.
func (pl *programLoss) forgetRemoved() {
	before := len(pl.maps.used)
	maps.DeleteFunc(pl.maps.used, func(name string, _ usedMap) bool {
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
