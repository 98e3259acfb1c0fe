package convert

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// declared is the type of a value with its Layout.Fields.
type declared struct {
	value  *layout.Layout
	fields string
}

// nameOf returns the path of the member that a field occupies. Without such a member, it returns text,
// which describes the field by its bytes.
func (d declared) nameOf(text string) string {
	at, bytes := schema.BytesOf(text)
	return cmp.Or(member{Layout: d.value}.pathTo("value", 8*at, 8*bytes), text)
}

// pairTranslated checks that the translated fields have followed their members, and returns Plan.Declared.
func (p *pairing) pairTranslated(from, to declared) ([]string, error) {
	is := schema.Describe(to.fields).Translated
	var moved []string
	for _, field := range schema.Describe(from.fields).Translated {
		moved = append(moved, schema.Relocate(field, p.moved))
		if _, follows := schema.Added(moved, is[:slices.Index(is, moved[len(moved)-1])+1]); !follows {
			return nil, fmt.Errorf("the field %s is gone, or has changed its size, its declaration, or its order among the translated fields", from.nameOf(field))
		}
	}
	added, ok := schema.Added(moved, is)
	if !ok {
		return nil, errors.New("the option only was added")
	}
	return added, nil
}

// pairCounters checks that the counters have followed their members, and returns Plan.Columns.
func (p *pairing) pairCounters(from, to declared) (columns []int, err error) {
	was, is := schema.Describe(from.fields), schema.Describe(to.fields)
	moved := make([]string, len(was.Counters))
	for i, c := range was.Counters {
		moved[i] = schema.Relocate(c.Text, p.moved)
		isCounter := slices.ContainsFunc(is.Counters, func(o schema.DescribedCounter) bool { return o.Text == moved[i] })
		if !isCounter && p.reads(c.At, c.Bytes) {
			return nil, fmt.Errorf("the counter %s has another size or declaration, or is no counter now", from.nameOf(c.Text))
		}
	}
	inOrder := len(was.Counters) == len(is.Counters)
	windows := false
	for i, c := range is.Counters {
		column := slices.Index(moved, c.Text)
		if column < 0 && !p.isAdded(c.At, c.Bytes) {
			return nil, fmt.Errorf("the counter %s is an old member that was no counter", to.nameOf(c.Text))
		}
		columns = append(columns, column)
		inOrder = inOrder && column == i
		windows = windows || c.Since
	}
	if windows && len(was.Counters) > 0 {
		if !inOrder {
			return nil, errors.New("a counter with since was added, removed or reordered")
		}
		// The shares of such counters have two numbers for each.
		for i := range is.Counters {
			columns = append(columns, len(is.Counters)+i)
		}
	}
	return columns, nil
}

// moved returns where a range of the old value's bytes is in the new value. It returns false unless
// the members in that range are copied unchanged, and all move by the same distance.
func (p *pairing) moved(at, bytes int) (to int, ok bool) {
	for bit, source := range p.source {
		if !within(int(source), at, bytes) {
			continue
		}
		shift := bit - int(source)
		if shift%8 != 0 || (ok && to != at+shift/8) {
			return 0, false
		}
		to = at + shift/8
		ok = true
	}
	return to, ok && !p.rewrites(at, bytes)
}

// reads reports whether the new value takes anything from a range of the old value's bytes.
func (p *pairing) reads(at, bytes int) bool {
	return p.rewrites(at, bytes) || slices.ContainsFunc(p.source, func(source int32) bool { return within(int(source), at, bytes) })
}

func (p *pairing) rewrites(at, bytes int) bool {
	return slices.ContainsFunc(p.numbers, func(n number) bool { return schema.Overlap(n.from.offset, n.from.bits(), 8*at, 8*bytes) })
}

// isAdded reports whether a range of the new value's bytes takes nothing from the old value.
func (p *pairing) isAdded(at, bytes int) bool {
	for bit, source := range p.source {
		if within(bit, at, bytes) && source != added && source != unused {
			return false
		}
	}
	return true
}

func within(bit, at, bytes int) bool { return bit >= 0 && bit/8 >= at && bit/8-at < bytes }
