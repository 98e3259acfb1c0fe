package history

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/frame"
	"github.com/mapgossip/mapgossip/state"
)

// Files is the history of a map at one moment. Its methods wait for the disk.
type Files struct {
	Begins  int64 // Begins is the time from which the history was kept without a break.
	Through int64 // No change has a later version.

	fs                   state.FS
	log                  log
	keyBytes, valueBytes int
	absences             []span
}

// Selection selects changes by their versions, which are the same on all members.
type Selection struct {
	Since, Until int64
	By           []string // An empty By selects all members.
}

// Has reports whether a version is selected.
func (s *Selection) Has(v crdt.Version) bool {
	return s.overlaps(span{v.Member, v.Time.Wall, v.Time.Wall})
}

func (s *Selection) overlaps(with span) bool {
	inTime := with.To >= s.Since && with.From <= s.Until
	return inTime && (len(s.By) == 0 || with.Member == "" || slices.Contains(s.By, with.Member))
}

// Read calls f with each change, in the order of arrival. The memory of a Change is valid only during
// the call. doubt says why selected changes may be missing, or may have replaced an entry that this
// member never had. It is empty if there is no such reason.
func (h *Files) Read(ctx context.Context, s Selection, f func(c Change, selected bool)) (doubt string, err error) {
	var omitted []span
	absences := slices.Clone(h.absences)
	var travels []span // Each lasts from the earliest selected version of a block until the block's arrival.
	readBlock := func(b *block) error {
		if b.KeyBytes != h.keyBytes || b.ValueBytes != h.valueBytes {
			return errMalformed
		}
		omitted = append(omitted, b.Omitted...)
		if b.Absence != nil {
			absences = append(absences, *b.Absence)
		}
		isFirst := true
		return b.each(func(c Change) {
			selected := s.Has(c.Is.Version)
			if at := c.Is.Version.Time.Wall; selected && isFirst {
				travels = append(travels, span{From: at, To: b.Arrived})
				isFirst = false
			} else if selected {
				last := &travels[len(travels)-1]
				last.From = min(last.From, at)
			}
			f(c, selected)
		})
	}
	for i, of := range h.log.files {
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		ended := of.start + int64(fileSpan)
		if i+1 < len(h.log.files) {
			ended = min(ended, h.log.files[i+1].start)
		}
		from, intact := h.readFile(of, readBlock)
		if !intact && ended > h.Begins {
			omitted = append(omitted, span{From: from, To: ended})
		}
	}

	if s.Since < h.Begins {
		return "this member's history begins only at " + timeText(h.Begins) + ", which is after --since", nil
	}
	if i := slices.IndexFunc(omitted, s.overlaps); i >= 0 {
		return fmt.Sprintf("this member's history lacks some changes from %s to %s", timeText(omitted[i].From), timeText(omitted[i].To)), nil
	}
	for _, away := range slices.Backward(absences) {
		if slices.ContainsFunc(travels, func(t span) bool { return t.From <= away.To && t.To >= away.From }) {
			return fmt.Sprintf("this member was down, or reached at most half of the members, from %s to %s, so it may have missed changes",
				timeText(away.From), timeText(away.To)), nil
		}
	}
	return "", nil
}

// readFile passes the blocks of a file to f. Unless the file is intact, it returns the time from which
// blocks are missing.
func (h *Files) readFile(of file, f func(*block) error) (from int64, intact bool) {
	from = of.start - int64(maxAbsence) // Changes are older than their block.
	data, err := h.fs.ReadFile(h.log.nameOf(of))
	if err != nil || int64(len(data)) < of.bytes {
		return from, of.bytes == 0
	}
	data = data[:of.bytes]
	for len(data) > 0 {
		payload, rest, ok := frame.Cut(data)
		if !ok {
			return from, false
		}
		b, err := parseBlock(payload)
		if err != nil || f(b) != nil {
			return from, false
		}
		from = b.Arrived - int64(maxAbsence)
		data = rest
	}
	return from, true
}

func timeText(wall int64) string { return time.Unix(0, wall).UTC().Format(time.RFC3339Nano) }
