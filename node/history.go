package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/history"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// staleLoss is the age from which another member's change counts for no purge. The members that were
// there have reported it.
const staleLoss = time.Hour

// histories is the feature that records what the changes of lists replace, and that reports purges.
type histories struct {
	host    feature.Host
	table   *table
	disk    *stateDir
	cluster func() *gossip.Cluster

	archive     *history.Archive // archive is nil until a state directory is open.
	maps        map[*feature.Map]*listChanges
	reachesMost bool
}

// listChanges follows the merges into the store of one list.
type listChanges struct {
	of       *histories
	binding  *binding
	entries  string            // entries is binding.entries, which changes with the layout.
	recorder *history.Recorder // recorder is nil if the map has no history.
	purges   history.Purges
	purge    history.Purge // purge is what the board shows.

	filled     bool
	unfilledAt int64 // unfilledAt is the wall time at which the map was last seen unfilled.
	mayAsk     bool  // The next merge begins an iteration, so the map may have been filled since.

	now, wall int64 // These are the times of the latest tick.
}

func (f *histories) Subscribe(on *feature.Hooks) {
	f.maps = make(map[*feature.Map]*listChanges)
	on.Begun.Add(f.follow)
	on.Removed.Add(f.unfollow)
	on.Saved.Add(func(m *feature.Map, _ reconcile.Ready) {
		if l := f.maps[m]; l != nil {
			l.mayAsk = true
		}
	})
	on.Tick.Add(f.tick)
	on.Maintain.Add(f.maintain)
}

func (f *histories) wall() int64 { return f.host.Wall(f.host.Now()) }

// follow brings the feature in line with a map's options and store.
func (f *histories) follow(m *feature.Map) {
	b := f.table.bindingOf(m)
	l := f.maps[m]
	isList := m.State.List.HasHistory() && b.conversion == nil
	if l != nil && (l.entries != b.entries || !isList) {
		f.unfollow(m)
		l = nil
	}
	if !isList {
		return
	}
	if l == nil {
		l = &listChanges{of: f, binding: b, entries: b.entries, unfilledAt: f.wall(), mayAsk: true, now: f.host.Now(), wall: f.wall()}
		f.maps[m] = l
	}
	m.State.Store.OnMerge(l.merged)
	switch wanted := f.disk.inUse() && m.History != option.HistoryOff; {
	case wanted && l.recorder == nil:
		l.record()
	case !wanted:
		l.stopRecording()
	}
	if l.recorder != nil {
		l.recorder.KeepNewValues(m.Expire > 0 || m.Shape.Evicts() || m.HasFields())
	}
}

func (f *histories) unfollow(m *feature.Map) {
	if l := f.maps[m]; l != nil {
		m.State.Store.OnMerge(nil)
		l.stopRecording()
		delete(f.maps, m)
		f.host.Board.Clear(status.CodePurge, m.Name)
	}
}

func (f *histories) openArchive() *history.Archive {
	if f.archive == nil {
		f.archive = history.Open(f.disk.dir.FS(), history.Cap, f.wall, f.disk.dir.Go)
	}
	return f.archive
}

func (f *histories) tick(int64) {
	f.reachesMost = len(f.maps) == 0 || f.cluster().ReachesMost()
	if !f.disk.inUse() {
		return
	}
	var without []string
	for _, c := range f.host.Targets() {
		if c.History == option.HistoryOff {
			without = append(without, c.Name)
		}
	}
	f.openArchive().Tidy(without)
}

func (f *histories) maintain(_ context.Context, m *feature.Map, now int64) {
	f.follow(m) // A reload, or the types of another map, can change whether the map has a history.
	l := f.maps[m]
	if l == nil {
		return
	}
	l.now, l.wall = now, f.host.Wall(now)
	l.touch()
	l.reportPurge()
	if l.recorder == nil {
		return
	}
	l.recorder.Flush()
	if cause := l.recorder.Trouble(); cause != nil {
		f.host.Board.Track(finding.HistoryIncomplete(m.Name, cause))
	} else {
		f.host.Board.Clear(status.CodeHistoryIncomplete, m.Name)
	}
}

