package option

import (
	"fmt"
	"path"
	"slices"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/profile"
)

// known returns what a profile knows of a map, by its name in the cluster or at its target.
func (c MapConfig) known(p profile.Profile) (profile.Map, error) {
	m, err := p.Map(c.Name)
	if err == nil {
		return m, nil
	}
	target, _ := mapwatch.ParseTarget(c.Target)
	if outer, inner := target.Outer(); inner {
		target = outer
	}
	if m, there := p.Map(path.Base(target.Path + target.Name)); there == nil {
		return m, nil
	}
	return m, err
}

// WithDefaults returns c with the fields and options that p has for the map. Those of c win, also those
// that its IdleTimeout implies.
func WithDefaults(c MapConfig, p profile.Profile) (MapConfig, error) {
	m, err := c.known(p)
	if err != nil {
		return c, err
	}
	if schema.Effective(c.Fields) == "" {
		placed, err := m.PlacedFields()
		if err != nil {
			return c, err
		}
		c.Fields = placed + c.Fields
	}
	for _, o := range c.options() {
		unset := o.text != nil && *o.text == "" || o.duration != nil && *o.duration == 0
		implied := c.IdleTimeout != 0 && (o.duration == &c.Refresh || o.duration == &c.Expire)
		if value, has := m.Options[o.name]; has && unset && !implied {
			if err := c.Set(o.name, value); err != nil {
				return c, err
			}
		}
	}
	return c, nil
}

// WithProfile returns c with what its profile has for the map. A pattern stays as it is: each
// map that it matches has its own.
func WithProfile(c MapConfig) (MapConfig, error) {
	if c.Profile == "" || IsPattern(c) {
		return c, nil
	}
	p, err := profile.Find(c.Profile)
	if err != nil {
		return c, err
	}
	return WithDefaults(c, p)
}

// withProfiles returns a copy of s with WithProfile applied to each map. Faults reports the errors.
func (s Set) withProfiles() Set {
	s = slices.Clone(s)
	for i := range s {
		if c, _ := WithProfile(s[i].MapConfig); c != s[i].MapConfig {
			s[i] = Parse(c)
		}
	}
	return s
}

// FitsProfile returns an error if the fields of c are from a profile that does not fit the map.
func FitsProfile(c MapConfig, key, value schema.Type) error {
	if c.Profile == "" {
		return nil
	}
	p, err := profile.Find(c.Profile)
	if err != nil {
		return err
	}
	m, err := c.known(p)
	if err != nil {
		return err
	}
	if placed, err := m.PlacedFields(); err != nil || placed != schema.Effective(c.Fields) {
		return err
	}
	if err := m.Fits(key, value); err != nil {
		return fmt.Errorf("profile %s does not fit the map: %w", c.Profile, err)
	}
	return nil
}
