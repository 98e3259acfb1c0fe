package option

import (
	"path"
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Tables returns the targets of all lookup tables that number fields use. For a pattern with a
// profile, it includes the tables of every map that the pattern may match.
func (s Set) Tables() (targets []string) {
	for _, c := range s {
		for _, f := range c.FieldList {
			if f.Kind == schema.Number {
				targets = append(targets, f.In)
			}
		}
		if c.Profile == "" || !IsPattern(c.MapConfig) {
			continue
		}
		p, _ := ProfileOf(c.MapOptions) // Faults reports the error
		m, err := Known(c.MapConfig, p)
		if err == nil { // The pattern refers to the inner maps of an outer map that the profile knows.
			for _, t := range m.Tables {
				targets = append(targets, t.Name)
			}
			continue
		}
		for _, m := range p.Maps {
			for _, t := range m.Tables {
				targets = append(targets, path.Join(path.Dir(c.Target), t.Name))
			}
		}
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}
