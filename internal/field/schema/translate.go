package schema

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// Part translates the keys or the values of a map. Its methods append to dst, are safe for
// concurrent use and keep nothing of their arguments.
type Part struct {
	name                   string // "key" or "value"
	layout                 layout.Layout
	hostBytes, sharedBytes int
	fields                 []field // sorted by offset
	state                  []span  // the host-form byte ranges outside Time, Local and Count fields
	references             Counter
}

// span is a range of bytes.
type span struct{ from, to int }

func newPart(name string, t Type) Part {
	return Part{name: name, layout: t.Layout, hostBytes: t.Bytes, sharedBytes: t.Bytes}
}

// field is a compiled Field.
type field struct {
	kind      Kind
	unit      unit
	initial   bool
	deadline  bool
	up        bool
	bitRange  bool          // bitRange means that the field is a part of an integer (Field.Bits).
	since     Counter       // the start time of a Count's window; zero if the counter is never reset
	at, bytes int           // the offset and size in host form
	number    layout.Layout // the type of the field's bytes
	slot      int           // the offset in shared form
	mask      []byte        // the bits that belong to the field; nil: all
	when      []condition

	// These members are set only if the shared form replaces the field with a name.
	whenKey   []condition // the conditions that a field of the value sets on the key
	nameBytes int
	source    int // index in Host.tables; an Interface has none
	from      Source
}

// own returns the mask of the field's bits in its byte i.
func (f *field) own(i int) byte {
	if f.mask == nil {
		return 0xff
	}
	return f.mask[i]
}

// condition tests whether the bytes at offset at, masked with mask, equal want. not negates the result. The tested bytes are the
// same in host form and shared form.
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

const timeBytes = 8 // timeBytes is the size of a time in shared form, which is big-endian.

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

// Has reports whether the part has any field.
func (p *Part) Has() bool { return len(p.fields) > 0 }

// HasKind reports whether there are fields of that kind.
func (p *Part) HasKind(kind Kind) bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.kind == kind })
}

// Keeps reports whether the part has Local or Count fields, whose bytes the agent preserves when it overwrites an element.
func (p *Part) Keeps() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.kept() })
}

// kept reports whether the agent preserves the field's bytes when it overwrites an element.
func (f *field) kept() bool { return f.kind == Local || f.kind == Count }

// Counter is the position of a Count field, which is the same in host form and shared form.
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

// Since returns the position of the counters' window start time, see Field.Since. Its Bytes are 0 if programs never reset the
// counters.
func (p *Part) Since() Counter {
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Count {
			return f.since
		}
	}
	return Counter{}
}

// Load reads the counter from a value. Store writes it.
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

// LocalDepends reports whether any Local field has a condition (Field.When).
func (p *Part) LocalDepends() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.kind == Local && len(f.when) > 0 })
}

// HasJiffies reports whether there are times that count jiffies.
func (p *Part) HasJiffies() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.unit.jiffies != 0 })
}

// Bytes returns the size of the shared form.
func (p *Part) Bytes() int { return p.sharedBytes }

// Shared appends the shared form of b, which is in host form. known is false if b has a
// number without a name on this host. An interface index then gets a placeholder name.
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
		known = p.share(&p.fields[i], shared, key, b, h) && known
	}
	return dst, known
}

// share translates one field of b, of which shared starts as a copy.
func (p *Part) share(f *field, shared, key, b []byte, h *Host) (known bool) {
	switch {
	case f.kept() || !f.selects(key, b):
	case f.kind == Time:
		clear(shared[f.at:][:f.bytes])
		binary.BigEndian.PutUint64(shared[f.slot:], h.clock(f.unit).shared(f.load(b), f.most()))
	default:
		return p.writeName(f, shared, b, h)
	}
	return true
}

// Host appends the host form of b, which is in shared form. present is the existing element in host form, whose Local and Count
// fields are preserved, or nil.
//
// Any error satisfies IsMissing: this host cannot resolve a name in b, or would read b back as another key. The result may then
// be displayed, but must not be written.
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

// KeepLater keeps the time of the last packet from going backwards when an entry overwrites an element. Where the existing
// element (present) has a later time than the new value, KeepLater copies that time into value. Both are in host form. A time in
// value that is zero or after now (wall time) is left alone: a program has reset it, or it is a deadline.
//
// shared is the shared form of value, and earlier holds this host's facts from before each clock jump. A time that the agent
// wrote before a jump can look later, although no packet set it. So a time is kept only if it is also later under all earlier
// facts.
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

// Later finds the Time fields that are later in a than in b, both in shared form. It returns the latest such wall time, and by
// how much it exceeds the same field of b. Both results are 0 if there is no such field. Times that round to the same tick on
// this host are equal. If b is nil, every nonzero time in a counts as later.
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

// Reread appends the value that the agent would read back if it wrote b to the kernel map, and the wall clock then jumped. was
// and is are the host facts before and after the jump. b and the result are in shared form.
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

// Alike reports whether two values in host form differ only in Time, Local and Count fields that apply to both.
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

// Keep appends a bit mask over the host form, which marks the Local and Count fields that a write must preserve. b is the new
// value, in either form, and present is the existing element. A field with a condition is marked only if both meet it. If present
// is nil, only b must.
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

// State appends the bits of a kernel value whose change must always be replicated: those outside all Time, Local and Count
// fields. It leaves out a field even where the field's condition does not hold.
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

// Normal appends a canonical form of b, which is in shared form: times become ticks of this host's clock, names become those
// that this host would read back, and Local and Count fields are cleared. Two values are equal for this host if their canonical
// forms are. The canonical form of a kernel element does not change when this host's clocks jump.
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

// Steady appends a canonical form of b, which is in shared form, with its Time, Local and Count fields cleared. Two values have
// the same result if they differ only in such fields, which can change with every packet.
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

// WithTimes returns a copy of b with the Time fields of other. Both are in shared form, and have the same Steady bytes.
func (p *Part) WithTimes(b, other []byte) []byte {
	b = slices.Clone(b)
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Time && f.applies(b) {
			copy(b[f.slot:][:timeBytes], other[f.slot:])
		}
	}
	return b
}

// MissingInterface is the error for a name that no interface of this host has.
type MissingInterface struct {
	Name string
	Of   string // if set, the interface that has Name as an altname, which a key cannot use
}

// HasName reports whether the host that wrote the entry had a name for the interface.
func (e *MissingInterface) HasName() bool {
	_, unknown := unknownIndex(e.Name)
	return !unknown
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

// HasTime reports whether b, in shared form, has a wall time in the interval (from, to].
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
