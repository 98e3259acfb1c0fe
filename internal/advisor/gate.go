package advisor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Gate is a Bloom filter that programs ask before they look a key up in a list. The kernel cannot
// enumerate a filter, so no agent can replicate it, and programs never find an entry that only the
// list has.
type Gate struct {
	Filter, List mapwatch.ProgramMap
	Guessed      bool // Guessed is true if only the types of the maps connect the list with the filter.
}

// Evidence says what is wrong, given the names by which the user knows the two maps.
func (g Gate) Evidence(filter, list string) string {
	verdict := "does not work"
	if g.Guessed {
		verdict = "probably does not work"
	}
	return fmt.Sprintf("map %s %s without the Bloom filter %s, which cannot be replicated: programs ask a filter first, "+
		"so another host's entry has no effect until this host's filter has it, too", list, verdict, filter)
}

// GateRemedy is the remedy for a Gate.
const GateRemedy = "remove the filter from the program, or let a daemon on each host add the list's keys to the filter ('mapgossip watch' reports new ones)"

func isFilter(m mapwatch.ProgramMap) bool { return m.Type == "bloom_filter" }

// isList reports whether a lookup in a map can miss, so that a filter could save it.
func isList(m mapwatch.ProgramMap) bool {
	return strings.HasSuffix(m.Type, "hash") || m.Type == mapwatch.TypeLPMTrie || strings.HasSuffix(m.Type, "_of_maps")
}

// Gates returns the Gates of some related programs. uses is empty if their code cannot be read.
func Gates(programs []mapwatch.Program, uses []code.Use) (gates []Gate) {
	for _, filter := range mapsOf(programs, isFilter) {
		if !code.Affects(uses, filter.ID) {
			continue
		}
		lists, guessed := listsBehind(filter, programs, uses)
		for _, list := range lists {
			gates = append(gates, Gate{filter, list, guessed})
		}
	}
	return gates
}

// listsBehind returns the lists that a filter stands before, by the best evidence that there is.
//
// HAZARD: the analysis does not tell whether a lookup depends on the filter's answer. So the result
// can have a list that programs consult in any case.
func listsBehind(filter mapwatch.ProgramMap, programs []mapwatch.Program, uses []code.Use) (lists []mapwatch.ProgramMap, guessed bool) {
	decides := func(m mapwatch.ProgramMap) bool { return isList(m) && code.Affects(uses, m.ID) }
	// The analysis takes the bytes for which a program has asked a filter for a value of that filter.
	lists = mapsOf(programs, func(m mapwatch.ProgramMap) bool {
		return decides(m) && slices.ContainsFunc(uses, func(u code.Use) bool {
			usesKey := u.Map == m.ID && u.Key
			return usesKey && u.Does == code.Copies && u.From.Map == filter.ID
		})
	})
	if len(lists) > 0 {
		return lists, false
	}
	askers := slices.DeleteFunc(slices.Clone(programs), func(p mapwatch.Program) bool { return !slices.Contains(p.Maps, filter) })
	lists = mapsOf(askers, decides)
	tailCalls := mapsOf(askers, func(m mapwatch.ProgramMap) bool { return m.Type == "prog_array" })
	if len(lists) == 0 && len(tailCalls) > 0 {
		lists = mapsOf(programs, decides)
	}
	fitting := slices.DeleteFunc(slices.Clone(lists), func(m mapwatch.ProgramMap) bool { return m.KeyBytes != filter.ValueBytes })
	if len(fitting) > 0 {
		return fitting, true
	}
	return lists, true
}

// mapsOf returns the maps of the programs that pass a test, each once.
func mapsOf(programs []mapwatch.Program, test func(mapwatch.ProgramMap) bool) (found []mapwatch.ProgramMap) {
	for _, p := range programs {
		for _, m := range p.Maps {
			if test(m) && !slices.Contains(found, m) {
				found = append(found, m)
			}
		}
	}
	return found
}

// askGates adds a question to each list that stands behind a Bloom filter, unless the list is
// certainly not to be shared.
func askGates(ctx context.Context, kernel mapwatch.Kernel, proposals []Proposal) {
	byID := make(map[uint32]*Proposal)
	var ids []uint32
	for i, p := range proposals {
		if d, err := kernel.Describe(strings.TrimSuffix(p.Target, "/*")); err == nil {
			byID[d.ID] = &proposals[i]
			ids = append(ids, d.ID)
		}
	}
	programs, _ := kernel.Programs() // Without the list, no filter is known.
	programs = slices.DeleteFunc(slices.Clone(programs), func(p mapwatch.Program) bool {
		return !slices.ContainsFunc(p.Maps, func(m mapwatch.ProgramMap) bool { return byID[m.ID] != nil })
	})
	if len(mapsOf(programs, isFilter)) == 0 {
		return
	}
	uses, _ := kernel.Uses(ctx, ids) // Without the code, the types decide.
	for _, gate := range Gates(programs, uses) {
		list := byID[gate.List.ID]
		if list == nil || !list.mayBeShared() {
			continue
		}
		filter := gate.Filter.Name
		if p := byID[gate.Filter.ID]; p != nil {
			filter = p.Name
		}
		list.ask("%s. If you share the list, %s", gate.Evidence(filter, list.Name), GateRemedy)
	}
}
