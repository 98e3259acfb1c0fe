package option

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Known returns the profile's description of a map, which it looks up by the map's configured name and then by the last element
// of its target. The result names its lookup tables by full targets, in the same directory as the map.
func Known(c MapConfig, p profile.Profile) (profile.Map, error) {
	target, _ := mapwatch.ParseTarget(c.Target)
	if outer, inner := target.Outer(); inner {
		target = outer
	}
	dir, name := path.Split(target.Path + target.Name)
	m, err := p.Map(c.Name)
	if err != nil {
		var there error
		if m, there = p.Map(name); there != nil {
			return m, err
		}
	}
	if target.Device != "" {
		return m.OnDevice(target.Device)
	}
	return m.In(dir)
}

// WithDefaults returns c with the fields and options that profile p has for the map. The options of c take precedence, including
// those that its IdleTimeout implies. A field of c replaces the profile's field that covers the same bytes. For compatibility,
// some built-in profiles instead lose all their fields to those of c, see Profile.YieldsAllFields.
func WithDefaults(c MapConfig, p profile.Profile) (MapConfig, error) {
	m, err := Known(c, p)
	if err != nil {
		return c, err
	}
	own := Parse(c) // Faults reports the errors
	if !p.YieldsAllFields() {
		m = m.Without(own.FieldList)
	}
	if !own.dropsFieldsOf(p) {
		placed, err := m.PlacedFields()
		if err != nil {
			return c, err
		}
		c.Fields = placed + c.Fields
	}
	if known, _ := schema.ParseOnly(m.Options["only"]); len(known) > 0 && !own.Selected.Within(known) {
		return c, fmt.Errorf("profile %s is for the elements with %s, and your option only would share others: add that to each alternative with \"and\"", p.Name, m.Options["only"])
	}
	ownTimeout := c.IdleTimeout != 0
	for _, o := range Options() {
		if o.Name == "inner" && !IsInner(c.Target) { // The user may name a single inner map.
			continue
		}
		unset := !isSet(c.MapOptions, o)
		if need, has := m.Needs[o.Name]; has && unset {
			return c, fmt.Errorf("profile %s needs the option %s, because %s: add a line such as '%[2]s: %[4]s'", p.Name, o.Name, need.Why, need.Example)
		}
		implied := ownTimeout && (o.Name == "refresh" || o.Name == "expire") || o.Name == "key" && own.HasBuiltInProfile()
		if value, has := m.Options[o.Name]; has && unset && !implied {
			if err := c.Set(o.Name, strings.TrimSpace(value)); err != nil {
				return c, err
			}
		}
	}
	return c, nil
}

// builtInKey returns the kind of key, such as an IPv4 address, that the map's built-in profile declares, or "".
func (p *Parsed) builtInKey() string {
	if !p.HasBuiltInProfile() {
		return ""
	}
	known, _ := ProfileOf(p.MapOptions) // Faults reports the errors.
	if len(known.Maps) == 0 {
		return ""
	}
	m, _ := Known(p.MapConfig, known)
	return m.Options["key"]
}

// dropsFieldsOf reports whether the fields of p replace all those of a profile.
func (p *Parsed) dropsFieldsOf(known profile.Profile) bool {
	return known.YieldsAllFields() && p.effectiveFields != ""
}

// profileWarnings warns of each map whose own fields cause fields of its profile to be dropped.
func (s Set) profileWarnings() (warnings []Warning) {
	for _, c := range s {
		p, err := ProfileOf(c.MapOptions)
		if err != nil || !c.dropsFieldsOf(p) {
			continue
		}
		m, _ := Known(c.MapConfig, p) // Faults reports the error
		if dropped := slices.Sorted(maps.Keys(m.Without(c.FieldList).Fields)); len(dropped) > 0 {
			warnings = append(warnings, Warning{Map: c.Name, Text: fmt.Sprintf("your fields replace all fields of profile %s, also %s, and its check of the layout: add those that you need, on all members",
				p.Name, strings.Join(dropped, ", "))})
		}
	}
	return warnings
}

// WithProfile returns c with its profile applied. It leaves a pattern unchanged, because the profile is applied to each matching
// map separately.
func WithProfile(c MapConfig) (MapConfig, error) {
	if c.Profile == "" {
		return c, nil
	}
	p, err := ProfileOf(c.MapOptions)
	if err != nil || IsPattern(c) {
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

// profileLinkFaults returns a fault for each link of a profile whose target map is missing from s.
func (s Set) profileLinkFaults() (faults []Fault) {
	for i, m := range s.withProfiles() {
		for _, l := range m.Links {
			if len(s[i].Links) == 0 && !slices.ContainsFunc(s, func(o Parsed) bool { return o.Name == l.Map || IsPattern(o.MapConfig) }) {
				faults = append(faults, Fault{Field: "Maps", Map: i, Option: "profile",
					Err: fmt.Errorf("map %s: a part of its connections is in map %s: add that map under this name, with profile %s", m.Name, l.Map, m.Profile)})
			}
		}
	}
	return faults
}

// served returns the conditions that select the services of a load balancer whose connections in c are replicated, or "" for all
// services. It takes them from the option Only of the maps that the profile lists for its services.
func (s Set) served(c Parsed) string {
	inKey := func(f schema.Field) bool { return f.Kind == schema.Number && strings.HasPrefix(f.Name, "key") }
	if c.Profile == "" || !slices.ContainsFunc(c.FieldList, inKey) {
		return ""
	}
	p, _ := ProfileOf(c.MapOptions) // Faults reports the errors
	m, _ := Known(c.MapConfig, p)
	if !slices.ContainsFunc(c.FieldList, func(f schema.Field) bool { return inKey(f) && f.String() == m.Fields[f.Name] }) {
		return "" // The user has redefined the key's field, so it may not identify a service by its address.
	}
	var only schema.Only
	for _, other := range s {
		if known, err := Known(other.MapConfig, p); err == nil && other.Profile == c.Profile && slices.Contains(m.Services.Maps, known.Name) {
			only = append(only, other.Selected...)
		}
	}
	all := only.About(fmt.Sprintf("key[0:%d]", m.Services.AddressBytes)).Alternatives()
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " or ")
}

// FitsProfile returns an error if c takes its fields from a profile whose types differ from those of the kernel map.
func FitsProfile(c Parsed, key, value schema.Type, tables schema.TableTypes) error {
	if c.Profile == "" {
		return nil
	}
	p, err := ProfileOf(c.MapOptions)
	if err != nil {
		return err
	}
	m, err := Known(c.MapConfig, p)
	if err != nil {
		return err
	}
	if placed, err := m.PlacedFields(); err != nil || p.YieldsAllFields() && !c.TranslatesAs(placed) {
		return err
	}
	if err := cmp.Or(m.Fits(key, value), m.FitsTables(tables)); err != nil {
		return fmt.Errorf("profile %s does not fit the map: %w", c.Profile, err)
	}
	return nil
}

// isSet reports whether m has a value for o. A default that the user wrote counts, because it overrides a profile.
func isSet(m MapOptions, o Option) bool {
	if m.Get(o.Name) != "" {
		return true
	}
	byDefault, _, hasChoices := strings.Cut(o.Value, "|")
	explicit := m
	return hasChoices && explicit.Set(o.Name, byDefault) == nil && explicit == m
}
