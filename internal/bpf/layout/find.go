package layout

import (
	"fmt"
	"strconv"
	"strings"
)

// Part is a named part of a type.
type Part struct {
	Offset int // in bits
	Bits   int // size of a bit field; 0: no bit field
	Layout Layout
}

// Find returns the part that path names: last_seen, legs[1].packets, or the whole type for
// an empty path. The error lists the names that exist.
func (l Layout) Find(path string) (Part, error) {
	p := Part{Layout: l}
	for rest := path; rest != ""; {
		if index, is := strings.CutPrefix(rest, "["); is {
			index, after, closed := strings.Cut(index, "]")
			if !closed {
				return Part{}, fmt.Errorf("[%s: ] is missing", index)
			}
			i, err := strconv.Atoi(index)
			if p.Layout.Kind != Array || err != nil || i < 0 || i >= p.Layout.Count {
				return Part{}, fmt.Errorf("no element [%s] in %s", index, p.Layout.Type)
			}
			element := *p.Layout.Element
			p = Part{Offset: p.Offset + 8*i*element.Bytes, Layout: element}
			rest = after
			continue
		}
		rest = strings.TrimPrefix(rest, ".")
		name := p.Layout.firstName(rest)
		rest = rest[len(name):]
		m, found := p.Layout.member(name)
		if !found {
			names := FieldNames(&p.Layout)
			if len(names) == 0 {
				return Part{}, fmt.Errorf("no member %s in %s, which has no members", name, p.Layout.Type)
			}
			return Part{}, fmt.Errorf("no member %s in %s; it has: %s", name, p.Layout.Type, strings.Join(names, ", "))
		}
		p = Part{Offset: p.Offset + m.offset, Bits: m.bits, Layout: *m.layout}
	}
	return p, nil
}

// FirstMember returns the path of the first member that has a bit of mask, such as .legs[1].port. The
// path is empty for a type without members. found is false if mask has only bits of padding.
func FirstMember(l *Layout, mask []byte) (path string, found bool) {
	switch {
	case isZero(mask) || l.Kind == Kernel:
	case l.Kind == Array && l.Element.hasFields():
		for i := range l.Count {
			if below, found := FirstMember(l.Element, mask[i*l.Element.Bytes:][:l.Element.Bytes]); found {
				return fmt.Sprintf("[%d]%s", i, below), true
			}
		}
	case l.isAggregate() && l.notation("") == plain:
		for _, m := range l.appendMembers(nil, 0, false) {
			if isPadding(m.name) || !m.within(mask) || m.isZero(mask) {
				continue
			}
			if m.bits > 0 {
				return "." + m.name, true
			}
			if below, found := FirstMember(m.layout, m.bytes(mask)); found {
				return "." + m.name + below, true
			}
		}
	default:
		return "", true
	}
	return "", false
}

// firstName returns the name with which a path begins. A static variable of a function has dots in
// its own name, such as FUNCTION.VARIABLE, so the longest name of a member wins.
func (l *Layout) firstName(path string) string {
	path, _, _ = strings.Cut(path, "[")
	for {
		dot := strings.LastIndexByte(path, '.')
		if dot < 0 {
			return path
		}
		if _, found := l.member(path); found {
			return path
		}
		path = path[:dot]
	}
}

// member returns the field of that name.
func (l *Layout) member(name string) (member, bool) {
	for i := range l.Fields {
		f := &l.Fields[i]
		switch {
		case f.Name == "" && f.Layout.isAggregate():
			if m, found := f.Layout.member(name); found {
				m.offset += f.Offset
				return m, true
			}
		case f.Name == name && name != "":
			return member{f.Name, f.Offset, f.Bits, &f.Layout}, true
		}
	}
	return member{}, false
}

// Match reads a value of the part, as Parse does. want has the bits of the value and mask
// those that belong to the part, both from byte Offset/8 on.
func (p Part) Match(value string) (mask, want []byte, err error) {
	if p.Bits == 0 {
		if want, err = p.Layout.Parse(value); err != nil {
			return nil, nil, err
		}
		for range want {
			mask = append(mask, 0xff)
		}
		return mask, want, nil
	}
	n, err := p.Layout.parseNumber(value, p.Bits)
	if err != nil {
		return nil, nil, err
	}
	offset := p.Offset % 8
	mask, want = make([]byte, (offset+p.Bits+7)/8), make([]byte, (offset+p.Bits+7)/8)
	storeBits(mask, offset, p.Bits, ^uint64(0))
	storeBits(want, offset, p.Bits, n)
	return mask, want, nil
}

// Load returns the number in b. If l is an Int, further bytes may follow the number. Otherwise b
// must have 1, 2, 4 or 8 bytes, and Load returns 0 for any other size.
func (l Layout) Load(b []byte) uint64 { return l.load(l.leadingInt(b)) }

// Store writes a number to b, which is as for Load. It leaves a b of a wrong size unchanged.
func (l Layout) Store(b []byte, n uint64) { l.store(l.leadingInt(b), n) }

// leadingInt cuts off the bytes that follow an Int, such as the further members of a struct.
func (l *Layout) leadingInt(b []byte) []byte {
	if l.Kind == Int && l.Bytes > 0 && len(b) > l.Bytes {
		return b[:l.Bytes]
	}
	return b
}
