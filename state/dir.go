package state

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	// Due is true above dueBytes of journals, if they are also twice as large
	// as the last snapshot.
	dueBytes = 16 << 20
	// Above flushBytes in memory, a write to the file begins without waiting
	// for Flush.
	flushBytes = 256 << 10
)

// Dir is an open and locked state directory. All methods are safe for
// concurrent use. One goroutine, the owner of the entries, should call Append,
// AllApplied, Meta, Flush and Begin.
type Dir struct {
	fs     FS
	id     Identity
	log    *slog.Logger
	unlock func() error

	// syncing is held during Sync. Lock it before mu.
	syncing mutex

	mu       mutex
	out      writer     // for the current journal, not written yet
	tail     Tail       // has the stashed part of out; nil if the Dir has no Tail
	journals []*journal // not all synced, oldest first, the current one last; empty if nothing is kept
	meta     []byte     // the latest one
	next     uint64     // generation of the next journal
	snapshot *Snapshot  // in progress, or nil

	journalBytes  int64 // flushed since the last snapshot
	snapshotBytes int64 // 0: none since Open, or since the Dir broke
	broken        error // why nothing is kept
	unreported    error // broken, until Flush has returned it
	closed        bool

	keepBelow uint64 // A failed snapshot leaves the generations below this one: see Replace.
}

// mutex is held during calls to the disk. It is a channel, so that the virtual time of
// testing/synctest passes while a goroutine waits behind a stalled call.
type mutex chan struct{}

func (m mutex) Lock()   { m <- struct{}{} }
func (m mutex) Unlock() { <-m }

func (m mutex) TryLock() bool {
	select {
	case m <- struct{}{}:
		return true
	default:
		return false
	}
}

func lockDir(fs FS, id Identity, log *slog.Logger) (*Dir, error) {
	unlock, err := fs.Lock()
	if err != nil {
		return nil, err
	}
	return &Dir{fs: fs, id: id, log: log, unlock: unlock, syncing: make(mutex, 1), mu: make(mutex, 1)}, nil
}

// Open locks the directory and reads what it holds. The Dir writes to a new
// journal from the start. No one else may use fs until Close.
//
// Open drops the torn end of a journal, which a power cut leaves, and logs a
// warning. If files are damaged, or belong to another identity, it logs one
// error, renames them to *.bad in place of older ones, and returns an empty
// Saved, as for an empty directory. If it cannot write, it logs an error and
// the Dir is Broken from the start.
//
// The error wraps ErrLocked if another agent uses the directory, and
// ErrLaterVersion for a later format; no file is changed then. Any other error
// means that the directory or a file in it cannot be read.
func Open(fs FS, id Identity, log *slog.Logger) (*Dir, *Saved, error) {
	return OpenChecked(fs, id, log, Checks{})
}

// OpenChecked is Open with checks of the saved state.
func OpenChecked(fs FS, id Identity, log *slog.Logger, checks Checks) (*Dir, *Saved, error) {
	return Tail(nil).Open(fs, id, log, checks)
}

// Open is OpenChecked, but first appends to the journal what a killed process has left in the Tail.
// If the state is whole then, the Dir uses the Tail; see [Dir.HasTail]. Otherwise the Tail is new or
// outdated, or the disk has failed, and the state may lack stashed records.
func (t Tail) Open(fs FS, id Identity, log *slog.Logger, checks Checks) (*Dir, *Saved, error) {
	d, err := lockDir(fs, id, log)
	if err != nil {
		return nil, nil, fmt.Errorf("open state: %w", err)
	}
	if t != nil && t.replay(fs) {
		d.tail = t
	}
	l := loader{fs: fs, id: id, log: log, saved: newSaved()}
	d.journals, err = l.loadChecked(checks)
	switch {
	case errors.Is(err, errDamaged) && !errors.Is(err, ErrLaterVersion):
		if aside := setAside(fs, badSuffix); aside != nil {
			err = fmt.Errorf("%w; rename: %w", err, aside)
		}
		log.Error("started without the saved state: its files are put aside as *"+badSuffix+"; look why, then remove them", "error", err)
		l.saved = newSaved()
	case err != nil:
		d.unlock()
		return nil, nil, fmt.Errorf("open state: %w", err)
	}
	if err := d.findNext(); err != nil {
		d.unlock()
		return nil, nil, fmt.Errorf("open state: %w", err)
	}
	d.meta = slices.Clone(l.saved.Meta)
	for _, j := range d.journals {
		// Sync will sync it: the process that wrote it may have been killed
		// before it could.
		if j.file, err = fs.Append(journalName(j.generation)); err != nil {
			for _, j := range d.journals {
				if j.file != nil {
					j.file.Close()
				}
			}
			d.unlock()
			return nil, nil, fmt.Errorf("open state: %w", err)
		}
	}
	if err := d.rotateLocked(fromNothing); err != nil {
		if d.broken == nil {
			d.breakLocked(err)
		}
		log.Error("state is not kept", "error", d.broken)
		d.unreported = nil
	}
	return d, l.saved, nil
}

