package schema

import "encoding/binary"

// HasTime reports whether b, in shared form, has a time after from and not after to (wall).
func (p *Part) HasTime(b []byte, from, to int64) bool {
	for i := range p.fields {
		f := &p.fields[i]
		if f.kind != Time || !f.applies(b) {
			continue
		}
		if at := binary.BigEndian.Uint64(b[f.slot:]); uint64(max(0, from)) < at && at <= uint64(max(0, to)) {
			return true
		}
	}
	return false
}