// close writes the last changes. The event loop has ended.
func (f *histories) close() {
	for _, l := range f.maps {
		if l.recorder != nil {
			l.recorder.Touch(false)
			l.recorder.Close()
		}
	}
}

func (l *listChanges) record() {
	b := l.binding
	store := b.State.Store
	l.recorder = l.of.openArchive().Record(history.Map{Name: b.Name, Store: store, StoreName: b.entries,
		KeyBytes: b.Shape.KeyBytes, ValueBytes: b.Shape.ValueBytes, InTouchAt: store.Progress().Seen(l.of.host.Self)})
	if l.filled {
		l.recorder.Filled(l.of.wall())
	}
}

func (l *listChanges) stopRecording() {
	if l.recorder != nil {
		l.recorder.Close()
		l.recorder = nil
		l.of.host.Board.Clear(status.CodeHistoryIncomplete, l.binding.Name)
	}
}

// askFilled reports whether the map holds what the cluster knows. Each iteration that merges asks
// until it does, so the store is still as it was at the last refusal, and the history begins there.
func (l *listChanges) askFilled() bool {
	b := l.binding
	l.mayAsk = false
	isImporting := b.Stage == feature.Bound || b.Stage == feature.Importing
	isFilled := l.of.cluster() != nil && l.of.host.Filled(b.Name)
	switch {
	case l.filled:
	case isImporting || !isFilled:
		l.unfilledAt = l.of.wall()
	default:
		l.filled = true
		if l.recorder != nil {
			l.recorder.Filled(l.unfilledAt)
		}
	}
	return isFilled
}

// touch tells the recorder whether this member gets the cluster's changes.
func (l *listChanges) touch() {
	isFilled := l.askFilled()
	l.mayAsk = true
	if l.recorder != nil {
		l.recorder.Touch(isFilled && l.of.reachesMost)
	}
}

// merged is the store's hook.
func (l *listChanges) merged(slot crdt.Slot, was, is *crdt.Entry) {
	if !l.filled && l.mayAsk {
		l.askFilled()
	}
	if !l.binding.State.List.IsChange(was, is) {
		if l.recorder != nil {
			l.recorder.Pass(is.Version.Time)
		}
		return
	}
	c := history.Change{Was: was, Is: is}
	if l.recorder != nil {
		l.recorder.Add(slot, c)
	}
	isStale := time.Duration(l.wall-is.Version.Time.Wall) > staleLoss && is.Version.Member != l.of.host.Self
	_, wasFound := was.Version.Time.FoundAt()
	isFill := !l.filled && wasFound // A host that joins loses the elements that it has brought along.
	if !isFill && !isStale {
		l.purges.Add(l, slot, c)
	}
}

// Entries implements history.List.
func (l *listChanges) Entries() int {
	entries, _ := l.binding.State.Store.Len()
	return entries
}

// Digest implements history.List.
func (l *listChanges) Digest(e *crdt.Entry) uint32 { return l.binding.State.List.Digest(e) }

// IsRoutine implements history.List.
func (l *listChanges) IsRoutine(was, is *crdt.Entry) bool {
	return l.binding.State.List.IsRoutine(was, is, l.now)
}

func (l *listChanges) reportPurge() {
	b, board := l.binding, l.of.host.Board
	purge := l.purges.Current(l.wall)
	fight, _ := b.State.Fights.Current(l.now)
	if purge == nil || fight.Deletes { // Each round of a fight may look like a purge.
		board.Clear(status.CodePurge, b.Name)
		return
	}
	l.purge = *purge
	since := purge.Since
	mayWrite := b.Direction != DirectionReceive && b.Direction != DirectionSend
	canUndo := mayWrite && l.recorder != nil && l.recorder.Begins() <= purge.First
	if canUndo {
		since = max(since, l.recorder.Begins())
	}
	board.Track(finding.Purged(b.Name, purge.Members, purge.Lost, purge.Entries, time.Unix(0, since), canUndo))
}
