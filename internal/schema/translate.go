package schema

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// Part translates the keys or the values of a map. Its methods append to dst, are safe for
// concurrent use and keep nothing of their arguments.
type Part struct {
	name                   string // key or value
	layout                 layout.Layout
	hostBytes, sharedBytes int
	fields                 []field // by their place
	state                  []span  // in host form: the bytes outside of Time and Local fields
	references             Counter
}

// span is a range of bytes.
type span struct{ from, to int }

func newPart(name string, t Type) Part {
	return Part{name: name, layout: t.Layout, hostBytes: t.Bytes, sharedBytes: t.Bytes}
}

// field is a Field whose place is known.
type field struct {
	kind      Kind
	unit      unit
	initial   bool
	deadline  bool
	since     Counter       // where the value says since when a Count has counted; zero: it never begins again
	at, bytes int           // in host form
	number    layout.Layout // of these bytes
	slot      int           // in shared form
	mask      []byte        // the bits that belong to the field; nil: all
	when      []condition

	// Only a field for which a name travels has these.
	whenKey   []condition // on the key, for a field of the value
	nameBytes int
	source    int // index in Host.tables; an Interface has none
	from      Source
}

// own returns which bits of a byte of the field belong to it.
func (f *field) own(i int) byte {
	if f.mask == nil {
		return 0xff
	}
	return f.mask[i]
}

// condition holds if the bits of mask, from byte at on, are want, or with not: if they are
// anything else. These bytes are the same in both forms.
type condition struct {
	at         int
	mask, want []byte
	not        bool
}

func (c *condition) holds(b []byte) bool {
	for i, mask := range c.mask {
		if b[c.at+i]&mask != c.want[i] {
			return c.not
		}
	}
	return !c.not
}

const timeBytes = 8 // of a time in shared form, big endian

func (f *field) slotBytes() int {
	if f.named() {
		return f.nameBytes
	}
	return timeBytes
}

// most is the greatest number that the field can hold.
func (f *field) most() uint64 { return 1<<(8*f.bytes-1)<<1 - 1 }

// applies reports whether b, in either form, meets the conditions of the field.
func (f *field) applies(b []byte) bool {
	for i := range f.when {
		if !f.when[i].holds(b) {
			return false
		}
	}
	return true
}

// Has reports whether there are fields.
func (p *Part) Has() bool { return len(p.fields) > 0 }

// HasKind reports whether there are fields of that kind.
func (p *Part) HasKind(kind Kind) bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.kind == kind })
}

// Keeps reports whether there are Local or Count fields: an element keeps them when it is written.
func (p *Part) Keeps() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.kept() })
}

// kept reports whether an element keeps the field when it is written.
func (f *field) kept() bool { return f.kind == Local || f.kind == Count }

// Counter is the place of a Count field. It is the same in both forms.
type Counter struct{ At, Bytes int }

// Counters returns the places of the Count fields, in order.
func (p *Part) Counters() (counters []Counter) {
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Count {
			counters = append(counters, Counter{f.at, f.bytes})
		}
	}
	return counters
}

// Since returns the place where values say since when their counters have counted. Its Bytes are 0
// if programs do not begin them again.
func (p *Part) Since() Counter {
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Count {
			return f.since
		}
	}
	return Counter{}
}

// Load returns the number in a value, and Store writes it.
func (c Counter) Load(value []byte) uint64 {
	if c.Bytes == 4 {
		return uint64(binary.NativeEndian.Uint32(value[c.At:]))
	}
	return binary.NativeEndian.Uint64(value[c.At:])
}

func (c Counter) Store(value []byte, number uint64) {
	if c.Bytes == 4 {
		binary.NativeEndian.PutUint32(value[c.At:], uint32(number))
	} else {
		binary.NativeEndian.PutUint64(value[c.At:], number)
	}
}

// LocalDepends reports whether there are Local fields that only some values have.
func (p *Part) LocalDepends() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.kind == Local && len(f.when) > 0 })
}

// HasJiffies reports whether there are times that count jiffies.
func (p *Part) HasJiffies() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.unit.jiffies != 0 })
}

// Bytes returns the size of the shared form.
func (p *Part) Bytes() int { return p.sharedBytes }

