package option

import (
	"path"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/node/profile"
)

// Tables returns the targets of the tables that number fields name, also those of the maps that a pattern with a profile may find.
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
		p, _ := profile.Find(c.Profile) // Faults reports the error
		for _, m := range p.Maps {
			for _, t := range m.Tables {
				targets = append(targets, path.Join(path.Dir(c.Target), t.Name))
			}
		}
	}
	return targets
}
