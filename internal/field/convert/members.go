package convert

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/outline"
)

// member is a part of a key or value.
type member struct {
	*layout.Layout
	name     string
	offset   int  // offset counts bits from the start of the key or value.
	bitField int  // bitField is the size of a bit field, or 0.
	inUnion  bool // Other members may use the same bits.
}

func (m member) bits() int { return cmp.Or(m.bitField, 8*m.Bytes) }

func (m member) element(i int) member {
	return member{Layout: m.Element, offset: m.offset + 8*i*m.Element.Bytes, inUnion: m.inUnion}
}

// members returns the members that C code can name, including those of anonymous structs and unions.
func (m member) members() (all []member) {
	for i := range m.Fields {
		f := &m.Fields[i]
		inner := member{&f.Layout, f.Name, m.offset + f.Offset, f.Bits, m.inUnion || m.Kind == layout.Union}
		if f.Name != "" {
			all = append(all, inner)
		} else if isAggregate(inner.Layout) {
			all = append(all, inner.members()...)
		}
	}
	return all
}

// pathTo returns the path of the innermost part of m that has exactly the given bits, or "". path is
// the path of m.
func (m member) pathTo(path string, offset, bits int) string {
	if bits <= 0 || offset < m.offset || offset >= m.offset+m.bits() {
		return ""
	}
	switch {
	case isAggregate(m.Layout):
		for _, inner := range m.members() {
			if found := inner.pathTo(path+"."+inner.name, offset, bits); found != "" {
				return found
			}
		}
	case m.Kind == layout.Array && m.Element.Bytes > 0:
		i := (offset - m.offset) / (8 * m.Element.Bytes)
		if found := m.element(i).pathTo(fmt.Sprintf("%s[%d]", path, i), offset, bits); found != "" {
			return found
		}
	}
	if offset == m.offset && bits == m.bits() {
		return path
	}
	return ""
}

// hasContent is false for padding, and for the kernel's own data, such as a lock.
func (m member) hasContent() bool { return m.Kind != layout.Kernel && !outline.IsPadding(m.name) }

func isAggregate(l *layout.Layout) bool { return l.Kind == layout.Struct || l.Kind == layout.Union }

func isNumber(l *layout.Layout) bool {
	return l.Kind == layout.Int || l.Kind == layout.Bool || l.Kind == layout.Char || l.Kind == layout.Enum
}

// These values of pairing.source stand for bits that are not copied.
const (
	unused    = -1 - iota // The bit is padding.
	added                 // The bit belongs to a new member.
	rewritten             // The bit belongs to one of pairing.numbers.
)

// pairing says where each bit of a new key or value comes from.
type pairing struct {
	source  []int32  // source has, for each new bit, the old bit that is copied, or one of the constants above.
	numbers []number // numbers have another size, sign or numbering.
	cut     []cut
	gone    string // gone is the path of one member that only the old type has.
	fresh   string // fresh is the path of one member that only the new type has.
}

// cut is the end of an array that has shrunk. Its bytes must be zero.
type cut struct {
	path     string
	from, to int
}

// pairTypes matches the members of two sound types by name.
func pairTypes(path string, from, to *layout.Layout) (*pairing, error) {
	p := &pairing{source: slices.Repeat([]int32{unused}, 8*to.Bytes)}
	if err := p.pair(path, member{Layout: from}, member{Layout: to}); err != nil {
		return nil, err
	}
	if p.gone != "" && p.fresh != "" {
		return nil, fmt.Errorf("%s is gone and %s is new, which may be a rename", p.gone, p.fresh)
	}
	return p, nil
}

func (p *pairing) pair(path string, from, to member) error {
	switch {
	case from.Kind == layout.Kernel && to.Kind == layout.Kernel:
		return nil
	case isAggregate(from.Layout) && isAggregate(to.Layout):
		return p.pairMembers(path, from, to)
	case from.Kind == layout.Array && to.Kind == layout.Array:
		return p.pairElements(path, from, to)
	case isNumber(from.Layout) && isNumber(to.Layout):
		return p.pairNumbers(path, from, to)
	case from.Kind == layout.Bytes && to.Kind == layout.Bytes && from.Bytes == to.Bytes:
		return p.copyBits(path, from, to)
	}
	return fmt.Errorf("%s was of type %s, and is of type %s now", path, cmp.Or(from.Type, from.Kind), cmp.Or(to.Type, to.Kind))
}

func (p *pairing) pairMembers(path string, from, to member) error {
	old := from.members()
	for _, m := range to.members() {
		i := slices.IndexFunc(old, func(o member) bool { return o.name == m.name })
		if i < 0 {
			if m.hasContent() {
				p.fresh = cmp.Or(p.fresh, path+"."+m.name)
				p.add(m)
			}
			continue
		}
		was := old[i]
		old = slices.Delete(old, i, i+1)
		// Padding shrinks when a new member takes a part of it. Otherwise it is copied, because
		// only its name suggests that it is unused.
		if outline.IsPadding(m.name) && was.bits() != m.bits() {
			continue
		}
		if err := p.pair(path+"."+m.name, was, m); err != nil {
			return err
		}
	}
	if i := slices.IndexFunc(old, member.hasContent); i >= 0 {
		p.gone = cmp.Or(p.gone, path+"."+old[i].name)
	}
	return nil
}

func (p *pairing) pairElements(path string, from, to member) error {
	ofNumbers := isNumber(from.Element) && isNumber(to.Element)
	if ofNumbers && from.Bytes == to.Bytes && from.Count != to.Count { // __u8[16] has become __u32[4], for example.
		return p.copyBits(path, from, to)
	}
	for i := range to.Count {
		if i >= from.Count {
			p.add(to.element(i))
		} else if err := p.pair(fmt.Sprintf("%s[%d]", path, i), from.element(i), to.element(i)); err != nil {
			return err
		}
	}
	if from.Count > to.Count {
		p.cut = append(p.cut, cut{path, from.element(to.Count).offset / 8, from.element(from.Count).offset / 8})
	}
	return nil
}

func (p *pairing) pairNumbers(path string, from, to member) error {
	if from.Reversed != to.Reversed {
		return fmt.Errorf("%s has another byte order", path)
	}
	n := number{path: path, from: from, to: to, renumbered: renumbering(from.Layout, to.Layout)}
	switch {
	case n.keepsBits():
		return p.copyBits(path, from, to)
	case from.inUnion || to.inUnion:
		return fmt.Errorf("%s is in a union, and has another size, sign or numbering", path)
	}
	p.numbers = append(p.numbers, n)
	for bit := range to.bits() {
		p.source[to.offset+bit] = rewritten
	}
	return nil
}

// copyBits pairs two members of equal size.
func (p *pairing) copyBits(path string, from, to member) error {
	for bit := range to.bits() {
		source := &p.source[to.offset+bit]
		old := int32(from.offset + bit)
		if *source >= 0 && *source != old {
			return fmt.Errorf("%s shares its bytes with another member now", path)
		}
		*source = old
	}
	return nil
}

// add marks the bits of a new member, except those that it shares with an old one in a union.
func (p *pairing) add(m member) {
	if m.Kind == layout.Kernel {
		return
	}
	for bit := range m.bits() {
		if source := &p.source[m.offset+bit]; *source == unused {
			*source = added
		}
	}
}

// isIdentity reports whether each member has kept its name, its bits and their meaning.
func (p *pairing) isIdentity() bool {
	for bit, source := range p.source {
		if source != unused && source != int32(bit) {
			return false
		}
	}
	return p.gone == "" && len(p.cut) == 0
}
