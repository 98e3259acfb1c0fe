package audit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

// An entry can depend on a map that no agent can replicate: a Bloom filter that programs ask first,
// or a table of devices, sockets or the like in which the entry selects a slot.

// gated returns a finding for each replicated list that does not work without the Bloom filter m. The
// findings have no answer, because no line of the configuration fills the filter.
func (s Setup) gated(m unshared, gates []advisor.Gate) (list status.Findings) {
	for _, gate := range gates {
		if gate.Filter.ID != m.ID {
			continue
		}
		for _, of := range s.Maps {
			outer := s.idsAt(strings.TrimSuffix(of.Target, "/*"))
			if slices.Contains(of.ids, gate.List.ID) || slices.Contains(outer, gate.List.ID) {
				list = append(list, status.Finding{Map: of.Name, Code: status.CodeUnsharedMap, Severity: finding.Suspect,
					Evidence: gate.Evidence(m.title(), of.Name), Remedy: advisor.GateRemedy})
			}
		}
	}
	return list
}

// slotsRemedy returns the advice for a table of this host's objects, such as a devmap, whose slots
// the entries of a replicated map select. It returns "" if the code shows no such entries.
func (s Setup) slotsRemedy(m unshared) string {
	for _, of := range s.Maps {
		if all := sample.Numberings(m.uses, of.ids[0], m.ID, m.KeyBytes); len(all) > 0 {
			return fmt.Sprintf("%s of map %s selects its slots, so let your loader fill the same slots alike on all hosts", all[0].Element, of.Name)
		}
	}
	return ""
}
