package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
	"github.com/mapgossip/mapgossip/node/state"
)

const (
	metaInterval     = 5 * time.Second  // between two writes of stateMeta
	snapshotInterval = time.Minute      // between two attempts at a snapshot
	repairInterval   = 10 * time.Second // between two attempts at a snapshot while the state is not kept
	snapshotSlots    = 4096             // slots written in one turn of the owner
)

// diskState writes what must survive a restart. Only the owner changes its fields. It is nil without a
// state directory: then save, endApply and close do nothing.
type diskState struct {
	dir  *state.Dir
	node string // this member
	loop *loop.Loop
	log  *slog.Logger

	known   []string // addresses of members that the earlier run knew
	cluster []byte   // what it knew of the cluster's identity

	synced   time.Time // when sync was last called
	tried    time.Time // when the last snapshot began
	applying bool      // the kernel may not have every entry that save has written
	syncing  bool
	snapping bool
}

// save writes entries to disk, before the kernel or another member gets them. allLive is that of
// inventory.
func (d *diskState) save(b *binding, slots []crdt.Slot, allLive bool) {
	if d == nil || len(slots) == 0 {
		return
	}
	d.markApplied(allLive) // no write to the kernel is in flight here
	d.applying = true
	for _, slot := range slices.Compact(slices.Sorted(slices.Values(slots))) {
		if e, known := b.Store.At(slot); known {
			d.write(d.dir.Append, b.entries, e, b.Backlog.Standing(slot, e))
		}
	}
	d.flush()
}

// write writes an entry, and what the kernel holds instead if that is older.
func (d *diskState) write(to func(string, crdt.Entry, state.Standing), entries string, e crdt.Entry, s reconcile.Standing) {
	switch {
	case s.Waiting:
		to(entries, e, state.Waiting)
	case s.Outlived:
		to(entries, e, state.Outlived)
		for _, c := range s.Older { // as entries that lose to all others
			to(entries, crdt.Entry{Key: e.Key, Value: c.Value, Deleted: !c.Present, Version: crdt.Version{Member: d.node}}, state.Applied)
		}
	default:
		to(entries, e, state.Applied)
	}
}

// markApplied writes that the kernel has all entries written so far, but for those that
// wait. It does nothing before all maps are live: the earlier run may have ended during an apply.
func (d *diskState) markApplied(allLive bool) {
	if allLive {
		d.dir.AllApplied()
	}
}

func (d *diskState) flush() {
	if err := d.dir.Flush(); err != nil {
		d.log.Error("state is not kept", "error", err)
	}
}

// endApply writes that the kernel has what save has written. No write to the kernel is in flight.
func (d *diskState) endApply(allLive bool) {
	if d != nil && d.applying {
		d.applying = false
		d.markApplied(allLive)
		d.flush()
	}
}

func (d *diskState) writeMeta(meta stateMeta, allLive bool) {
	text, err := meta.encode()
	if err != nil {
		d.log.Error("write state", "error", err)
		return
	}
	d.markApplied(allLive)
	d.dir.Meta(text)
	d.flush()
}

func (d *diskState) syncDue(now time.Time) bool {
	return now.Sub(d.synced) >= metaInterval || now.Before(d.synced)
}

// sync begins to make all that was written survive a power cut, too. It does not block.
func (d *diskState) sync(now time.Time) {
	d.synced = now
	if d.syncing {
		return
	}
	d.syncing = true
	d.loop.Go(func() {
		if err := d.dir.Sync(); err != nil {
			d.log.Error("state is not kept", "error", err)
		}
		_ = d.loop.Call(context.Background(), func() { d.syncing = false })
	})
}

func (d *diskState) snapshotDue(now time.Time) bool {
	pause := snapshotInterval
	if d.dir.Broken() != nil {
		pause = repairInterval
	}
	due := d.tried.IsZero() || now.Sub(d.tried) >= pause || now.Before(d.tried)
	return due && !d.snapping && d.dir.Due()
}

