// Package slots holds state beside a crdt.Store, indexed by the slots of its keys.
package slots

import "github.com/mapgossip/mapgossip/crdt"

// PageSize is how many neighbouring slots share a page of a Column.
const PageSize = 256

// Column has a value for each slot. A page takes memory once one of its values is set. The zero
// Column has only zero values.
type Column[T comparable] []*[PageSize]T

// page returns the page of a slot, or nil.
func (c Column[T]) page(slot crdt.Slot) *[PageSize]T {
	if i := int(slot / PageSize); i < len(c) {
		return c[i]
	}
	return nil
}

// At returns the value of a slot.
func (c Column[T]) At(slot crdt.Slot) (value T) {
	if p := c.page(slot); p != nil {
		return p[slot%PageSize]
	}
	return value
}

// Edit returns the value of a slot for the caller to change.
func (c *Column[T]) Edit(slot crdt.Slot) *T {
	p := c.page(slot)
	if p == nil {
		p = c.addPage(int(slot / PageSize))
	}
	return &p[slot%PageSize]
}

func (c *Column[T]) addPage(i int) *[PageSize]T {
	for i >= len(*c) {
		*c = append(*c, nil)
	}
	(*c)[i] = new([PageSize]T)
	return (*c)[i]
}

// Reset gives a slot the zero value.
func (c Column[T]) Reset(slot crdt.Slot) {
	if p := c.page(slot); p != nil {
		var zero T
		p[slot%PageSize] = zero
	}
}

// ResetPage gives all slots in the page of a slot the zero value, and releases the page.
func (c Column[T]) ResetPage(slot crdt.Slot) {
	if c.page(slot) != nil {
		c[slot/PageSize] = nil
	}
}

// Shrink releases the pages that have only zero values.
func (c Column[T]) Shrink() {
	for i, p := range c {
		if p != nil && *p == [PageSize]T{} {
			c[i] = nil
		}
	}
}
