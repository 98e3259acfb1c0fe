package edit

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/history"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/status"
)

// UndoOptions select the changes that an undo takes back. node.UndoOptions documents each field.
type UndoOptions struct {
	Since, Until  time.Time
	By            []string
	DryRun, Force bool
}

// Undone is the result of an undo. Its writes have versions from First to Last.
type Undone struct {
	status.UndoReport
	First, Last time.Time
}

// undo restores, for each key, what the latest run of selected changes has replaced. Its list has these values.
type undo struct {
	writer
	selection history.Selection
	runs      []run // runs has an item for each key of the list.
	authors   map[string]int

	later, expired int
	first, last    int64
}

// run describes the latest selected changes of a key that no other write has interrupted.
type run struct {
	replaced crdt.Timestamp // replaced is the time of the entry before the first change.
	latest   crdt.Timestamp
	ended    bool // A change that is not selected has followed.
}

// Undo writes what the selected changes have replaced, except at keys that were written later.
//
// HAZARD: a later write that has not reached this member yet loses to the undo.
func (m *Map) Undo(ctx context.Context, files *history.Files, o UndoOptions, isMember func(node string) bool) (Undone, error) {
	selection, err := o.selection(files.Through)
	if err != nil {
		return Undone{}, m.badInput(err)
	}
	unlimited := m.Format // The list also has the keys that are to be deleted.
	unlimited.Capacity = math.MaxInt
	u := undo{writer: writer{Map: m, list: newList(&unlimited)}, selection: selection, authors: make(map[string]int)}
	doubt, err := files.Read(ctx, selection, u.add)
	if err != nil {
		return Undone{}, err
	}
	for _, author := range o.By {
		if u.authors[author] == 0 && !isMember(author) {
			return Undone{}, m.badInput(fmt.Errorf("no member is named %q: a dry run without --by names the authors", author))
		}
	}
	if doubt == "" && m.Unfilled != "" {
		doubt = "this member may lack later writes (" + m.Unfilled + ")"
	}
	if doubt != "" && !o.Force {
		return Undone{}, m.badInput(fmt.Errorf("%s: give a later --since if the mistake began later, or run the command on a member that was there all the time; --force undoes what this one knows", doubt))
	}

	if err := u.pass(ctx, true); err != nil {
		return Undone{}, err
	}
	if err := u.check(ctx); err != nil {
		return Undone{}, err
	}
	if !o.DryRun {
		err = u.pass(ctx, false)
	}
	if err != nil {
		err = fmt.Errorf("map %s: the undo is incomplete, and can be repeated: %w", m.Name, err)
	}
	u.report.Warnings = doubt
	report := status.UndoReport{WriteReport: u.report, Authors: u.authors, Later: u.later, Expired: u.expired}
	if u.last == 0 {
		return Undone{UndoReport: report}, err
	}
	return Undone{report, time.Unix(0, u.first), time.Unix(0, u.last)}, err
}

// selection ends at the latest change so far, so that a write during the undo counts as a later one.
func (o *UndoOptions) selection(through int64) (history.Selection, error) {
	latest := time.Unix(0, through)
	until := latest
	if !o.Until.IsZero() && o.Until.Before(latest) {
		until = o.Until
	}
	switch {
	case o.Since.Unix() <= 0:
		return history.Selection{}, errors.New("--since is missing: give an age such as 10m, or a time")
	case o.Since.After(latest):
		return history.Selection{}, errors.New("--since lies in the future: check its time zone, or give an age such as 10m")
	case o.Since.After(until):
		return history.Selection{}, errors.New("--since lies after --until: give the earlier time, or the greater age, as --since")
	}
	return history.Selection{Since: o.Since.UnixNano(), Until: until.UnixNano(), By: o.By}, nil
}

// add takes the next change of the history.
func (u *undo) add(c history.Change, selected bool) {
	l := u.list
	if !selected && l.len() == 0 {
		return
	}
	cell, _ := l.find(c.Is.Key)
	isKnown := cell.number != 0
	if !isKnown && !selected {
		return
	}
	i := int(cell.number) - 1
	if !isKnown {
		i = len(u.runs)
		u.runs = append(u.runs, run{ended: true})
	}
	r := &u.runs[i]
	if c.Is.Version.Time.Compare(r.latest) < 0 || (c.Is.Version.Time == r.latest && selected && !r.ended) {
		return // An agent whose state was behind gets changes again.
	}
	r.latest = c.Is.Version.Time
	if !selected {
		r.ended = true
		return
	}
	u.authors[c.Is.Version.Member]++
	wasRenewed := !c.Was.Deleted && !u.selection.Has(c.Was.Version)
	if r.ended || wasRenewed {
		r.ended = false
		r.replaced = c.Was.Version.Time
		_ = l.add(c.Is.Key, c.Was.Value, 0) // The list has no limit.
	}
}

// pass counts or makes all writes. The deletes come first, because they free capacity.
func (u *undo) pass(ctx context.Context, dryRun bool) error {
	l := u.list
	u.report = Report{Map: u.Name, Keys: l.len(), DryRun: dryRun}
	u.later, u.expired = 0, 0
	for _, deletes := range []bool{true, false} {
		if (deletes && !l.hasDeletes) || (!deletes && !l.hasValues) {
			continue
		}
		err := u.each(ctx, l.len(), func(it Iteration, i int) {
			l.prefetch(it.State, i)
			if (l.valueAt(i) == nil) == deletes {
				u.restore(it, i)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// restore writes the former value of a key. It looks for a later write in the same iteration.
func (u *undo) restore(it Iteration, i int) {
	key, value := u.list.key(i), u.list.valueAt(i)
	present, known := it.State.Store.Get(key)
	isLater := known && !u.selection.Has(present.Version) && !present.IsDrop() // A tombstone may have been collected.
	if u.runs[i].ended || isLater {
		u.later++
		return
	}
	if value != nil && it.State.List.HasExpired(&crdt.Entry{Value: value, Version: crdt.Version{Time: u.runs[i].replaced}}, it.Wall) {
		value = nil
		u.expired++
	}
	content := u.list.contentOf(value)
	effect := it.State.PreviewEdit(key, content)
	switch {
	case effect == reconcile.EffectRenewed || effect == reconcile.EffectAbsent:
	case u.report.DryRun:
		count(&u.report, effect)
	default:
		version := it.State.EditVersion(key, content, it.Wall, true)
		if u.last == 0 {
			u.first = version.Time.Wall
		}
		u.first = min(u.first, version.Time.Wall)
		u.last = max(u.last, version.Time.Wall)
		u.writeAs(it, key, value, version)
	}
}

// check refuses the writes that a dry run has counted, unless the map's options and capacity allow them.
func (u *undo) check(ctx context.Context) error {
	r := &u.report
	if err := u.checkOptions(r.Added+r.Changed > 0, r.Deleted > 0); err != nil {
		return err
	}
	entries := 0
	if err := u.Call(ctx, func(it Iteration) { entries, _ = it.State.Store.Len() }); err != nil {
		return err
	}
	growth := r.Added - r.Deleted
	if growth > 0 && entries+growth > u.Format.Capacity && !u.Format.Shape.Evicts() {
		return u.badInput(fmt.Errorf("%d more entries do not fit, because %s, with %d in use: delete entries, or raise max_entries", growth, u.Format.capacityText(), entries))
	}
	return nil
}