// snapshot begins to write all entries of these maps anew. It does not block.
func (d *diskState) snapshot(ctx context.Context, now time.Time, maps iter.Seq[*binding]) {
	d.tried, d.snapping = now, true
	d.loop.Go(func() {
		if err := d.writeAll(ctx, maps); err != nil && ctx.Err() == nil && !errors.Is(err, ErrStopped) {
			d.log.Error("snapshot of the state; it is tried again", "error", err)
		}
		_ = d.loop.Call(context.Background(), func() { d.snapping = false })
	})
}

// writeAll writes a snapshot, some entries in each turn of the owner. It does not run on the owner.
func (d *diskState) writeAll(ctx context.Context, maps iter.Seq[*binding]) error {
	var s *state.Snapshot
	var err error
	var all []*binding
	var slots []crdt.Slot
	if called := d.loop.Call(ctx, func() {
		if s, err = d.dir.Begin(); err == nil {
			for b := range maps {
				all, slots = append(all, b), append(slots, b.Store.Slots())
			}
		}
	}); called != nil || err != nil {
		return errors.Join(called, err)
	}
	defer s.Abort()
	for i, b := range all {
		for from := crdt.Slot(0); from < slots[i]; from += snapshotSlots {
			if err := d.loop.Call(ctx, func() {
				for slot := from; slot < min(from+snapshotSlots, slots[i]); slot++ {
					if e, known := b.Store.At(slot); known {
						d.write(s.Add, b.entries, e, b.standing(slot, e))
					}
				}
			}); err != nil {
				return err
			}
		}
	}
	return s.Commit()
}

// standing returns what a snapshot says of the kernel's element for an entry.
func (b *binding) standing(slot crdt.Slot, e crdt.Entry) reconcile.Standing {
	if b.stage != live { // every entry waits until the first scan; that is not worth saving
		return reconcile.Standing{Outlived: reconcile.Dropped(e)} // the kernel map may keep the element
	}
	s := b.Backlog.Standing(slot, e)
	if pending, _ := b.Backlog.Lacks(slot); pending && !s.Outlived {
		return reconcile.Standing{Waiting: true}
	}
	return s
}

// close closes the directory. The owner has ended.
func (d *diskState) close() error {
	if d == nil {
		return nil
	}
	return d.dir.Close()
}

// allLive reports whether the first scan of each kernel map is over.
func (n *inventory) allLive() bool {
	for b := range n.withKernel() {
		if b.stage != live {
			return false
		}
	}
	return true
}

// unmet reports whether the earlier run knew more members than are living, and these may still be restarting.
func (n *inventory) unmet(living int, now int64) bool {
	return n.disk != nil && len(n.disk.known) > living && now-n.openedAt < int64(gossip.RestartTime)
}

// maintainState does each second what the state directory needs.
func (n *inventory) maintainState(ctx context.Context) {
	if n.disk == nil {
		return
	}
	now, allLive := n.config.Now(), n.allLive()
	n.disk.endApply(allLive)
	if n.disk.syncDue(now) {
		n.writeMeta()
		n.disk.sync(now)
	}
	if allLive && n.disk.snapshotDue(now) {
		n.writeMeta()
		n.disk.snapshot(ctx, now, n.stores())
	}
}

// writeMeta writes what the next run must know besides the entries.
func (n *inventory) writeMeta() {
	if n.disk == nil {
		return
	}
	boot := n.kernel.Boot()
	kept := stateMeta{Known: n.cluster.Known(), Cluster: n.cluster.Identity(), Host: n.view.Save(boot), Roles: n.roles, Maps: make(map[string]mapMeta, len(n.maps))}
	for b := range n.stores() {
		if _, wanted := n.target(strings.TrimSuffix(b.Name, countsSuffix)); wanted { // else it is leaving for good
			kept.Maps[b.Name] = b.meta(boot)
		}
	}
	n.disk.writeMeta(kept, n.allLive())
}

