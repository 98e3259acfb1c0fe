package option

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Parsed is a MapConfig whose text options have been parsed. Code should read the typed fields; the
// text is kept only for display, comparison and storage. Copies share the slices, which must not be
// modified.
type Parsed struct {
	MapConfig

	Links          []Link         // parsed from Keeps
	Allocators     []Allocator    // parsed from Free
	FieldList      []schema.Field // parsed from Fields, without the forms
	Selected       schema.Only    // parsed from Only
	MemberPatterns []string       // parsed from Members
	excluded       []string       // parsed from Exclude
	ProfileKey     string         // the value that a built-in profile gives the option "key"; not set by the user

	effectiveFields string         // Fields as normalized by schema.Effective
	forms           []schema.Field // the fields that only say how people type a member

	// KeptWith is set for a map that replicates only some elements (option Only). It holds the Only
	// conditions of all maps that link to this map, directly or through others. An element is also
	// replicated if its parent is, so members must agree on these conditions too. Set.Inherit sets it.
	KeptWith string

	// Served selects the services of a load balancer whose connections are replicated, by
	// conditions on the service's address (see profile.Services). It is empty if all are
	// replicated. Members need not agree on it. Set.Inherit sets it.
	Served string

	Err error // the parse error of Free, Only or Fields; nil for a configuration that passes Faults
}

// Link is one line of MapOptions.Keeps: each element refers to an element of another map, or of the
// same map.
type Link struct {
	Line string // the line as the user wrote it
	Map  string // the name of the map that is referred to
	Key  string // the expression that builds a key of that map, see schema.CompileReference

	malformed bool // whether the line lacks "="
}

