// Package layout converts keys and values to readable text and back, by the
// types in a map's BTF. It is pure: no kernel, no file.
//
// The text is one line: {saddr: 10.0.0.1, dport: 443, flags: [SYN, 0], name:
// "eth0"}. Format writes it. Parse reads it, and also what people type: without
// braces, or with = instead of the colon. AppendJSON and ParseJSON are the same
// printer and parser with the syntax of JSON.
//
// BTF does not say what an integer means. The name of a field decides whether
// it is shown as an address; see notation.go. Declare overrides that guess.
package layout

import (
	"encoding/binary"
	"reflect"
	"slices"
	"strings"
)

// Layout is a type in the form that Format and Parse need. The zero Layout
// means bytes of an unknown type. A Layout never changes after it was made;
// copies share their parts, and all methods are safe for concurrent use.
type Layout struct {
	Kind     string  `json:"kind"`               // int, bool, char, enum, struct, union, array, bytes, kernel; empty: unknown
	Type     string  `json:"type"`               // name in C, such as __be32 or struct flow_key; may be empty
	Bytes    int     `json:"bytes"`              // size
	Signed   bool    `json:"signed,omitempty"`   // int, char, enum
	Fields   []Field `json:"fields,omitempty"`   // struct, union
	Element  *Layout `json:"element,omitempty"`  // array
	Count    int     `json:"count,omitempty"`    // array
	Names    []Name  `json:"names,omitempty"`    // enum
	Reversed bool    `json:"reversed,omitempty"` // int: in the byte order that is not this host's (__be32)
}

// Kinds of a Layout.
const (
	Int    = "int"    // of 1, 2, 4 or 8 bytes
	Bool   = "bool"   // of one byte
	Char   = "char"   // of one byte
	Enum   = "enum"   // of 1, 2, 4 or 8 bytes
	Struct = "struct" // has Fields
	Union  = "union"  // has Fields
	Array  = "array"  // Count of Element
	Bytes  = "bytes"  // a type without a meaning outside the kernel
	Kernel = "kernel" // data of the kernel, such as struct bpf_spin_lock: reads as zero, shown as -
)

// Field of a struct or union.
type Field struct {
	Name   string `json:"name"`           // empty: anonymous
	Offset int    `json:"offset"`         // in bits
	Bits   int    `json:"bits,omitempty"` // size of a bit field; 0: no bit field
	Layout Layout `json:"layout"`
}

// Name is a named value of an enum.
type Name struct {
	Name  string `json:"name"`
	Value int64  `json:"value"` // for an unsigned value of 8 bytes: its bits
}

// Known reports whether the type is known.
func (l Layout) Known() bool { return l.Kind != "" }

func (l *Layout) isAggregate() bool { return l.Kind == Struct || l.Kind == Union }

// isSection reports whether the type is a data section, such as .bss, whose members are global
// variables.
func (l *Layout) isSection() bool { return l.Kind == Struct && strings.HasPrefix(l.Type, ".") }

// isLittleEndian reports whether this host is little endian.
func isLittleEndian() bool { return binary.NativeEndian.Uint16([]byte{1, 0}) == 1 }

// order returns the byte order of an int.
func (l *Layout) order() binary.ByteOrder {
	if isLittleEndian() != l.Reversed {
		return binary.LittleEndian
	}
	return binary.BigEndian
}

// member is a field that C code can name. The fields of anonymous structs and
// unions belong to the struct around them.
type member struct {
	name   string
	offset int // in bits
	bits   int // size of a bit field; 0: no bit field
	layout *Layout
}

// fewMembers is the size of a buffer for appendMembers, with which most structs need no allocation.
const fewMembers = 16

// isLike reports whether two types, or those of the elements of arrays, differ in size at most.
func (l *Layout) isLike(o *Layout) bool {
	if l.Kind != o.Kind {
		return false
	}
	for l.Kind == Array && o.Kind == Array {
		l, o = l.Element, o.Element
	}
	return !l.hasFields() && !o.hasFields() || reflect.DeepEqual(l, o)
}

// appendMembers appends all named fields, with base bits added to their
// offsets. With shown, it leaves out fields of a union that only repeat an
// earlier one, or are padding beside a field that is none.
func (l *Layout) appendMembers(to []member, base int, shown bool) []member {
	type shownField struct {
		notation
		size   int
		layout *Layout
	}
	var said []shownField
	named := l.Kind == Union && slices.ContainsFunc(l.Fields, func(f Field) bool { return !isPadding(f.Name) })
	for i := range l.Fields {
		f := &l.Fields[i]
		if l.Kind == Union && shown {
			if named && isPadding(f.Name) {
				continue
			}
			m := member{bits: f.Bits, layout: &f.Layout}
			n, size := f.Layout.notation(f.Name), m.size()
			if slices.ContainsFunc(said, func(o shownField) bool { return o.notation == n && o.size >= size && o.layout.isLike(&f.Layout) }) {
				continue
			}
			said = append(said, shownField{n, size, &f.Layout})
		}
		switch {
		case f.Name != "":
			to = append(to, member{f.Name, base + f.Offset, f.Bits, &f.Layout})
		case f.Layout.isAggregate():
			to = f.Layout.appendMembers(to, base+f.Offset, shown)
		}
	}
	return to
}