// Shared appends the shared form of b, which is in host form. known is false if b has an
// number without a name on this host. An interface index then gets a name that no host has.
// Fields that depend on the key need SharedValue.
func (p *Part) Shared(dst, b []byte, h *Host) (shared []byte, known bool) {
	return p.shared(dst, nil, b, h)
}

func (p *Part) shared(dst, key, b []byte, h *Host) (shared []byte, known bool) {
	known = true
	at := len(dst)
	dst = append(dst, b...)
	dst = append(dst, make([]byte, p.sharedBytes-p.hostBytes)...)
	shared = dst[at:]
	for i := range p.fields {
		f := &p.fields[i]
		switch {
		case f.kept() || !f.selects(key, b):
		case f.kind == Time:
			clear(shared[f.at:][:f.bytes])
			binary.BigEndian.PutUint64(shared[f.slot:], h.clock(f.unit).shared(f.load(b), f.most()))
		default:
			known = p.writeName(f, shared, b, h) && known
		}
	}
	return dst, known
}

// Host appends the host form of b, which is in shared form. present is what the kernel map
// holds there now, in host form: its Local fields stay. nil: nothing.
//
// IsMissing is true of the error: this host has no number for a name in b, or would read b back as another key.
// The result is then good enough to show, and not to write.
func (p *Part) Host(dst, b, present []byte, h *Host) (host []byte, err error) {
	at := len(dst)
	dst = append(dst, b[:p.hostBytes]...)
	for i := range p.fields {
		f := &p.fields[i]
		if !f.applies(b) {
			continue
		}
		to := dst[at+f.at:][:f.bytes]
		switch f.kind {
		case Time:
			f.number.Store(to, h.clock(f.unit).host(binary.BigEndian.Uint64(b[f.slot:]), f.most()))
		case Interface, Number, HardwareAddress:
			if missing := p.writeNumber(f, dst[at:], b, h); missing != nil {
				err = missing
			}
		case Local, Count:
			stays := present != nil && f.applies(present)
			for i := range to {
				if stays {
					to[i] = to[i]&^f.own(i) | present[f.at+i]&f.own(i)
				} else if !f.initial {
					to[i] &^= f.own(i)
				}
			}
		}
	}
	return dst, err
}

// KeepLater gives a value those times of present that are later, both in host form. So the time
// of the last packet does not go back where packets come. It leaves zero and times after now
// (wall): a program took such a time back, or it is when a timeout ends.
//
// shared is the shared form of value, and earlier has what counted for this host before its clocks
// moved. The agent may have written present then, with the time of an entry before this one. So a time
// is a packet's only if it is later by those clocks, too.
func (p *Part) KeepLater(value, present, shared []byte, now int64, h *Host, earlier []*Host) {
	for i := range p.fields {
		f := &p.fields[i]
		if f.kind != Time || !f.applies(value) || !f.applies(present) {
			continue
		}
		to, from := value[f.at:][:f.bytes], present[f.at:][:f.bytes]
		written, there := f.number.Load(to), f.number.Load(from)
		if written == 0 || written > h.clock(f.unit).host(uint64(now), f.most()) || there <= written {
			continue
		}
		if !slices.ContainsFunc(earlier, func(was *Host) bool {
			return there <= was.clock(f.unit).host(binary.BigEndian.Uint64(shared[f.slot:]), f.most())
		}) {
			copy(to, from)
		}
	}
}

// Later returns the latest time (wall) in a that is later than the same one in b, both in shared form, and by how
// much. It returns 0 if there is none. Two times are the same if this host can hold only one of them. If b is nil, all
// times in a but zero count.
func (p *Part) Later(a, b []byte, h *Host) (latest int64, by time.Duration) {
	for i := range p.fields {
		f := &p.fields[i]
		if f.kind != Time || !f.applies(a) || b != nil && !f.applies(b) {
			continue
		}
		is, other, clock := binary.BigEndian.Uint64(a[f.slot:]), uint64(0), h.clock(f.unit)
		if b != nil {
			other = binary.BigEndian.Uint64(b[f.slot:])
		}
		if at := int64(min(is, math.MaxInt64)); clock.host(is, f.most()) > clock.host(other, f.most()) && at > latest {
			latest, by = at, time.Duration(is-other)
		}
	}
	return latest, by
}