// Parse parses the text options of c. It accepts any text: Faults and LinkFaults validate.
func Parse(c MapConfig) Parsed {
	p := Parsed{MapConfig: c, MemberPatterns: values(c.Members), excluded: values(c.Exclude), effectiveFields: schema.Effective(c.Fields)}
	for _, line := range values(c.Keeps) {
		name, key, found := strings.Cut(line, "=")
		p.Links = append(p.Links, Link{line, strings.TrimSpace(name), key, !found})
	}
	fields, err := schema.ParseFields(c.Fields)
	p.Err = err
	for _, f := range fields {
		if schema.IsForm(f) {
			p.forms = append(p.forms, f)
		} else {
			p.FieldList = append(p.FieldList, f)
		}
	}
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

// Forms returns the fields of p that only say how people type a member, see schema.IsForm.
func Forms(p *Parsed) []schema.Field { return p.forms }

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

// KeepsMap reports whether p links to the named map with the option keeps.
func (p *Parsed) KeepsMap(name string) bool {
	return slices.ContainsFunc(p.Links, func(l Link) bool { return l.Map == name })
}

// HasFields reports whether the configuration describes parts of the key or value, such as times or
// interface indexes.
func (p *Parsed) HasFields() bool { return p.Fields != "" }

// HasLocalFields reports whether the map has a local field, in which each host keeps its own bytes.
func (p *Parsed) HasLocalFields() bool { return schema.HasLocal(p.FieldList) }

// IsPartial reports whether only some elements of the map are replicated (option Only).
func (p *Parsed) IsPartial() bool { return p.Only != "" }

// TranslatesRecords reports whether the map's change records must be translated or filtered before
// they become entries.
func (p *Parsed) TranslatesRecords() bool { return p.HasFields() || p.IsPartial() }

// TranslatesAs reports whether fields, a value of the option Fields, yields the same shared form as
// the fields of p.
func (p *Parsed) TranslatesAs(fields string) bool {
	return p.effectiveFields == schema.Effective(fields)
}

// NeedsSchema reports whether the agent must know what is inside the elements.
func (p *Parsed) NeedsSchema() bool { return p.TranslatesRecords() || p.AdoptsTimers() }

// Set holds the maps of one member, in the order of the configuration. Its methods answer questions
// about one map that depend on the options of other maps.
type Set []Parsed

// ParseAll parses each map, without applying profiles or inherited options.
func ParseAll(maps []MapConfig) (s Set) {
	for _, c := range maps {
		s = append(s, Parse(c))
	}
	return s
}

// InForce splits maps by the option "members", which restricts a map to some hosts. The first Set
// has the maps that the member with this node ID replicates, with their profiles and inherited
// options applied, and with DirectionReceive where the option "writers" omits the member. The second
// Set has the rest.
func InForce(maps []MapConfig, node string) (here, elsewhere Set) {
	for _, p := range ParseAll(maps) {
		if !includes(values(p.Writers), node) {
			p.Direction = DirectionReceive
		}
		if includes(p.MemberPatterns, node) {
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

// IsKept reports whether any map links to the named map with the option keeps.
func (s Set) IsKept(name string) bool {
	for i := range s {
		if s[i].KeepsMap(name) {
			return true
		}
	}
	return false
}

// IsLinked reports whether p is the source or the target of a link (option keeps).
func (s Set) IsLinked(p *Parsed) bool { return len(p.Links) > 0 || s.IsKept(p.Name) }

// NeedsEntries reports whether the store must keep every entry of p, and may not discard old ones
// as it does for a cache. That is so if the entries reserve ports, are linked to other entries, are
// refreshed, or have timers.
func (s Set) NeedsEntries(p *Parsed) bool {
	return len(p.Allocators) > 0 || s.IsLinked(p) || p.Refresh > 0 || p.AdoptsTimers()
}

// AreBeside reports whether two maps may hold parts of the same connection, while at least one of
// them expires its elements by itself and not with a parent. That is assumed if both are in the
// same named group, or if neither is in a group and both expire by themselves.
func (s Set) AreBeside(a, b *Parsed) bool {
	alone := func(p *Parsed) bool { return p.Expire > 0 && !s.IsKept(p.Name) }
	if a.Name == b.Name || a.Group != b.Group {
		return false
	}
	return alone(a) && alone(b) || a.Group != "" && (alone(a) || alone(b))
}

// HasBeside reports whether another map may hold parts of the same connections as p, while one of
// the two expires its elements independently.
func (s Set) HasBeside(p *Parsed) bool {
	for i := range s {
		if s.AreBeside(p, &s[i]) {
			return true
		}
	}
	return false
}

// ConnectionEvidence returns a reason to believe that the elements of p are connections, or "".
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

// ownEvidence returns a reason to believe that the elements of p are connections, or "". Unlike
// ConnectionEvidence, it does not conclude that from other maps that may hold parts of the same
// connections.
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

// showsActivity reports whether the agent can tell that an element of p is in use, from the element
// itself or from a parent.
func (s Set) showsActivity(p Parsed) bool { return s.anyKeeper(p, (*Parsed).DeclaresActivity) }

// sharesSome reports whether any element of p can be replicated. That is not so if p and all maps
// that link to it have "only: kept", which replicates an element only together with its parent.
func (s Set) sharesSome(p Parsed) bool {
	return s.anyKeeper(p, func(p *Parsed) bool { return !p.IsPartial() || len(p.Selected) > 0 })
}

// Reaches reports whether the named map is p, or refers to p through a chain of links.
func (s Set) Reaches(name string, p Parsed) bool {
	return s.anyKeeper(p, func(keeper *Parsed) bool { return keeper.Name == name })
}

// keptWith returns the Only conditions of all maps that link to p, directly or through others,
// joined by "or". It returns "" if p replicates all its elements.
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

// anyKeeper reports whether test is true for p or for any map that refers to p, directly or through
// other maps.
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

// IsVouchedFor reports whether the fields include "value: same", by which the user declares that
// all other bytes of the value mean the same on every host.
func IsVouchedFor(c Parsed) bool {
	return slices.ContainsFunc(c.FieldList, func(f schema.Field) bool { return f.Name == "value" && f.Kind == schema.Same })
}
