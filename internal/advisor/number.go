package advisor

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
)

const isNumbered = "each host numbers its rows, and the agent translates these numbers"

// proposeNumbers proposes a field of the kind number for each struct member of a shared map that
// programs use as an index into an unshared table.
func proposeNumbers(all []*candidate) {
	for _, table := range all {
		hasOtherRole := table.Shared || table.Unconfirmed || table.allocates
		hasRows := table.samples != nil && !table.Globals && !table.shape.IsPerCPU()
		if hasOtherRole || !hasRows || !code.Affects(table.samples.Uses, table.ID) {
			continue
		}
		translated := false
		open := false
		for _, c := range all {
			if !c.Shared || c.samples == nil {
				continue
			}
			for _, n := range sample.Numberings(slices.Concat(c.samples.Uses, table.samples.Uses), c.ID, table.ID, table.shape.KeyBytes) {
				f, is, complete := c.samples.NumberIn(table.samples, table.Target, n)
				switch {
				case !is || slices.ContainsFunc(c.Advice.Fields, func(o sample.Advised) bool { return o.Name == f.Name }):
				case complete:
					c.setField(f)
					translated = true
				default:
					c.ask("if hosts number the rows of %s in different ways, add the field '%s: %s'. After by, name what identifies a row on all hosts; in a union, add when (docs/reference/fields.md)", table.Name, f.Name, f)
					open = true
				}
			}
		}
		if translated && !open {
			table.numbered = true
			table.Why = isNumbered
			table.Questions = nil
		}
	}
}
