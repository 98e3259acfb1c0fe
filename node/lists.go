package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// listWarnings is the feature that warns when a map such as a blocklist is going to lose its
// entries, and when hosts fight over its keys. See reconcile.List and reconcile.Fights.
type listWarnings struct {
	board  *finding.Board
	self   string
	modeOf func(*feature.Map) mapwatch.Mode
	maps   map[*feature.Map]listHistory
}

// listHistory is what operators and programs have lately done to one map.
type listHistory struct {
	loaded       bool      // An operator loads lists into the map, so the advice to do that is left out.
	loadsRefused uint64    // A good load clears the finding, although it may be that of another list.
	refusedAt    time.Time // refusedAt is when the agent last refused a load.
}

func (f *listWarnings) Subscribe(on *feature.Hooks) {
	f.maps = make(map[*feature.Map]listHistory)
	on.Removed.Add(func(b *feature.Map) { delete(f.maps, b) })
	on.Maintain.Add(f.maintain)
}

func (f *listWarnings) maintain(_ context.Context, b *feature.Map, now int64) {
	f.checkRenewals(b)
	fight, fighting := b.State.Fights.Current(now)
	if fighting {
		key := inspect.KeyText(b.Kernel, b.DeclaredKey(), fight.Example)
		f.board.Track(finding.Fight(b.Name, f.self, fight.Members, fight.Deletes, fight.Values), "key", key)
	} else {
		f.board.Clear(status.CodeFight, b.Name)
	}
}

// checkRenewals posts whether the option expire would delete entries that a program renews.
func (f *listWarnings) checkRenewals(b *feature.Map) {
	mode := f.modeOf(b)
	if mode == "" {
		return
	}
	if !f.maps[b].loaded && b.State.List.MissesRenewals(mode == mapwatch.ModeFexit) {
		f.board.Set(finding.MissedRenewals(b.Name), "capture", mode)
	} else {
		f.board.Clear(status.CodeMissedRenewals, b.Name)
	}
}

// noteLoad records the outcome of a load.
func (f *listWarnings) noteLoad(b *feature.Map, now time.Time, refused bool) {
	l := f.maps[b]
	if refused {
		l.loadsRefused++
		l.refusedAt = now
		f.board.Set(finding.LoadRefused(b.Name, now))
	} else {
		l.loaded = true
		f.board.Clear(status.CodeLoadRefused, b.Name)
		f.board.Clear(status.CodeEntriesDropped, b.Name)
		f.board.Clear(status.CodeMissedRenewals, b.Name)
	}
	f.maps[b] = l
}
