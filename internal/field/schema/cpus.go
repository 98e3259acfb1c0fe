package schema

import (
	"encoding/binary"
	"slices"
)

// The functions of this file compare the values that the CPUs of a per-CPU map have for one key.
// Values are in host form unless a function says otherwise.

// HasLaterTime reports whether a has a later time than b in a field that applies to both.
func (p *Part) HasLaterTime(a, b []byte) bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.isLater(a, b) })
}

// TakeLaterTimes copies each time of from that is later than the same field of to.
func (p *Part) TakeLaterTimes(to, from []byte) {
	for i := range p.fields {
		if f := &p.fields[i]; f.isLater(from, to) {
			copy(to[f.at:][:f.bytes], from[f.at:])
		}
	}
}

func (f *field) isLater(a, b []byte) bool {
	if f.kind != Time || !f.applies(a) || !f.applies(b) {
		return false
	}
	return f.number.Load(a[f.at:][:f.bytes]) > f.number.Load(b[f.at:][:f.bytes])
}

// HasAnyTime reports whether a value in shared form has a time that is not zero.
func (p *Part) HasAnyTime(shared []byte) bool {
	return slices.ContainsFunc(p.fields, func(f field) bool {
		return f.kind == Time && f.applies(shared) && binary.BigEndian.Uint64(shared[f.slot:]) != 0
	})
}

// HasLocalBits reports whether an integer has both local and replicated bits.
func (p *Part) HasLocalBits() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.bitRange })
}