// Reread appends what a value in shared form has become because the clocks of this host moved. The
// kernel map has the times that were written as was says, and they are read as is says.
func (p *Part) Reread(dst, b []byte, was, is *Host) []byte {
	at := len(dst)
	dst = append(dst, b...)
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Time && f.applies(b) {
			ticks := was.clock(f.unit).host(binary.BigEndian.Uint64(b[f.slot:]), f.most())
			binary.BigEndian.PutUint64(dst[at+f.slot:], is.clock(f.unit).shared(ticks, f.most()))
		}
	}
	return dst
}

// Alike reports whether two values, both in host form, differ in nothing but Time and Local fields
// that both have.
func (p *Part) Alike(a, b []byte) bool {
	for i := range p.hostBytes {
		differ := a[i] ^ b[i]
		for j := 0; differ != 0 && j < len(p.fields); j++ {
			if f := &p.fields[j]; !f.named() && i >= f.at && i < f.at+f.bytes && f.applies(a) && f.applies(b) {
				differ &^= f.own(i - f.at)
			}
		}
		if differ != 0 {
			return false
		}
	}
	return true
}

// Keep appends a bit for each bit of the host form: 1 if it belongs to a Local field that an
// element keeps when b, in either form, is written over present. nil: over any element.
func (p *Part) Keep(dst, b, present []byte) []byte {
	at := len(dst)
	dst = append(dst, make([]byte, p.hostBytes)...)
	for i := range p.fields {
		f := &p.fields[i]
		if !f.kept() || !f.applies(b) || present != nil && !f.applies(present) {
			continue
		}
		for j := range f.bytes {
			dst[at+f.at+j] |= f.own(j)
		}
	}
	return dst
}

// State appends those bits of b, in host form, that belong to no Time, Local or Count field,
// whatever the conditions of the fields are.
func (p *Part) State(dst, b []byte) []byte {
	for _, r := range p.state {
		dst = append(dst, b[r.from:r.to]...)
	}
	for i := range p.fields {
		f := &p.fields[i]
		for j, mask := range f.mask {
			dst = append(dst, b[f.at+j]&^mask)
		}
	}
	return dst
}

// Normal appends what this host can hold of b, which is in shared form, without its Local
// fields. Two values are equal for this host if Normal makes the same bytes of them. What it makes
// of an element of the kernel map stays the same when the clocks of this host move.
func (p *Part) Normal(dst, b []byte, h *Host) []byte {
	at := len(dst)
	dst = append(dst, b...)
	shared := dst[at:]
	for i := range p.fields {
		f := &p.fields[i]
		switch applies := f.applies(b); {
		case !applies:
			if f.slot >= p.hostBytes {
				clear(shared[f.slot:][:f.slotBytes()])
			}
			continue
		case f.named():
			p.normalName(f, shared, h)
		case f.kept() || f.slot != f.at:
			for j := range f.bytes {
				shared[f.at+j] &^= f.own(j)
			}
		}
		if f.kind == Time {
			binary.BigEndian.PutUint64(shared[f.slot:], h.clock(f.unit).host(binary.BigEndian.Uint64(b[f.slot:]), f.most()))
		}
	}
	return dst
}

// IsBlank reports whether a value in shared form has only zeros in the Local fields that Host clears in a new element.
// Count fields are left out, because the agent adds other hosts' counts to them.
func (p *Part) IsBlank(b []byte) bool {
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Local && !f.initial && f.applies(b) {
			for j := range f.bytes {
				if b[f.at+j]&f.own(j) != 0 {
					return false
				}
			}
		}
	}
	return true
}

// Steady appends what Normal does, and leaves out the Time fields.
func (p *Part) Steady(dst, b []byte, h *Host) []byte {
	at := len(dst)
	dst = p.Normal(dst, b, h)
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Time && f.applies(b) {
			clear(dst[at+f.slot:][:timeBytes])
		}
	}
	return dst
}

// MissingInterface is the error for a name that no interface of this host has.
type MissingInterface struct {
	Name string
	Of   string // the interface that has it as its second name, which does not count in a key; or empty
}

func (e *MissingInterface) Error() string {
	if index, unknown := unknownIndex(e.Name); unknown {
		return fmt.Sprintf("it has interface index %d of the host that wrote it, which had no such interface", index)
	}
	if e.Of != "" {
		return fmt.Sprintf("this host has no interface %s: the entry waits for it; in keys, a second name of %s does not count: rename that", e.Name, e.Of)
	}
	return fmt.Sprintf("this host has no interface %s: the entry waits for it", e.Name)
}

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
