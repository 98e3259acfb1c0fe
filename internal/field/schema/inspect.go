package schema

import (
	"encoding/binary"
	"iter"
	"math"
	"time"
)

// This file gives the configuration advisor access to compiled fields.

// Place is where Compile found a field.
type Place struct {
	Kind      Kind
	At, Bytes int    // in host form
	Text      string // as in Schema.String
}

// Places returns the fields of a key or value, ordered by their place.
func (p *Part) Places() (all []Place) {
	for i := range p.fields {
		f := &p.fields[i]
		all = append(all, Place{f.kind, f.at, f.bytes, p.describe(f)})
	}
	return all
}

// Locate returns the position of a field in the key or value. It also works for the kind Same,
// which a compiled Schema omits. Place.Text is left empty.
func Locate(f Field, key, value Type) (Place, error) {
	if err := f.Check(); err != nil {
		return Place{}, err
	}
	p, rest := (&Schema{Key: newPart("key", key), Value: newPart("value", value)}).split(f.Name)
	at, err := p.find(rest)
	if at.Bits != 0 {
		at.Layout.Bytes = (at.Offset%8 + at.Bits + 7) / 8
	}
	return Place{Kind: f.Kind, At: at.Offset / 8, Bytes: at.Layout.Bytes}, err
}

// FixedPlaces returns the positions of the constant bytes in the keys that a Reference builds.
func (r *Reference) FixedPlaces() (all []Place) {
	at := 0
	for _, p := range r.pieces {
		if p.fixed != nil {
			all = append(all, Place{At: at, Bytes: p.size})
		}
		at += p.size
	}
	return all
}

// LatestTime returns the latest Time field of a value in host form that is not after now. Both are
// nanoseconds of the monotonic clock. Fields that count jiffies are left out.
func (p *Part) LatestTime(value []byte, now int64) (latest int64, known bool) {
	for i := range p.fields {
		f := &p.fields[i]
		if f.kind != Time || f.unit.ns == 0 || !f.applies(value) {
			continue
		}
		if n := f.number.Load(value[f.at:][:f.bytes]); n != 0 && n <= uint64(now)/f.unit.ns {
			latest, known = max(latest, int64(n*f.unit.ns)), true
		}
	}
	return latest, known
}

// Times yields the Time fields of a value in shared form, except those that are zero or mean
// forever. The Place has no Text.
func (p *Part) Times(value []byte) iter.Seq2[Place, time.Time] {
	return func(yield func(Place, time.Time) bool) {
		for i := range p.fields {
			f := &p.fields[i]
			if f.kind != Time || !f.applies(value) {
				continue
			}
			at := binary.BigEndian.Uint64(value[f.slot:])
			if at != 0 && at <= math.MaxInt64 && !yield(Place{Kind: Time, At: f.at, Bytes: f.bytes}, time.Unix(0, int64(at))) {
				return
			}
		}
	}
}

// LocalMask marks the Local fields of a value in either form, over the bytes of its host form. It
// returns nil if there are none. It leaves out ranges of bits, because the rest of such an integer is
// what people look for.
func (p *Part) LocalMask(value []byte) (mask []byte) {
	for i := range p.fields {
		f := &p.fields[i]
		if f.kind != Local || f.bitRange || !f.applies(value) {
			continue
		}
		if mask == nil {
			mask = make([]byte, p.hostBytes)
		}
		for j := range f.bytes {
			mask[f.at+j] |= f.own(j)
		}
	}
	return mask
}

// MarkLocal sets in mask the bits of the Local fields that apply to a value in host form.
func (p *Part) MarkLocal(mask, value []byte) {
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Local && f.applies(value) {
			for j := range f.bytes {
				mask[f.at+j] |= f.own(j)
			}
		}
	}
}

// Monotonic returns a function that converts nanoseconds of the host's monotonic clock to a
// Field.Unit. It returns nil if the unit is invalid, or needs jiffies that are not known.
func (h *Host) Monotonic(unit string) func(ns int64) uint64 {
	u, err := parseUnit(unit)
	if err != nil || u.ns == 0 && h.Hz == 0 {
		return nil
	}
	return func(ns int64) uint64 {
		ns = max(ns, 0)
		if u.ns != 0 {
			return uint64(ns) / u.ns
		}
		return (h.Jiffies + uint64(float64(ns)*float64(h.Hz)/float64(time.Second))) / u.jiffies
	}
}

// InterfaceName returns the name of the interface that has, or last had, an index.
func (h *Host) InterfaceName(index uint64) (name string, known bool) {
	found, known := h.Interfaces.names[index]
	return found.String(), known
}