// meta returns what the next run must know of a map. boot is the kernel's boot ID.
func (b *binding) meta(boot string) mapMeta {
	if b.kernel != nil && b.stage != live && b.saved != nil {
		// The first scan of this kernel map is not over. If the entries were saved as
		// its own, the next run would take what it lacks for deleted.
		return *b.saved
	}
	if b.stage != live || !b.Standby.Vouches() {
		boot = "" // the contents of the kernel map are unknown
	}
	showedUse := ""
	if b.Signs.Last() != 0 {
		showedUse = option.ActivityOptions(b.MapConfig)
	}
	return mapMeta{ShowedUse: showedUse, Type: b.shape.Type, KeyBytes: b.shape.KeyBytes, ValueBytes: b.shape.ValueBytes, Since: b.since,
		Target: b.Target, Entries: &b.entries, Boot: boot, ID: b.shape.ID, Progress: b.Store.Progress().Report(),
		Fields: b.fields, Configured: b.Fields, Types: b.Types, Counters: b.counts.numbers(), Standby: b.Standby.From(),
		Changing: b.Changing(), EvictedNone: b.shape.Evicts() && b.Backlog.Evicted() == 0, Horizon: b.Cache.Horizon()}
}

// takeLastChanges processes the last records, if capture is pinned and goes on without this
// Node. The next run would get those again that were not released, and scan. Owner and cluster
// have ended; the next run finds the entries in the state directory.
func (n *owner) takeLastChanges() {
	if n.disk == nil || n.config.CapturePins == "" || n.cluster == nil || !n.allLive() {
		return
	}
	for batch := range n.watch.Batches() {
		n.takeBatches(0, batch) // a write to the kernel would be captured as a program's
	}
}

// CheckStateDir returns an error if a Node could not use the directory. It does not create
// the directory. It may leave a lock file in it.
func CheckStateDir(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil // New creates it
	}
	unlock, err := state.OS(dir).Lock()
	if err != nil {
		return stateFault(err)
	}
	return unlock()
}

// stateFault returns err, and wraps ErrConfig if the directory can never be used.
func stateFault(err error) error {
	if errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.EROFS) {
		return fmt.Errorf("%w: %w: name a directory that this user can write", ErrConfig, err)
	}
	return err
}

// openState opens the state directory and restores the maps from it.
func (n *inventory) openState() error {
	files := n.config.StateFS
	if files == nil {
		if n.config.StateDir == "" {
			if slices.ContainsFunc(n.configured, func(c option.Parsed) bool { return c.Apply == ApplyTakeover }) {
				n.log.Warn("without state-dir, maps with apply=takeover are on standby after each restart of the agent")
			}
			return nil
		}
		files = state.OS(n.config.StateDir)
	}
	dir, saved, kept, err := openStateDir(files, state.Identity{Node: n.config.Node, Cluster: n.config.Cluster}, n.log)
	if err != nil {
		return stateFault(err)
	}
	n.disk = &diskState{dir: dir, node: n.config.Node, loop: n.loop, log: n.log}
	n.disk.known, n.disk.cluster = kept.Known, kept.Cluster
	if kept.Roles.Boot == n.kernel.Boot() { // after a reboot, keepalived gives the roles anew
		n.roles = kept.Roles
	}
	moved := false // an interface has, since the earlier run
	if kept.Host != nil && kept.Host.Boot == n.kernel.Boot() && n.view.Host() != nil {
		moved = n.view.Resume(*kept.Host)
	}
	for _, c := range n.expected(kept.Maps) {
		n.targets, n.absent = append(n.targets, c), append(n.absent, absentMap{c, errWaiting})
	}
	n.addSaved(kept.Maps)
	for b := range n.stores() {
		if was, ok := kept.Maps[b.Name]; ok {
			entries, known := kept.entriesOf(b.Name)
			if !known {
				n.log.Warn("the saved entries of a map are left out: an earlier release of the agent mixed them with those of other maps. What the map holds now counts as older than all that other members have",
					"map", b.Name)
				continue
			}
			was.Entries = &entries
			if err := n.restore(b, was, saved, moved && b.hasInterfaces()); err != nil {
				return err
			}
		}
	}
	for _, b := range n.maps {
		if c := b.counts; c != nil {
			c.known = c.store.saved != nil
		}
	}
	return nil
}

