package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/frame"
)

// loader reads a directory.
type loader struct {
	fs    FS
	id    Identity
	log   *slog.Logger
	saved *Saved
	owner Identity // owner has written the newest journal.
	files []Reader // files stay open until load returns.
}

// segment is one journal of the chain that the loader reads.
type segment struct {
	generation uint64
	file       Reader
	length     int64 // how many bytes count: what the next journal says, or all of the last journal
}

// Checks decide about a saved state before any file changes. Each may be nil.
type Checks struct {
	// Meta can refuse the state with an error.
	Meta func(meta []byte) error
	// Inherits reports whether the state of another node ID in the same cluster is this member's.
	Inherits func(owner Identity, meta []byte) bool
}

// loadChecked is load, and also applies the checks.
func (l *loader) loadChecked(c Checks) ([]*journal, error) {
	journals, err := l.load()
	if err != nil {
		return nil, err
	}
	isOthers := len(journals) > 0 && l.owner != l.id
	if isOthers && (c.Inherits == nil || !c.Inherits(l.owner, l.saved.Meta)) {
		return nil, errForeign(l.owner, l.id)
	}
	if c.Meta != nil {
		err = c.Meta(l.saved.Meta)
	}
	return journals, err
}

// load fills l.saved from the newest complete snapshot and the journals after
// it. It returns these journals, oldest first, with the sizes that count, not
// opened. If the error wraps errDamaged, the directory must be ignored. Any
// other error means that it cannot be read.
func (l *loader) load() ([]*journal, error) {
	defer func() {
		for _, file := range l.files {
			file.Close()
		}
	}()
	names, err := l.fs.List()
	if err != nil {
		return nil, fmt.Errorf("list state directory: %w", err)
	}
	journals, snapshots := generations(names, journalSuffix), generations(names, snapshotSuffix)
	for len(journals) > 0 {
		newest := journals[len(journals)-1]
		chain, err := l.chain(newest, snapshots)
		if cut := (tornHeader{}); errors.As(err, &cut) {
			// A journal without a complete header was never flushed, or a power
			// cut removed its content. Then no later journal counts.
			l.log.Warn("dropped a journal without content", "file", journalName(cut.generation))
			end, _ := slices.BinarySearch(journals, cut.generation)
			journals = journals[:end]
			continue
		}
		if err != nil {
			return nil, err
		}
		if len(snapshots) > 0 && snapshots[len(snapshots)-1] > newest {
			break
		}
		return l.replay(chain)
	}
	if len(snapshots) > 0 {
		return nil, fmt.Errorf("read %s: the journal of its generation is missing: %w", snapshotName(snapshots[len(snapshots)-1]), errDamaged)
	}
	return nil, nil
}

func (l *loader) open(name string) (Reader, error) {
	file, err := OpenReader(l.fs, name)
	if err == nil {
		l.files = append(l.files, file)
	}
	return file, err
}

// tornHeader is the error for a journal that ends within its header.
type tornHeader struct{ generation uint64 }

func (e tornHeader) Error() string {
	return fmt.Sprintf("read %s: the header is cut short", journalName(e.generation))
}

