package schema

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// Dumped is a key or a value of a dump, whose struct may have changed since.
type Dumped struct {
	Host, Shared []byte // Host and Shared are the two forms in the dump.
	// Now is Host in today's layout. Places has the bytes of Now that stem from Host, in their order there.
	Now    []byte
	Places []layout.Place
}

// Carry appends the shared form of d.Now. The times and names come from d.Shared, because the numbers
// in d.Now are those of the host that made the dump. key is the element's key in host form.
//
// A dump does not say where its fields were. But they are the bytes in which its two forms differ, and
// their slots are in the order of the members. Carry returns false unless these match the fields of p
// exactly, apart from fields in new members.
func (p *Part) Carry(dst, key []byte, d Dumped) ([]byte, bool) {
	if len(d.Shared) < len(d.Host) {
		return nil, false
	}
	rank := func(f *field) int {
		return slices.IndexFunc(d.Places, func(at layout.Place) bool { return Overlap(at.At, at.Bytes, f.at, f.bytes) })
	}
	var fields []*field
	for i := range p.fields {
		if f := &p.fields[i]; !f.kept() && rank(f) >= 0 {
			fields = append(fields, f)
		}
	}
	slices.SortStableFunc(fields, func(a, b *field) int { return cmp.Compare(rank(a), rank(b)) })

	at := len(dst)
	dst = append(append(dst, d.Now...), make([]byte, p.sharedBytes-p.hostBytes)...)
	shared := dst[at:]
	slots := d.Shared[len(d.Host):]
	explained := bytes.Clone(d.Host) // Each field that is found gets its shared bytes here.
	for _, f := range fields {
		if f.slot != f.at {
			if len(slots) < f.slotBytes() {
				return nil, false
			}
			slots = slots[copy(shared[f.slot:][:f.slotBytes()], slots):]
		}
		number := d.Now[f.at:][:f.bytes]
		if !f.selects(key, d.Now) || isAll(number, 0) || f.slot == f.at && isAll(number, 0xff) {
			continue
		}
		was := f.findIn(explained, d.Shared, number)
		if was < 0 && !f.copies() {
			return nil, false
		}
		if was >= 0 {
			copy(shared[f.at:], d.Shared[was:][:f.bytes])
			copy(explained[was:], d.Shared[was:][:f.bytes])
		}
	}
	return dst, len(slots) == 0 && bytes.HasPrefix(d.Shared, explained)
}

// findIn returns the first offset at which host has the number, and shared has what the translation of
// f leaves there: a wall time, or zeros if the field has a slot of its own. It returns -1 if there is none.
func (f *field) findIn(host, shared, number []byte) int {
	for at := 0; at+f.bytes <= len(host); at++ {
		left := shared[at:][:f.bytes]
		translated := isAll(left, 0)
		if f.slot == f.at {
			translated = left[0] != 0 && !bytes.Equal(left, number)
		}
		if translated && bytes.HasPrefix(host[at:], number) {
			return at
		}
	}
	return -1
}

func isAll(b []byte, want byte) bool {
	return !slices.ContainsFunc(b, func(is byte) bool { return is != want })
}

// Agree reports whether the host form and the shared form of a key or value are equal outside of the
// fields of p. It is false if either has the wrong size.
func (p *Part) Agree(host, shared []byte) bool {
	if len(host) != p.hostBytes || len(shared) != p.sharedBytes {
		return false
	}
	host = bytes.Clone(host)
	for i := range p.fields {
		if f := &p.fields[i]; !f.kept() && f.applies(shared) {
			copy(host[f.at:], shared[f.at:][:f.bytes])
		}
	}
	return bytes.HasPrefix(shared, host)
}
