package schema

import (
	"encoding/binary"
	"math"
	"slices"
)

// HasDeadline reports whether a Time field is declared a deadline.
func (p *Part) HasDeadline() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.deadline })
}

// Deadline returns the wall time (ns since 1970) at which a value in shared form expires: the
// latest of its deadlines. It returns 0 if the value has no deadline, and math.MaxInt64 if one of
// its deadlines means never.
func (p *Part) Deadline(value []byte) (wall int64) {
	for i := range p.fields {
		if f := &p.fields[i]; f.deadline && f.applies(value) {
			at := binary.BigEndian.Uint64(value[f.slot:])
			if at == 0 || at > math.MaxInt64 {
				return math.MaxInt64
			}
			wall = max(wall, int64(at))
		}
	}
	return wall
}
