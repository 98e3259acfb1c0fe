package option

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/schema"
)

// Parsed is a MapConfig whose text options have been parsed. The product reads the typed fields. The text
// remains to be shown, compared and saved. Copies share the slices, which nothing changes.
type Parsed struct {
	MapConfig

	Links          []Link         // Keeps
	Allocators     []Allocator    // Free
	FieldList      []schema.Field // Fields
	Selected       schema.Only    // Only
	MemberPatterns []string       // Members
	excluded       []string       // Exclude
	ProfileKey     string         // the option key of a built-in profile, which does not count as set by the user

	effectiveFields string // Fields, see schema.Effective

	// KeptWith has the conditions of the other maps whose elements keep those of a map with Only, also through a third map.
	// They decide which of its elements are shared, so members must agree on them. Set.Inherit sets it.
	KeptWith string

	// Served has the conditions that the maps of connections set on a service's address, see profile.Services. It is
	// empty if all services count. Members need not agree on it. Set.Inherit sets it.
	Served string

	Err error // why Free, Only or Fields cannot be parsed; nil if Faults has found nothing
}

// Link is one line of MapOptions.Keeps: each element refers to an element of another map, or of the same map.
type Link struct {
	Line string // as the user wrote it
	Map  string // the name of the map that is referred to
	Key  string // what makes up a key of that map, for schema.CompileReference

	malformed bool // the line has no =
}

// Parse parses the text options of c. It accepts any text: Faults and LinkFaults validate.
func Parse(c MapConfig) Parsed {
	p := Parsed{MapConfig: c, MemberPatterns: values(c.Members), excluded: values(c.Exclude), effectiveFields: schema.Effective(c.Fields)}
	for _, line := range values(c.Keeps) {
		name, key, found := strings.Cut(line, "=")
		p.Links = append(p.Links, Link{line, strings.TrimSpace(name), key, !found})
	}
	p.FieldList, p.Err = schema.ParseFields(c.Fields)
	if c.Free != "" {
		var err error
		p.Allocators, err = ParseFree(c.Free)
		p.Err = cmp.Or(err, p.Err)
	}
	if c.Only != "" {
		var err error
		p.Selected, err = schema.ParseOnly(c.Only)
		p.Err = cmp.Or(err, p.Err)
	}
	p.ProfileKey = p.builtInKey()
	return p
}

// values returns the values of a repeatable option; nil if it is not set.
func values(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(text, "\n")
}

// Equal reports whether p and o have the same configuration.
func (p Parsed) Equal(o Parsed) bool {
	return p.MapConfig == o.MapConfig && p.KeptWith == o.KeptWith && p.Served == o.Served
}

// SameMap reports whether p and o describe the same kernel map, translated in the same way.
func (p Parsed) SameMap(o Parsed) bool {
	return p.Target == o.Target && p.Into == o.Into && p.Fields == o.Fields && p.Types == o.Types &&
		(p.Refresh > 0) == (o.Refresh > 0) && p.sameTimers(&o) && p.Free == o.Free && p.Only == o.Only && p.KeptWith == o.KeptWith && p.Served == o.Served
}

// KeepsMap reports whether elements of p keep elements of the named map.
func (p *Parsed) KeepsMap(name string) bool {
	return slices.ContainsFunc(p.Links, func(l Link) bool { return l.Map == name })
}

// HasFields reports whether the option Fields is set.
func (p *Parsed) HasFields() bool { return p.Fields != "" }

// HasLocalFields reports whether the fields leave some bytes of the map to each host.
func (p *Parsed) HasLocalFields() bool { return schema.HasLocal(p.FieldList) }

// IsPartial reports whether the option Only is set.
func (p *Parsed) IsPartial() bool { return p.Only != "" }

// TranslatesRecords reports whether the record of a change is not yet a change of an entry.
func (p *Parsed) TranslatesRecords() bool { return p.HasFields() || p.IsPartial() }

// TranslatesAs reports whether another text of the option Fields gives the entries the same meaning.
func (p *Parsed) TranslatesAs(fields string) bool {
	return p.effectiveFields == schema.Effective(fields)
}

// NeedsSchema reports whether the agent must know what is inside the elements.
func (p *Parsed) NeedsSchema() bool { return p.TranslatesRecords() || p.AdoptsTimers() }

// Set is the maps of one member, in the order of the configuration. Its methods say what follows for
// one map from the options of the others.
type Set []Parsed

// ParseAll parses each of maps as it is.
func ParseAll(maps []MapConfig) (s Set) {
	for _, c := range maps {
		s = append(s, Parse(c))
	}
	return s
}

// InForce returns the maps that the member with this node ID is to have, with the options that profiles and
// links give them. elsewhere are the maps that only other members are to have.
func InForce(maps []MapConfig, node string) (here, elsewhere Set) {
	for _, p := range ParseAll(maps) {
		if p.isFor(node) {
			here = append(here, p)
		} else {
			elsewhere = append(elsewhere, p)
		}
	}
	return here.withProfiles().Inherit(), elsewhere
}

