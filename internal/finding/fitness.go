package finding

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/node/status"
)

// Fit reports whether a host meets the default Demand for these maps, and the reasons if not.
func Fit(s status.Status, names []string, known ...Finding) (fit bool, reasons []string) {
	return DemandFor(names).MetBy(s, known)
}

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

// MetBy reports whether a host could take over, and the reasons if not. OfStatus explains known.
func (d Demand) MetBy(s status.Status, known List) (fit bool, reasons []string) {
	if len(d.Maps) > 0 {
		s = restrict(s, d.Maps, known)
	}
	s.Maps = slices.Clone(s.Maps)
	for i := range s.Maps {
		m := &s.Maps[i]
		// An agent of release 0.8.0 has only the finding, and not the field.
		isPosted := slices.ContainsFunc(known, func(f Finding) bool { return f.code == CodeProgramGone && f.Map == m.Name })
		m.ProgramGone = d.Program && (m.ProgramGone || isPosted)
	}
	_, reasons = OfStatus(s, time.Time{}).Verdict(Unfit)
	for _, name := range d.Maps {
		switch i := slices.IndexFunc(s.Maps, func(m status.MapStatus) bool { return m.Name == name }); {
		case i < 0:
			reasons = append(reasons, "this agent has no map named "+strconv.Quote(name)+": 'mapgossip maps' lists the names, and each needs a parameter of its own")
		case !s.Maps[i].Bound:
			reasons = append(reasons, "map "+name+" is not there, or not read yet")
		}
	}
	return len(reasons) == 0 && s.Ready, append([]string{}, reasons...)
}

// restrict returns a copy of s without the problems of maps that are not in names.
func restrict(s status.Status, names []string, known List) status.Status {
	other := func(name string) bool { return !slices.Contains(names, name) }
	wasReady := len(s.NotReady) == 0
	all := s.Maps
	s.NotReady = without(s.NotReady, func(reason string) bool {
		about := waitOf(reason, s, known).Map
		return about != "" && other(about)
	})
	s.Ready = s.Ready || !wasReady && len(s.NotReady) == 0
	s.Maps = without(all, func(m status.MapStatus) bool { return other(m.Name) })
	s.Unmatched = nil
	s.Members = slices.Clone(s.Members)
	for i := range s.Members {
		m := &s.Members[i]
		m.Differ, m.Lacks = without(m.Differ, other), without(m.Lacks, other)
		m.Missing = without(m.Missing, func(lost status.Missing) bool { return other(lost.Map) })
		m.Unbacked = without(m.Unbacked, func(u status.Unbacked) bool { return other(u.Map) })
		if m.Self { // Maps that only another member has stay listed, because they may reveal a misspelled name here.
			m.Alone = without(m.Alone, other)
			m.WhyNot = without(m.WhyNot, func(reason string) bool {
				return len(without(strings.Fields(strings.ReplaceAll(reason, ",", " ")), other)) == 0
			})
		}
	}
	return s
}

// without is slices.DeleteFunc on a copy.
func without[T any](list []T, drop func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), drop)
}