// findNext finds the first unused generation, and removes unfinished snapshots.
func (d *Dir) findNext() error {
	names, err := d.fs.List()
	if err != nil {
		return fmt.Errorf("list state directory: %w", err)
	}
	for _, name := range names {
		base := strings.TrimSuffix(strings.TrimSuffix(name, badSuffix), temporarySuffix)
		for _, suffix := range []string{journalSuffix, snapshotSuffix} {
			if n, ok := generation(base, suffix); ok {
				d.next = max(d.next, n)
			}
		}
		if strings.HasSuffix(name, temporarySuffix) {
			if err := removed(d.fs.Remove(name)); err != nil {
				d.log.Warn("cannot remove an unfinished snapshot", "file", name, "error", err)
			}
		}
	}
	d.next++
	return nil
}

// Standing says what the kernel's map holds for an entry.
type Standing uint8

const (
	Applied  Standing = iota // the entry, or it is being written now
	Waiting                  // something else: the kernel refused the entry
	Outlived                 // an older entry, because two writes crossed; the caller appends that one next, if it has it
)

// Note is a number up to MaxNote that the caller saves with an entry.
type Note uint8

// MaxNote is the greatest Note.
const MaxNote = 3

// noteShift is the position of the Note in a Standing that is passed to Append or Add.
const noteShift = 2

// With returns the argument for Append or Add that saves an entry with s and n.
func (s Standing) With(n Note) Standing { return s | Standing(n)<<noteShift }

// split is the reverse of With.
func (s Standing) split() (Standing, Note) { return s & (1<<noteShift - 1), Note(s >> noteShift) }

// Append adds an entry that was merged to the journal, in memory until Flush.
// The caller may append an entry again with another standing or note. Append copies e,
// which must be valid for crdt.ParseEntry: any other entry makes the directory
// unreadable.
func (d *Dir) Append(mapName string, e crdt.Entry, standing Standing) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.journals) == 0 {
		return
	}
	d.out.entry(mapName, e, standing)
	d.writeSomeLocked()
}

// AllApplied notes, in memory until Flush, that the kernel holds every entry
// that was appended so far, except Waiting and Outlived ones. No write to the
// kernel may be in progress.
func (d *Dir) AllApplied() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.journals) > 0 {
		d.out.allApplied()
	}
}

// Meta stores data of the caller, in memory until Flush. After a restart,
// Saved.Meta is the latest one. Meta copies b.
func (d *Dir) Meta(b []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.meta = append(d.meta[:0], b...)
	if len(d.journals) == 0 {
		return
	}
	d.out.meta(b)
	d.writeSomeLocked()
}

// writeSomeLocked bounds what is kept in memory. Flush returns its errors.
func (d *Dir) writeSomeLocked() {
	if len(d.out.bytes) >= flushBytes {
		d.writeLocked()
	}
}

// Flush passes everything that was appended to the operating system. From then
// on it survives the end of this process, but a power cut only after the next
// Sync. Call Flush before writing to the kernel's map.
//
// If a write fails, the Dir is Broken and Flush returns the error once. While
// the Dir is broken, Flush does nothing and returns nil.
func (d *Dir) Flush() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writeLocked()
	err := d.unreported
	d.unreported = nil
	return err
}

func (d *Dir) writeLocked() {
	if len(d.journals) == 0 || len(d.out.bytes) == 0 {
		return
	}
	j := d.journals[len(d.journals)-1]
	n, err := j.file.Write(d.out.bytes)
	d.out.bytes = d.out.bytes[:0]
	if err != nil {
		d.breakLocked(fmt.Errorf("write %s: %w", journalName(j.generation), err))
		return
	}
	j.size += int64(n)
	d.tail.reset(d.next-1, 0)
	d.journalBytes += int64(n)
}

// Due reports whether it is time for a snapshot: there was none since Open, the
// journals have more than 16 MiB and are twice as large as the last snapshot,
// or the Dir is Broken, which a snapshot repairs. It returns false while a
// snapshot is in progress. The caller decides how often to try.
func (d *Dir) Due() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.snapshot != nil {
		return false
	}
	return d.broken != nil || d.snapshotBytes == 0 || d.journalBytes > max(dueBytes, 2*d.snapshotBytes)
}

// Broken returns why nothing is kept, or nil. A committed snapshot makes it nil
// again.
func (d *Dir) Broken() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.broken
}

// Close aborts a snapshot in progress, flushes, syncs and releases the lock. It
// waits for a Sync in progress. Further calls do nothing.
func (d *Dir) Close() error {
	errs := []error{d.Flush(), d.Sync()}
	d.syncing.Lock()
	defer d.syncing.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil
	}
	if d.snapshot != nil {
		d.snapshot.endLocked()
	}
	d.closed = true
	for _, j := range d.journals {
		errs = append(errs, j.file.Close())
	}
	d.journals = nil
	d.tail = nil
	errs = append(errs, d.unlock())
	return errors.Join(errs...)
}
