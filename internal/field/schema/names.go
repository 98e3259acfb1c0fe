package schema

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/text/private"
)

// Interface, Number and HardwareAddress share one mechanism: the shared form carries a name, and
// each host resolves the name to its own number. The name is stored in a slot at the end of the
// shared form. An all-zero slot means that there is no name.

const hardwareBytes = 6

// named reports whether the shared form replaces the field with a name.
func (f *field) named() bool { return IsNamed(f.kind) }

// IsNamed reports whether the shared form replaces a field of this kind with a name.
func IsNamed(k Kind) bool { return k == Interface || k == Number || k == HardwareAddress }

// copies reports whether the shared form keeps the field's original bytes when there is no name. If
// not, they are zeroed.
func (f *field) copies() bool { return f.kind == HardwareAddress || len(f.whenKey) > 0 }

// HasNames reports whether the shared form replaces any field of s with a name.
func (s *Schema) HasNames() bool {
	named := func(f field) bool { return f.named() }
	return slices.ContainsFunc(s.Key.fields, named) || slices.ContainsFunc(s.Value.fields, named)
}

func (f *field) load(b []byte) uint64 {
	if f.kind == HardwareAddress {
		return loadHardware(b[f.at:])
	}
	return f.number.Load(b[f.at:][:f.bytes])
}

func (f *field) store(b []byte, number uint64) {
	if f.kind == HardwareAddress {
		copy(b[f.at:], binary.BigEndian.AppendUint64(nil, number)[8-hardwareBytes:])
		return
	}
	f.number.Store(b[f.at:][:f.bytes], number)
}

func loadHardware(b []byte) uint64 {
	return uint64(binary.BigEndian.Uint16(b))<<32 | uint64(binary.BigEndian.Uint32(b[2:]))
}

func (h *Host) table(f *field) *Table {
	if f.source >= len(h.tables) {
		return &Table{}
	}
	return &h.tables[f.source]
}

// selects reports whether the field's conditions hold for an element in host form. key is nil for a
// field of the key.
func (f *field) selects(key, b []byte) bool {
	return f.applies(b) && (len(f.whenKey) == 0 || key != nil && all(f.whenKey, key))
}

func (f *field) nameIn(shared []byte) []byte { return shared[f.slot:][:f.nameBytes] }

// writeName translates one field to shared form: it stores the name that the field's number has on
// this host, such as the name of an interface. shared starts as a copy of the host form b. known is
// false if the number should have a name and has none. A Number that is not in its lookup table
// gets the placeholder noRow.
func (p *Part) writeName(f *field, shared, b []byte, h *Host) (known bool) {
	number := f.load(b)
	if f.kind == Interface {
		name, known := h.Interfaces.name(number)
		f.store(shared, 0)
		copy(f.nameIn(shared), name[:])
		return known
	}
	table := h.table(f)
	name := table.nameOf(number)
	if p.name == "key" {
		// Several numbers can have one name. Only one of them may use it in a key, or two elements
		// would get the same shared key.
		if chosen, _ := table.numberOf(name); chosen != number {
			name = nil
		}
	}
	known = name != nil
	copy(f.nameIn(shared), name)
	if f.kind == HardwareAddress && !known {
		return true // The address belongs to another machine, and is copied.
	}
	clear(shared[f.at:][:f.bytes])
	if !known && number != 0 {
		copy(f.nameIn(shared), bytes.Repeat([]byte{noRow}, f.nameBytes))
	}
	return known || number == 0
}

// writeNumber translates one field to host form: it stores this host's number for the name in
// shared, such as the index of an interface. host starts as a copy of shared. In a key, the number
// must translate back to the same name, or two entries would map to one element.
func (p *Part) writeNumber(f *field, host, shared []byte, h *Host) (err error) {
	name := f.nameIn(shared)
	number := uint64(0)
	switch {
	case isZero(name) && f.copies():
		if p.name == "key" && h.table(f).nameOf(f.load(shared)) != nil {
			return ownAddress(shared[f.at:][:f.bytes])
		}
		return nil
	case isNoRow(name) && p.name == "key":
		err = &MissingRow{Table: f.from.Target}
	case isZero(name), isNoRow(name):
	case f.kind == Interface:
		number, err = h.Interfaces.index(interfaceName(name), f.most(), p.name == "key")
	default:
		table := h.table(f)
		gone := false
		number, gone = table.numberOf(name)
		// A key may use the number of a removed row, because that number still identifies the element.
		if number == 0 || number > f.most() || p.name == "key" && !bytes.Equal(table.nameOf(number), name) {
			number = 0
			err = f.missing(shared)
		} else if p.name != "key" && gone {
			err = f.missing(shared)
		}
	}
	f.store(host, number)
	return err
}

