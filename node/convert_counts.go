package node

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/field/outline"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// convertCounts gives c.to the counts of c.counted, which include shares of earlier kernel maps that
// no host could read again. It also states where the numbers in the kernel map come from.
func (c *conversion) convertCounts() {
	from, to := c.counted, c.to
	sums := to.counts.sums
	sums.SetAuthor(counter.AuthorOf(c.kernel.Fields().Author()))
	sums.Store.Progress().Begin(c.wall)
	inPlace := c.isInPlace(from)
	fits := from.fits(&to.mapMeta)
	carried := from == c.from && c.rewriting != nil
	columns := c.columns(carried)
	if from.counts != nil && slices.Max(columns) >= 0 {
		earlier := from.counts.sums.Store
		sums.Inherit(earlier, columns)
		// With its watermarks, the store refuses the deleted shares that an absent host brings back. But
		// it must have each share, and beside a new counter those of this kernel map are read again.
		hasAll := !inPlace || !slices.Contains(columns, -1)
		if from == c.from && (carried || fits) && hasAll {
			sums.Store.Resume(earlier.Progress().Report(), func(crdt.Slot) bool { return false })
			to.counts.known = carried && !inPlace
			to.counts.inherited = inPlace && !carried
		}
	}
	switch {
	case inPlace && slices.Equal(schema.CountFields(from.Fields), schema.CountFields(to.Fields)):
		to.Provenance, to.NewMap = from.Provenance, from.NewMap
	case inPlace:
		c.redeclare(columns)
	case carried || fits:
		to.Provenance, to.NewMap = slices.Repeat([]counter.Provenance{counter.FromReplaced}, to.Counters), true
	default:
		to.Provenance, to.NewMap = c.kernel.Fields().ProvenanceAfter(from.Fields, to.Counted), true
	}
}

// columns returns for each number in the new counts its index in those of c.counted, or -1. carried
// says whether the entries of that past were carried over.
func (c *conversion) columns(carried bool) []int {
	from, to := c.counted, c.to
	if carried && c.rewriting.plan != nil && from.counts != nil {
		return c.rewriting.plan.Columns()
	}
	columns := slices.Repeat([]int{-1}, to.Counters)
	if from.KeyBytes != to.KeyBytes || outline.Change(from.Outline, to.Outline) != "" {
		return columns
	}
	was, is := schema.CountFields(from.Fields), schema.CountFields(to.Fields)
	for i := range columns {
		switch {
		case slices.Equal(was, is):
			columns[i] = i
		case len(columns) == len(is): // Counters with windows have more numbers, and start afresh.
			columns[i] = slices.Index(was, is[i])
		}
	}
	return columns
}

// redeclare states where the numbers come from if the same kernel map has got other counters.
func (c *conversion) redeclare(columns []int) {
	from, to := c.counted, c.to
	provenance := c.kernel.Fields().ProvenanceAfter(from.Fields, to.Counted)
	counters := schema.Describe(to.Fields).Counters
	for i := range provenance {
		switch column := columns[i]; {
		case column < 0:
			c.redeclared |= 1 << i
			// No number stems from another host if the map was held back before a program had counted.
			if len(to.Counted) == 0 && !from.hasNumbers(counters[i].Counter) {
				provenance[i] = counter.FromPrograms
			}
		case column < len(from.Provenance): // The numbers have not been judged yet.
			provenance[i] = from.Provenance[column]
		default:
			provenance[i] = counter.FromKept
		}
	}
	to.Provenance, to.NewMap = provenance, from.NewMap
}

// hasNumbers reports whether an entry may have a number other than 0 in the bytes of a counter.
func (p *past) hasNumbers(c schema.Counter) bool {
	if p.entries.Store == nil || c.At+c.Bytes > p.ValueBytes {
		return true
	}
	for e := range p.entries.Store.All() {
		if !e.Deleted && c.Load(e.Value) != 0 {
			return true
		}
	}
	return false
}