// Configs returns the configuration of each map.
func (s Set) Configs() (maps []MapConfig) {
	for i := range s {
		maps = append(maps, s[i].MapConfig)
	}
	return maps
}

// IsKept reports whether elements of some map keep elements of the named map.
func (s Set) IsKept(name string) bool {
	for i := range s {
		if s[i].KeepsMap(name) {
			return true
		}
	}
	return false
}

// IsLinked reports whether p keeps elements, or has elements that are kept.
func (s Set) IsLinked(p *Parsed) bool { return len(p.Links) > 0 || s.IsKept(p.Name) }

// NeedsEntries reports whether an entry of p does more than hold a value: it holds a port, keeps other
// elements, or gets refreshes. To drop the entry from a cache would end that.
func (s Set) NeedsEntries(p *Parsed) bool {
	return len(p.Allocators) > 0 || s.IsLinked(p) || p.Refresh > 0 || p.AdoptsTimers()
}

// AreBeside reports whether elements of two maps may be parts of one connection, and one part expires by itself.
// A named group says that maps belong together. Without a name, only Expire in both maps suggests that.
func (s Set) AreBeside(a, b *Parsed) bool {
	alone := func(p *Parsed) bool { return p.Expire > 0 && !s.IsKept(p.Name) }
	if a.Name == b.Name || a.Group != b.Group {
		return false
	}
	return alone(a) && alone(b) || a.Group != "" && (alone(a) || alone(b))
}

// HasBeside reports whether some map is beside p, see AreBeside.
func (s Set) HasBeside(p *Parsed) bool {
	for i := range s {
		if s.AreBeside(p, &s[i]) {
			return true
		}
	}
	return false
}

// ConnectionEvidence returns what suggests that the elements of p are connections, or "" if nothing does.
// hasTimer reports whether the values of the named map are known to have a bpf_timer.
func (s Set) ConnectionEvidence(p *Parsed, hasTimer func(name string) bool) string {
	if evidence := s.ownEvidence(p, hasTimer); evidence != "" {
		return "it has " + evidence
	}
	for i := range s {
		if other := &s[i]; s.AreBeside(p, other) {
			if evidence := s.ownEvidence(other, hasTimer); evidence != "" {
				return fmt.Sprintf("map %s has %s", other.Name, evidence)
			}
		}
	}
	return ""
}

// ownEvidence is ConnectionEvidence without the maps beside p.
func (s Set) ownEvidence(p *Parsed, hasTimer func(name string) bool) string {
	switch {
	case p.AdoptsTimers() || hasTimer(p.Name):
		return "a bpf_timer in its values"
	case p.IdleTimeout > 0:
		return "idle-timeout"
	case p.Deletes == DeletesNewest:
		return "deletes=newest"
	case p.Apply == ApplyTakeover:
		return "apply=takeover"
	case len(p.Allocators) > 0:
		return "the option free"
	case s.IsLinked(p):
		return "a link by keeps"
	}
	return ""
}

// showsActivity reports whether p or one of its keepers declares activity.
func (s Set) showsActivity(p Parsed) bool { return s.anyKeeper(p, (*Parsed).DeclaresActivity) }

// sharesSome reports whether elements of p or of one of its keepers can be shared by themselves.
func (s Set) sharesSome(p Parsed) bool {
	return s.anyKeeper(p, func(p *Parsed) bool { return !p.IsPartial() || len(p.Selected) > 0 })
}

// Reaches reports whether the named map is p or one of its keepers.
func (s Set) Reaches(name string, p Parsed) bool {
	return s.anyKeeper(p, func(keeper *Parsed) bool { return keeper.Name == name })
}

// keptWith returns Parsed.KeptWith.
func (s Set) keptWith(p Parsed) string {
	if !p.IsPartial() {
		return ""
	}
	var all []string
	for _, keeper := range s {
		if keeper.Name != p.Name && s.Reaches(keeper.Name, p) {
			all = append(all, keeper.Selected.Alternatives()...)
		}
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " or ")
}

// anyKeeper reports whether test is true of p or of a map that keeps it, also through other maps.
func (s Set) anyKeeper(p Parsed, test func(*Parsed) bool) bool {
	reached := []Parsed{p}
	for i := 0; i < len(reached); i++ {
		if test(&reached[i]) {
			return true
		}
		for _, keeper := range s {
			if (keeper.Name == p.Name || keeper.KeepsMap(reached[i].Name)) && !slices.ContainsFunc(reached, keeper.Equal) {
				reached = append(reached, keeper)
			}
		}
	}
	return false
}

// IsVouchedFor reports whether the fields say what all bytes of the values are.
func IsVouchedFor(c Parsed) bool {
	return slices.ContainsFunc(c.FieldList, func(f schema.Field) bool { return f.Name == "value" && f.Kind == schema.Same })
}