// ownAddress returns errOwnAddress with the remedy. Only private.Reveal shows the address.
func ownAddress(address []byte) error {
	const remedy = "the entry waits; if the address means the same on all hosts, make the field same"
	whole := fmt.Errorf("%w, %s: %s", errOwnAddress, strings.ReplaceAll(fmt.Sprintf("% x", address), " ", ":"), remedy)
	return private.Hide(whole, errOwnAddress.Error()+" (see the agent's log): "+remedy)
}

func (f *field) missing(shared []byte) error {
	name := f.nameIn(shared)
	if f.kind == HardwareAddress {
		return &MissingInterface{Name: interfaceName(name).String()}
	}
	return &MissingRow{Table: f.from.Target, By: f.from.content, Content: bytes.Clone(name), Removed: shared[f.at] == removedMark}
}

// In shared form, a Number is replaced by the content of its table row, and its original bytes are
// zero. If the entry's owner has removed that row, the first of these bytes is removedMark.
const removedMark = 1

// MarkRemoved tells other hosts which table rows, such as backend servers, this host has lost. It
// returns a copy of a value in shared form, with removedMark set on exactly the Number fields whose
// rows h lacks, or nil if no mark changes. row is the content of a newly marked row, or nil. An
// empty table changes no mark, because the program's daemon has yet to load it.
//
// A mark in the key would change the key. So if h lacks a row that the key names, all numbers of
// the value are marked.
func (s *Schema) MarkRemoved(key, value []byte, h *Host) (marked, row []byte) {
	var keyRow []byte
	for i := range s.Key.fields {
		if f := &s.Key.fields[i]; f.namesRow(key) && h.table(f).loaded && !h.table(f).Resolves(f.nameIn(key)) {
			keyRow = f.nameIn(key)
		}
	}
	for i := range s.Value.fields {
		f := &s.Value.fields[i]
		if !f.namesRow(value) || !h.table(f).loaded {
			continue
		}
		lost := keyRow
		if !h.table(f).Resolves(f.nameIn(value)) {
			lost = f.nameIn(value)
		}
		if removed := lost != nil; removed != (value[f.at] == removedMark) {
			if marked == nil {
				marked = bytes.Clone(value)
			}
			marked[f.at] = 0
			if removed {
				marked[f.at] = removedMark
				row = lost
			}
		}
	}
	return marked, row
}

// IsAllMarked reports whether a value in shared form refers to table rows, and its owner has marked
// all of them as removed.
func (s *Schema) IsAllMarked(value []byte) (marked bool) {
	for i := range s.Value.fields {
		if f := &s.Value.fields[i]; f.namesRow(value) {
			marked = value[f.at] == removedMark
			if !marked {
				break
			}
		}
	}
	return marked
}

// namesRow reports whether the field holds the content of a row in a key or value in shared form.
func (f *field) namesRow(shared []byte) bool {
	return f.kind == Number && f.applies(shared) && !isZero(f.nameIn(shared)) && !isNoRow(f.nameIn(shared))
}

// KeepNames keeps a local change from altering a name that the program did not touch. For example,
// an entry names an interface by what is only an alternative name here, so the element reads back
// with the primary name. Other hosts may take that for another interface. So where the names in
// value and in the earlier value before mean the same number here, KeepNames copies the earlier
// name into value. Both values are in shared form.
func (s *Schema) KeepNames(value, before []byte, h *Host) {
	for i := range s.Value.fields {
		f := &s.Value.fields[i]
		if !f.named() || !f.applies(value) || !f.applies(before) || f.equal(value, before) || isNoRow(f.nameIn(value)) {
			continue
		}
		if f.equal(s.Value.Normal(nil, value, h), s.Value.Normal(nil, before, h)) {
			copy(value[f.at:][:f.bytes], before[f.at:])
			copy(f.nameIn(value), f.nameIn(before))
		}
	}
}

// equal compares a named field of two values in shared form.
func (f *field) equal(a, b []byte) bool {
	return bytes.Equal(f.nameIn(a), f.nameIn(b)) && bytes.Equal(a[f.at:][:f.bytes], b[f.at:][:f.bytes])
}

