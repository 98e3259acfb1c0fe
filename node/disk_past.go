package node

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/state"
)

// pastReader reads the past of each map from the state directory, at a start.
type pastReader struct {
	*stateDir
	kept  stateMeta
	saved *state.Saved
	hlc   *crdt.Clock
	seed  maphash.Seed
}

// readAll adds the saved pasts to stateDir.pasts. The maps that exist must be in the table.
func (r pastReader) readAll() error {
	now := r.clock.time().UnixNano()
	for name, was := range r.kept.Maps {
		if strings.HasSuffix(name, option.CountsSuffix) {
			continue
		}
		entries, known := r.kept.entriesOf(name)
		if !known {
			r.log.Warn("the saved entries of a map are left out: an earlier release of the agent mixed them with those of other maps. What the map holds now counts as older than all that other members have",
				"map", name)
			continue
		}
		was.Entries = &entries
		was.ClosedAt = cmp.Or(was.ClosedAt, now)
		p := &past{mapMeta: was, refills: was.Boot != r.boot(), outdated: r.dir.OpenedBehind()}
		p.entries.Complete = !p.outdated
		p.entries.LoaderSeen = was.LoaderSeen && !p.outdated
		hasCounts := r.reviseOutdated(name, p)
		err := r.readEntries(name, p)
		if err == nil && hasCounts {
			err = r.readCounts(name, p)
		}
		if err != nil {
			return fmt.Errorf("restore entry of map %s: %w", name, err)
		}
		r.pasts.byName[name] = p
	}
	return nil
}

// readEntries fills the store of p.
func (r pastReader) readEntries(name string, p *past) error {
	shape := p.shape()
	var opened option.Parsed
	proved := false
	if b := r.maps.byName[name]; b != nil {
		shape.MaxEntries = b.Shape.MaxEntries
		opened = b.Parsed
		proved = b.hasKernelMap(p.kernelMap(), r.boot())
	}
	p.entries.Store = reconcile.NewStore(shape)
	skipsObsolete := proved && !shape.IsArray() // An array has few keys, and may need its tombstones.
	err := r.read(name, *p.Entries, p.KeyBytes, func(e state.SavedEntry) error {
		s := standingOf(e)
		isObsolete := skipsObsolete && restore.IsObsolete(e.Entry, s, p.Progress.Floor)
		if isObsolete || p.entries.Behind.WouldExpire(e.Entry, opened.Expire) {
			return nil
		}
		_, err := p.entries.Add(e.Entry, s, restore.LoaderNote(e.Note))
		return err
	})
	r.migrateLoaderKeys(p)
	resumeProgress(p.entries.Store, p.Progress)
	return err
}

// migrateLoaderKeys turns the loader's keys of 0.9.0 into notes, which the next snapshot saves. That
// release has them as entries without values, under a name of their own.
func (r pastReader) migrateLoaderKeys(p *past) {
	for e := range r.saved.Drain(*p.Entries + " loader") {
		slot, known := p.entries.Store.Find(e.Key)
		entry, _ := p.entries.Store.At(slot)
		isListed := !e.Deleted && known && !entry.Deleted
		if isListed && p.entries.LoaderNote(slot) == restore.NoteNone {
			p.entries.SetLoaderNote(slot, restore.NoteWritten)
		}
	}
}

// readCounts gives p its saved counts, if it has any.
func (r pastReader) readCounts(name string, p *past) error {
	name += option.CountsSuffix
	was, has := r.kept.Maps[name]
	entries, known := r.kept.entriesOf(name)
	if !has || !known || p.Counters == 0 {
		return nil
	}
	sums := counter.New(p.KeyBytes, p.Counters, r.self, r.hlc, r.seed)
	p.counts = &pastCounts{sums: sums, entries: entries, known: true}
	err := r.read(name, entries, was.KeyBytes, func(e state.SavedEntry) error { return sums.Restore(e.Entry, was.Progress.Floor) })
	sums.Store.Resume(was.Progress, func(crdt.Slot) bool { return false })
	return err
}

// read passes the entries that are saved under a name to add, and advances the clock past those of this member.
func (r pastReader) read(mapName, entries string, keyBytes int, add func(state.SavedEntry) error) error {
	all := r.saved.Drain(entries)
	if entries == "" { // Several maps can share this name, see entriesOf.
		all = r.saved.Entries(entries)
	}
	var highest crdt.Timestamp
	misfits := 0
	for e := range all {
		if entries == "" && len(e.Key) != keyBytes {
			continue
		}
		switch err := add(e); {
		case errors.Is(err, crdt.ErrShape):
			misfits++
		case err != nil:
			return err
		case e.Version.Member == r.self && e.Version.Time.Compare(highest) > 0:
			highest = e.Version.Time
		}
	}
	if misfits > 0 {
		r.log.Warn("skipped saved entries of another layout", "map", mapName, "entries", misfits)
	}
	if err := r.hlc.Resume(highest, r.clock.time().UnixNano()); err != nil {
		r.log.Warn("the clock was set back since this member last ran, or was wrong then: the agent follows the clock", "map", mapName, "error", err)
	}
	return nil
}

// resumeProgress gives a store that has all its entries the Progress that describes them. Only the
// map that takes the store over knows which tombstones can go.
func resumeProgress(store *crdt.Store, r crdt.Report) {
	store.Resume(r, func(crdt.Slot) bool { return true })
}

// standingOf returns what the kernel held in place of a saved entry.
func standingOf(e state.SavedEntry) restore.Standing {
	s := restore.Standing{Waiting: e.Standing == state.Waiting, Outlived: e.Standing == state.Outlived}
	for _, prior := range e.Priors {
		s.Older = append(s.Older, engine.Content{Present: !prior.Absent, Value: bytes.Clone(prior.Value)})
	}
	return s
}

// saveStandings saves which entries of a past its kernel map may lack. Nothing writes these entries
// while the map is closed, so markApplied must not cover them.
func (d *stateDir) saveStandings(p *past) {
	for slot := range p.entries.TakeUnsaved() {
		if e, known := p.entries.Store.At(slot); known && d.dir != nil {
			d.write(d.dir.Append, *p.Entries, e, p.entries.Standing(slot), p.entries.LoaderNote(slot))
		}
	}
}