// chain returns the journals up to the newest one, oldest first, and merges the
// snapshot where they begin. Without a snapshot they begin with an empty
// directory.
func (l *loader) chain(newest uint64, snapshots []uint64) (chain []segment, err error) {
	var badSnapshot error
	at, length := newest, int64(-1)
	for {
		name := journalName(at)
		file, err := l.open(name)
		if err != nil {
			if removed(err) == nil {
				err = errors.Join(badSnapshot, fmt.Errorf("file is missing: %w", errDamaged))
			}
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		payload, isTorn, err := newFrameReader(file, file.Size()).next()
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		if isTorn {
			return nil, tornHeader{at}
		}
		if payload == nil {
			return nil, fmt.Errorf("read %s: the header is not what was written: %w", name, errDamaged)
		}
		h, err := parseHeader(payload)
		if err == nil {
			err = h.check(fileJournal, at, l.id)
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		if length < 0 {
			length = file.Size()
			l.owner = h.id
		}
		chain = append(chain, segment{at, file, length})

		if slices.Contains(snapshots, at) {
			err := l.snapshot(at)
			if err == nil {
				break
			}
			if !errors.Is(err, errDamaged) {
				return nil, err
			}
			badSnapshot = err
			*l.saved = *newSaved()
		}
		if h.from == fromNothing {
			break
		}
		if h.from == fromSnapshot {
			return nil, errors.Join(badSnapshot, fmt.Errorf("read %s: there is no snapshot that it follows: %w", name, errDamaged))
		}
		at, length = h.previous, int64(min(h.length, 1<<40))
	}
	if badSnapshot != nil {
		l.log.Error("a snapshot is damaged: used the older generation", "error", badSnapshot)
	}
	slices.Reverse(chain)
	return chain, nil
}

// snapshot merges one snapshot. After an error a part of it may be merged.
func (l *loader) snapshot(generation uint64) error {
	name := snapshotName(generation)
	file, err := l.open(name)
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	end, complete, err := l.frames(newFrameReader(file, file.Size()), fileSnapshot, generation)
	if err == nil && (end < file.Size() || !complete) {
		err = fmt.Errorf("offset %d: the end is missing: %w", end, errDamaged)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	for _, m := range l.saved.maps {
		m.applied = m.keys.count // priors of a snapshot's keys were added as entries
	}
	l.saved.markApplied()
	return nil
}

// replay merges journals, oldest first, and returns the ones that count.
func (l *loader) replay(chain []segment) (journals []*journal, err error) {
	for i, s := range chain {
		end, _, err := l.frames(newFrameReader(s.file, s.length), fileJournal, s.generation)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", journalName(s.generation), err)
		}
		journals = append(journals, &journal{generation: s.generation, size: end})
		if end < s.length {
			l.log.Warn("dropped the torn end of the journal: the last changes before the power cut are lost", "file", journalName(s.generation),
				"offset", end, "bytes", s.file.Size()-end, "later_journals", len(chain)-1-i)
			break
		}
	}
	return journals, nil
}

// frames merges the frames of one file. end is the number of valid bytes, less
// than all if the rest is torn. complete reports whether the last frame
// is a footer with the right number of entries. The error wraps errDamaged,
// unless the file cannot be read.
func (l *loader) frames(r *frameReader, file byte, generation uint64) (end int64, complete bool, err error) {
	var names []string
	var notes []Note // notes has the Note for each of names, see writer.number.
	named := make(map[string]Note)
	var entries uint64
	for r.unread > 0 {
		payload, isTorn, err := r.next()
		if err != nil || isTorn {
			return end, false, err
		}
		if payload == nil {
			return end, false, fmt.Errorf("offset %d: what was written is not there: %w", end, errDamaged)
		}
		kind, body := payload[0], payload[1:]
		var bad error
		switch {
		case (kind == kindHeader) != (end == 0), complete:
			bad = errors.New("frame out of place")
		case kind == kindHeader:
			var h header
			if h, bad = parseHeader(payload); bad == nil {
				bad = h.check(file, generation, l.id)
			}
		case kind == kindName:
			name := string(body)
			names = append(names, name)
			notes = append(notes, named[name])
			named[name] = min(named[name]+1, MaxNote)
		case kind == kindEntry || kind == kindWaiting || kind == kindOutlived:
			entries++
			number, n := binary.Uvarint(body)
			if n <= 0 || number >= uint64(len(names)) {
				bad = errors.New("entry of a map without a name")
				break
			}
			e, more, err := crdt.ParseEntry(body[n:])
			if err != nil || len(more) > 0 {
				bad = errors.Join(err, errors.New("not an entry"))
				break
			}
			standing := Applied
			switch kind {
			case kindWaiting:
				standing = Waiting
			case kindOutlived:
				standing = Outlived
			}
			l.saved.add(names[number], e, standing, notes[number], file == fileJournal)
		case kind == kindAllApplied:
			l.saved.markApplied()
		case kind == kindMeta:
			l.saved.Meta = slices.Clone(body)
		case kind == kindFooter && file == fileSnapshot:
			complete = len(body) == 8 && binary.LittleEndian.Uint64(body) == entries
			if !complete {
				bad = errors.New("entries are missing")
			}
		default:
			bad = fmt.Errorf("unknown frame %q", kind)
		}
		if bad != nil {
			if !errors.Is(bad, errDamaged) {
				bad = fmt.Errorf("%w: %w", bad, errDamaged)
			}
			return end, false, fmt.Errorf("offset %d: %w", end, bad)
		}
		end += int64(frame.Head + len(payload))
	}
	return end, complete, nil
}
