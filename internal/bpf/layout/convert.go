package layout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// Conversion is a key or value of another version of its type, read by the names of its members.
type Conversion struct {
	Bytes []byte // Bytes has zeros for the members that the text lacks.
	Given []byte // Given marks the bits that the text has filled.
	// Places has the bytes that each word of the text has filled, in the order of the text.
	Places []Place
	Gone   []string // Gone names the members of the text that the type lacks, such as limits.burst.
	Enums  []Place  // Enums has the places of the enums, whose names may have had other numbers.
}

// Place is a range of bytes.
type Place struct{ At, Bytes int }

// Convert reads a text that Format has written for any version of the type l. Members may have come,
// gone, moved, or changed their size, also in nested structs and arrays. The error names the first
// member that does not fit; the Conversion then has all others.
func Convert(l Layout, text string) (Conversion, error) {
	c := converter{all: newSpan(l.Bytes)}
	c.Bytes = c.all.bytes
	c.Given = c.all.given
	v, err := parsePrinted(text)
	if err != nil {
		return c.Conversion, err
	}
	c.value(&v, member{layout: &l}, "")
	return c.Conversion, c.err
}

// SameMembers reports whether two texts of Format have the same members in the same order.
func SameMembers(a, b string) bool {
	x, _ := parsePrinted(a) // A malformed text has the members before its fault.
	y, _ := parsePrinted(b)
	return slices.Equal(x.appendNames(nil), y.appendNames(nil))
}

type converter struct {
	Conversion
	all span
	err error
}

func (c *converter) fail(path string, err error) {
	if path != "" {
		err = fmt.Errorf("%s: %w", path, err)
	}
	c.err = cmp.Or(c.err, err)
}

// value writes v into m, whose offset counts from the start of the whole type.
func (c *converter) value(v *printed, m member, path string) {
	switch l := m.layout; {
	case v.word == kernelWord:
	case v.kind == printedStruct && l.isAggregate():
		c.members(v, m, path)
	case v.kind == printedArray && l.Kind == Array:
		c.elements(v, m, path)
	case v.kind != printedWord:
		c.fail(path, fmt.Errorf("it had several parts, and is of type %s now", cmp.Or(l.Type, l.Kind)))
	default:
		if err := c.word(v.word, m); err != nil {
			c.fail(path, err)
		}
		c.Places = append(c.Places, Place{m.offset / 8, (m.offset%8 + m.size() + 7) / 8})
	}
}

func (c *converter) members(v *printed, of member, path string) {
	members := of.layout.appendMembers(nil, of.offset, false)
	for i := range v.parts {
		part := &v.parts[i]
		path := strings.TrimPrefix(path+"."+part.name, ".")
		if at := slices.IndexFunc(members, func(m member) bool { return m.name == part.name && m.within(c.Bytes) }); at >= 0 {
			c.value(part, members[at], path)
		} else if part.word != kernelWord {
			c.Gone = append(c.Gone, path)
		}
	}
}

func (c *converter) elements(v *printed, of member, path string) {
	l := of.layout
	for i := range v.parts {
		m := member{name: strings.TrimSuffix(of.name, "s"), offset: of.offset + 8*i*l.Element.Bytes, layout: l.Element}
		switch part := &v.parts[i]; {
		case i >= l.Count && !part.isZero():
			c.fail(path, fmt.Errorf("element %d is not zero, and the array has only %s now", i, phrase.Count(l.Count, "element")))
		case i >= l.Count:
		case part.word == restZero:
			c.Places = append(c.Places, Place{m.offset / 8, (l.Count - i) * l.Element.Bytes})
		default:
			c.value(part, m, fmt.Sprintf("%s[%d]", path, i))
		}
	}
}

// word writes a number, an address, a text or bytes in hex.
func (c *converter) word(word string, m member) error {
	l := m.layout
	if l.Kind == Int {
		word = cmp.Or(map[string]string{"false": "0", "true": "1"}[word], word)
	}
	if l.Kind == Enum && m.bits == 0 {
		c.Enums = append(c.Enums, Place{m.offset / 8, l.Bytes})
	}
	p := parser{left: word}
	if m.bits > 0 {
		return p.bitField(m, c.all)
	}
	if n := l.notation(m.name); n == digits || n == mac {
		if b, is := Hex(word); is { // An array of bytes is printed as one word, but may grow like any other.
			if len(b) > l.Bytes && !isZero(b[l.Bytes:]) {
				return fmt.Errorf("%s does not fit into %s", cut(word), phrase.Count(l.Bytes, "byte"))
			}
			return c.all.of(m).put(append(b, make([]byte, l.Bytes)...)[:l.Bytes])
		}
	}
	if l.isAggregate() && l.notation(m.name) == plain {
		return errors.New("it was a single value, and has members now")
	}
	if err := p.value(l, m.name, c.all.of(m)); err != nil || p.left == "" {
		return err
	}
	return fmt.Errorf("unexpected %s", cut(p.left))
}
