// Package state has the names that the first release had at this path. [FS] is the type of
// Config.StateFS: implement it to keep the state of a member elsewhere than in a directory.
// Package node/state does the work, and has the contracts.
package state

import (
	"iter"
	"log/slog"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/state"
)

type (
	// FS is one directory of files, without subdirectories.
	FS = state.FS
	// File is open for writing at its end.
	File = state.File
	// Identity says whose state a directory holds.
	Identity = state.Identity
	// Content is what a map holds for a key.
	Content = state.Content
)

// MaxPriors limits SavedEntry.Priors to the latest ones.
const MaxPriors = 4

// ErrLocked means that another agent uses the state directory.
var ErrLocked = state.ErrLocked

// OS returns the directory dir of this host.
func OS(dir string) FS { return state.OS(dir) }

// Open locks the directory and reads what it holds.
func Open(fs FS, id Identity, log *slog.Logger) (*Dir, *Saved, error) {
	dir, saved, err := state.Open(fs, id, log)
	if err != nil {
		return nil, nil, err
	}
	return &Dir{dir}, &Saved{Meta: saved.Meta, saved: *saved}, nil
}

// Dir is an open and locked state directory. All methods are safe for concurrent use.
type Dir struct{ dir *state.Dir }

// Append adds an entry to the journal, in memory until Flush. waiting means that the kernel
// refused the entry.
func (d *Dir) Append(mapName string, e crdt.Entry, waiting bool) {
	d.dir.Append(mapName, e, standing(waiting))
}

// Settled notes that the kernel holds every entry that was appended and does not wait.
func (d *Dir) Settled() { d.dir.AllApplied() }

// Meta stores data of the caller, in memory until Flush.
func (d *Dir) Meta(b []byte) { d.dir.Meta(b) }

// Flush makes what was appended survive the end of this process.
func (d *Dir) Flush() error { return d.dir.Flush() }

// Sync makes what was flushed survive a power cut.
func (d *Dir) Sync() error { return d.dir.Sync() }

// Due reports whether it is time for a snapshot.
func (d *Dir) Due() bool { return d.dir.Due() }

// Broken returns why nothing is kept, or nil.
func (d *Dir) Broken() error { return d.dir.Broken() }

// Close aborts a snapshot in progress, flushes, syncs and releases the lock.
func (d *Dir) Close() error { return d.dir.Close() }

// Begin starts a snapshot. The caller adds all entries, and calls Commit or Abort.
func (d *Dir) Begin() (*Snapshot, error) {
	snapshot, err := d.dir.Begin()
	if err != nil {
		return nil, err
	}
	return &Snapshot{snapshot}, nil
}

// Snapshot is a snapshot in progress.
type Snapshot struct{ snapshot *state.Snapshot }

// Add adds an entry. waiting is as for Dir.Append.
func (s *Snapshot) Add(mapName string, e crdt.Entry, waiting bool) {
	s.snapshot.Add(mapName, e, standing(waiting))
}

// Commit completes the snapshot and removes older files.
func (s *Snapshot) Commit() error { return s.snapshot.Commit() }

// Abort discards the snapshot, unless it is committed.
func (s *Snapshot) Abort() { s.snapshot.Abort() }

func standing(waiting bool) state.Standing {
	if waiting {
		return state.Waiting
	}
	return state.Applied
}

// Saved is what a directory held when Open read it. It is not safe for concurrent use.
type Saved struct {
	Meta []byte // the latest one; nil if there is none

	saved state.Saved
}

// SavedEntry is the entry that the store held last for a key. Do not write to Key, Value and Priors.
type SavedEntry struct {
	crdt.Entry
	Waiting bool      // the kernel did not hold the entry when it was written
	Priors  []Content // what the kernel may hold instead, oldest first
}

// Maps returns the names of all maps with entries, sorted.
func (s *Saved) Maps() []string { return s.saved.Maps() }

// Len returns the number of keys of a map.
func (s *Saved) Len(mapName string) int { return s.saved.Len(mapName) }

// Entries yields one entry for each key of a map, in no defined order.
func (s *Saved) Entries(mapName string) iter.Seq[SavedEntry] {
	return func(yield func(SavedEntry) bool) {
		for e := range s.saved.Entries(mapName) {
			if !yield(SavedEntry{Entry: e.Entry, Waiting: e.Standing != state.Applied, Priors: e.Priors}) {
				return
			}
		}
	}
}
