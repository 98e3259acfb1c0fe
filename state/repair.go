package state

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
)

// Read returns what OpenChecked would, but takes no lock and changes no file. It works on a
// file system that is frozen or read-only.
func Read(fs FS, id Identity, log *slog.Logger, checks Checks) (*Saved, error) {
	l := loader{fs: fs, id: id, log: log, saved: newSaved()}
	_, err := l.loadChecked(checks)
	switch {
	case errors.Is(err, errDamaged) && !errors.Is(err, ErrLaterVersion):
		return newSaved(), nil
	case err != nil:
		return nil, fmt.Errorf("read state: %w", err)
	}
	return l.saved, nil
}

// Owner returns the member whose state the directory has, or the zero Identity if it has none that
// can be read. Like Read, it takes no lock and changes no file.
func Owner(fs FS) Identity {
	names, _ := fs.List()
	for _, generation := range generations(names, journalSuffix) {
		file, err := OpenReader(fs, journalName(generation))
		if err != nil {
			continue
		}
		payload, _, _ := newFrameReader(file, file.Size()).next()
		h, err := parseHeader(payload)
		file.Close()
		if err == nil {
			return h.id
		}
	}
	return Identity{}
}

// Replace locks a directory whose saved state is incomplete, so that a snapshot can replace that
// state. Until the snapshot is committed, the old files stay, and Dir.Broken returns the given
// error. Replace does not create a missing directory, because its disk may only be unmounted.
func Replace(fs FS, id Identity, log *slog.Logger, broken error) (*Dir, error) {
	if _, err := fs.List(); err != nil {
		return nil, fmt.Errorf("list state directory: %w", err)
	}
	d, err := lockDir(fs, id, log)
	if err != nil {
		return nil, err
	}
	if err := d.findNext(); err != nil {
		d.unlock()
		return nil, err
	}
	d.broken = broken
	d.keepBelow = d.next
	return d, nil
}

// KeepUnread renames the files that Replace found to *.unread, in place of older ones, so that no
// snapshot removes them. Call it before Begin.
func (d *Dir) KeepUnread() error { return setAside(d.fs, unreadSuffix) }

// Verify returns an error if the directory no longer has the current journal. Writes to a removed
// file succeed, so no other call notices that.
func (d *Dir) Verify() error {
	name := d.currentJournal()
	if name == "" {
		return nil
	}
	names, err := d.fs.List()
	if err != nil {
		return fmt.Errorf("list state directory: %w", err)
	}
	if !slices.Contains(names, name) && name == d.currentJournal() {
		return fmt.Errorf("find %s: %w", name, fs.ErrNotExist)
	}
	return nil
}

// currentJournal returns the name of the file that receives entries, or "".
func (d *Dir) currentJournal() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.journals) == 0 {
		return ""
	}
	return journalName(d.journals[len(d.journals)-1].generation)
}
