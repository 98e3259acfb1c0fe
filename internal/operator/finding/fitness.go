package finding

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

// Demand is what a health check asks of a host.
type Demand struct {
	// If Maps is not empty, only those maps and the host as a whole count, so that one program's map
	// does not keep another program waiting.
	Maps    []string
	Program bool // Program demands that no map that counts has lost its program.
}

// DemandFor returns the default Demand. A check of the whole host demands the programs. A check of
// named maps does not, because a loader waits for its maps before it loads its program.
func DemandFor(names []string) Demand { return Demand{Maps: names, Program: len(names) == 0} }

// MetBy reports whether a host could take over, and the reasons if not.
func (d Demand) MetBy(s status.Status) (fit bool, reasons []string) {
	counted := s.Findings.Where(d.counts)
	_, reasons = counted.Verdict(status.Unfit)
	if !d.Program { // A loader waits for the entries, whatever other hosts have.
		for _, f := range counted.OfCode(status.CodeIncomplete) {
			reasons = append(reasons, f.Evidence)
		}
	}
	for _, name := range d.Maps {
		switch i := slices.IndexFunc(s.Maps, func(m status.MapStatus) bool { return m.Name == name }); {
		case i < 0:
			reasons = append(reasons, "this agent has no map named "+strconv.Quote(name)+": 'mapgossip maps' lists the names, and each needs a parameter of its own")
		case s.Maps[i].Hold != nil: // An unfilled map has a finding.
		case !s.Maps[i].Bound:
			reasons = append(reasons, "map "+name+" is not there, or not read yet")
		}
	}
	// A status that is not ready and does not say why has not been judged, so it proves nothing.
	isJudged := s.Ready || len(s.Findings.With(status.NotReady)) > 0
	return isJudged && len(reasons) == 0, reasons
}

func (d Demand) counts(f status.Finding) bool {
	if f.Code == status.CodeProgramGone && !d.Program {
		return false
	}
	return len(d.Maps) == 0 || f.Map == "" || slices.Contains(d.Maps, f.Map)
}

// unfitness adds the findings that make this host unfit to take over, based on a comparison with
// the other members. Each names its map, so that a Demand can leave it out.
//
// A host is not unfit merely because no other member could take over from it: the last live host,
// and each of two standbys, must be able to take over.
func (c *collector) unfitness() {
	at := slices.IndexFunc(c.Members, func(m status.Member) bool { return m.Self })
	if at < 0 {
		return
	}
	self := c.Members[at]
	living := slices.DeleteFunc(slices.Clone(c.Members), func(m status.Member) bool { return m.Self || m.State != gossip.StateAlive })
	for _, name := range self.Lacks {
		hasOwnFinding := slices.Contains(c.Reloading, name) || c.mapNamed(name).Hold != nil
		if !hasOwnFinding {
			c.unfit(name, "", "missing on this host")
		}
	}
	for _, m := range c.Maps {
		if m.Hold != nil && !m.Hold.Filled {
			c.incomplete(m.Name, "it is held back, and has never got the cluster's entries: 'mapgossip status' has the lines that end the hold")
		}
	}
	for _, name := range self.Alone {
		c.misnamed(name, living)
	}
	for _, lost := range self.Missing {
		c.missingEntries(lost)
	}
	if self.Role == status.RoleStandby {
		c.otherLayouts()
	}
	for _, name := range differFromAll(living) {
		c.unfit(name, "", "this host differs from all living members")
	}
}

func (c *collector) unfit(mapName, member, why string) {
	c.add(status.Finding{Code: status.CodeUnfit, Map: mapName, Member: member, Severity: status.Unfit, Evidence: "map " + mapName + ": " + why})
}

// incomplete judges a map whose kernel map lacks entries. That takes no host out of service while most
// hosts are no better.
func (c *collector) incomplete(mapName, why string) {
	if !slices.Contains(c.MostlyLacking, mapName) {
		c.unfit(mapName, "", why)
		return
	}
	c.add(status.Finding{Code: status.CodeIncomplete, Map: mapName, Evidence: "map " + mapName + ": " + why, Notice: true,
		Remedy: "it stays in service, because fewer than half of the members have all entries"})
}

// misnamed judges a map that only this host has. That counts only if the other members probably
// have the map under another name.
func (c *collector) misnamed(name string, living []status.Member) {
	if similar := c.mapNamed(name).Similar; similar != "" {
		c.unfit(name, "", "only this host has it (did you mean "+similar+"?)")
	} else if slices.ContainsFunc(living, func(m status.Member) bool { return len(m.Alone) > 0 }) {
		c.unfit(name, "", "only this host has it, and another member may have it under another name")
	}
}

// missingEntries judges the entries that a kernel map of this host does not hold.
func (c *collector) missingEntries(lost status.Missing) {
	if lost.Waiting > 0 {
		c.incomplete(lost.Map, fmt.Sprintf("this host lacks %d of the entries", lost.Waiting))
	}
	if lost.Evicted > 0 {
		c.incomplete(lost.Map, fmt.Sprintf("this host evicted %d of the entries", lost.Evicted))
	}
	if reason := c.mapNamed(lost.Map).CapacityReason; reason != "" {
		c.incomplete(lost.Map, reason)
	}
}

// otherLayouts judges the maps of a standby that have another layout on an active host.
func (c *collector) otherLayouts() {
	for _, m := range c.Members {
		if m.Self || m.Role != status.RoleActive {
			continue
		}
		for _, name := range m.Lacks {
			if c.mapNamed(name).Layouts != "" {
				c.unfit(name, m.Node, "the active host "+m.Node+" has another layout or other fields, so this host gets none of its entries")
			}
		}
	}
}

// mapNamed returns the status of a map of this host, or the zero value.
func (c *collector) mapNamed(name string) status.MapStatus {
	for _, m := range c.Maps {
		if m.Name == name {
			return m
		}
	}
	return status.MapStatus{}
}

// differFromAll returns the maps in which each of the members differs from this host.
func differFromAll(members []status.Member) []string {
	if len(members) == 0 {
		return nil
	}
	differ := slices.Clone(members[0].Differ)
	for _, m := range members[1:] {
		differ = slices.DeleteFunc(differ, func(name string) bool { return !slices.Contains(m.Differ, name) })
	}
	return differ
}