// normalName replaces the field's name in shared by the one that this host would read back after
// writing the element. For example, an interface's alternative name becomes its primary name.
func (p *Part) normalName(f *field, shared []byte, h *Host) {
	name := f.nameIn(shared)
	if f.kind == HardwareAddress && isZero(name) { // Another host may have copied one of this host's addresses.
		p.writeName(f, shared, shared, h)
		return
	}
	if !f.copies() || !isZero(name) {
		clear(shared[f.at:][:f.bytes])
	}
	if isNoRow(name) {
		clear(name)
	} else if f.kind == Interface {
		first := h.Interfaces.first(interfaceName(name))
		copy(name, first[:])
	} else if table := h.table(f); table.aliases {
		if number, _ := table.numberOf(name); number != 0 {
			copy(name, table.nameOf(number))
		}
	}
}

// nameOf returns the name that a number has on a host, or "".
func (f *field) nameOf(number uint64, h *Host) string {
	if f.kind != Interface {
		return string(h.table(f).nameOf(number))
	}
	if name, known := h.Interfaces.names[number]; known {
		return string(name[:])
	}
	return ""
}

// Moved reports whether a kernel element is outdated, because one of its interface indexes, row
// numbers or hardware addresses has lost or changed its meaning between the old host facts (was)
// and the new ones (is).
//
// reused reports that the number stands for something new, so a program may have written it since
// the change. row reports that the field is a Number. If a foreign hardware address in a key has
// become this host's own, all three results are true.
func (s *Schema) Moved(key, value []byte, was, is *Host) (moved, reused, row bool) {
	check := func(p *Part, key, b []byte) {
		for i := range p.fields {
			if f := &p.fields[i]; f.named() && f.selects(key, b) {
				number := f.load(b)
				if before, now := f.nameOf(number, was), f.nameOf(number, is); before != "" && before != now {
					moved = true
					reused = reused || now != ""
					row = row || f.kind == Number
				} else if before != now && f.kind == HardwareAddress && p == &s.Key {
					moved = true
					reused = true
					row = true
				}
				moved = moved || f.kind == Interface && was.Interfaces.losesSecondName(number, is.Interfaces)
			}
		}
	}
	check(&s.Key, nil, key)
	check(&s.Value, key, value)
	return moved, reused, row
}

// SharedValue is Part.Shared for the value of the element with this key, both in host form. Fields
// can depend on the key.
func (s *Schema) SharedValue(dst, key, value []byte, h *Host) (shared []byte, known bool) {
	return s.Value.shared(dst, key, value, h)
}

// noRow fills the name of a number that had no row on the host that wrote it. Other hosts write zero.
const noRow = 0xff

func isNoRow(name []byte) bool {
	return !slices.ContainsFunc(name, func(c byte) bool { return c != noRow })
}

// Rowless returns an error if a value in shared form has a number that had no row on the host that
// wrote it.
func (s *Schema) Rowless(value []byte) error {
	for i := range s.Value.fields {
		if f := &s.Value.fields[i]; f.kind == Number && isNoRow(f.nameIn(value)) {
			return &MissingRow{Table: f.from.Target}
		}
	}
	return nil
}

// WithoutRows returns what a value in shared form would read as if its numbers were missing from their
// lookup tables: one variant for each Number field that refers to a row, and one with all rows missing.
func (s *Schema) WithoutRows(value []byte) (forms [][]byte) {
	none := bytes.Clone(value)
	for i := range s.Value.fields {
		if f := &s.Value.fields[i]; f.kind == Number && !isZero(f.nameIn(value)) {
			one := bytes.Clone(value)
			name := bytes.Repeat([]byte{noRow}, f.nameBytes)
			copy(f.nameIn(one), name)
			copy(f.nameIn(none), name)
			forms = append(forms, one)
		}
	}
	return append(forms, none)
}

// KeepRowless preserves numbers that are in no lookup table. An entry cannot carry such a number,
// so the entry would zero it on returning to the host that wrote it. If neither the entry (shared)
// nor the existing element (present) has a row for a field, KeepRowless copies the element's number
// into value. value and present are in host form.
func (s *Schema) KeepRowless(value, present, shared []byte, h *Host) {
	for i := range s.Value.fields {
		if f := &s.Value.fields[i]; f.kind == Number && isNoRow(f.nameIn(shared)) && f.applies(present) && h.table(f).nameOf(f.load(present)) == nil {
			f.store(value, f.load(present))
		}
	}
}

func isZero(b []byte) bool { return !slices.ContainsFunc(b, func(c byte) bool { return c != 0 }) }
