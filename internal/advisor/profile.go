package advisor

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ProposeProfiles revises proposals for the maps of programs that have a profile. A map with
// several profiles gets a proposal for each. The other maps of such a program are not shared unless
// the user confirms them.
func ProposeProfiles(kernel mapwatch.Kernel, all []Proposal) (revised []Proposal) {
	types := func(target string) (key, value schema.Type, err error) {
		if inner, _ := kernel.Inner(target); len(inner) > 0 {
			target = inner[0]
		}
		m, err := kernel.Open(target)
		if err != nil {
			return key, value, err
		}
		defer m.Close()
		return option.HostTypes(option.MapConfig{}, m)
	}
	var found []profile.Profile
	var others []Proposal
	tables := make(map[uint32]bool)
	profiles := profile.All()
	for _, p := range all {
		before := len(revised)
		for _, known := range profiles {
			m, unknown := option.Known(p.MapConfig, known)
			if unknown != nil || known.Suggest == profile.Never || len(m.Fields) == 0 {
				continue
			}
			key, value, err := types(p.Target)
			if err != nil || m.KeyBytes != 0 && m.KeyBytes != key.Bytes { // Another program has a map of the same name.
				continue
			}
			misfit := m.Fits(key, value)
			if misfit == nil {
				misfit = m.FitsTables(types)
			}
			switch {
			case known.Name == bpftraceProfile && !p.addsUp:
				p = Proposal{MapConfig: option.MapConfig{Name: p.Name, Target: p.Target}, Why: "a map of bpftrace that hosts cannot add up; " + seeNotes(known)}
			case known.Suggest == profile.Mention && misfit == nil:
				p.Why = p.Why + "; " + seeNotes(known)
				p.Key = m.Options["key"]
			case known.Suggest == profile.Mention:
			case misfit != nil:
				p.Shared = false
				p.Unconfirmed = true
				p.Why = "it may belong to a version that profile " + known.Name + " does not know"
				p.ask("profile %s does not fit: %v", known.Name, misfit)
			default:
				found = append(found, known)
				revised = append(revised, withProfile(p, known, m))
				for _, t := range m.Tables {
					d, _ := kernel.Describe(t.Name) // No error is expected, because FitsTables has just opened the table.
					tables[d.ID] = true
				}
			}
		}
		if len(revised) == before {
			others = append(others, p)
		}
	}
	for _, p := range others {
		local := slices.IndexFunc(found, func(known profile.Profile) bool { return known.IsLocal(p.Name) })
		switch d, err := kernel.Describe(p.Target); {
		case err == nil && tables[d.ID]:
			p = Proposal{MapConfig: p.MapConfig, Why: isNumbered}
		case local >= 0:
			p = Proposal{MapConfig: p.MapConfig, Why: "each host has its own, says profile " + found[local].Name}
		case p.Shared && len(found) > 0:
			p.Shared = false
			p.Unconfirmed = true
			p.Why = "profile " + found[0].Name + " does not have it"
			p.Questions = []string{"share it only if it belongs to another program, or to a feature that the profile does not cover"}
		}
		revised = append(revised, p)
	}
	return revised
}

func seeNotes(p profile.Profile) string {
	return fmt.Sprintf("read the notes in 'mapgossip profiles %s'", p.Name)
}

// withProfile returns the proposal for a map that matches the entry m of a profile.
func withProfile(was Proposal, known profile.Profile, m profile.Map) Proposal {
	p := Proposal{Shared: true, Why: known.Program, Because: map[string]string{"profile": seeNotes(known)}, Withheld: make(map[string]string)}
	p.Name = was.Name
	p.Target = was.Target
	p.Profile = known.Name
	if known.Suggest == profile.Ask {
		p.Shared = false
		p.Unconfirmed = true
		p.ask("if these connections should survive this host, use profile %s", known.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(m.Needs)) {
		p.Withheld[name] = m.Needs[name].Example
		p.explain(name, "complete this line: "+m.Needs[name].Why)
	}
	return p
}