// restore gives the saved entries of one map to it. outdated means that the kernel map has
// indexes of interfaces that have others by now.
func (n *inventory) restore(b *binding, was mapMeta, saved *state.Saved, outdated bool) error {
	before := layoutOf(mapwatch.Shape{Type: was.Type, KeyBytes: was.KeyBytes, ValueBytes: was.ValueBytes}, was.Fields)
	if now := layoutOf(b.shape, b.fields); now != before {
		n.log.Warn("map has another layout since the agent last ran: its saved entries are dropped", "map", b.Name, "before", before, "now", now)
		b.since = n.config.Now().UnixNano()
		return nil
	}
	same := b.kernel != nil && was.ID == b.shape.ID && was.Boot != "" && was.Boot == n.kernel.Boot() && !outdated
	b.BeginRestore(same, was.Progress.Floor, b.writtenEarlier()...)
	b.entries, b.since = *was.Entries, was.Since
	highest, misfits := crdt.Timestamp{}, 0
	for e := range saved.Entries(b.entries) {
		if b.entries == "" && len(e.Key) != was.KeyBytes {
			continue // another map's, see entriesOf
		}
		if err := b.Restore(e.Entry, standingOf(e)); errors.Is(err, crdt.ErrShape) {
			misfits++
			continue
		} else if err != nil {
			return fmt.Errorf("restore entry of map %s: %w", b.Name, err)
		}
		if e.Version.Member == n.config.Node && e.Version.Time.Compare(highest) > 0 {
			highest = e.Version.Time
		}
	}
	b.EndRestore()
	if n.config.CapturePins != "" && b.ExpectReplay(n.openedAt) {
		n.replaying = true
	}
	if was.ShowedUse == option.ActivityOptions(b.MapConfig) {
		b.Signs.RecallUse(n.kernel.Now())
	} else if was.ShowedUse == "" {
		b.Signs.RecallNoUse()
	}
	if was.Changing {
		b.Signs.RecallChange(n.kernel.Now())
	}
	b.Cache.ResumeHorizon(was.Horizon)
	if !was.EvictedNone {
		b.Room.MayHaveEvicted()
	}
	b.Store.Resume(was.Progress, b.Busy)
	if err := n.hlc.Resume(highest, n.config.Now().UnixNano()); err != nil {
		n.log.Warn("the clock was set back since this member last ran, or was wrong then: it is followed", "map", b.Name, "error", err)
	}
	n.promise = max(n.promise, b.Store.Progress().Has(n.config.Node))
	b.Stamps.Promise(n.promise)
	b.saved = &was
	live, tombstones := b.Store.Len()
	if misfits > 0 {
		n.log.Warn("left out saved entries of another shape", "map", b.Name, "entries", misfits)
	}
	n.log.Info("state restored", "map", b.Name, "entries", live, "tombstones", tombstones, "same_kernel_map", same)
	return nil
}

// standingOf returns what the kernel held in place of a saved entry.
func standingOf(e state.SavedEntry) reconcile.Standing {
	s := reconcile.Standing{Waiting: e.Standing == state.Waiting, Outlived: e.Standing == state.Outlived}
	for _, prior := range e.Priors {
		s.Older = append(s.Older, reconcile.Content{Present: !prior.Absent, Value: bytes.Clone(prior.Value)})
	}
	return s
}
