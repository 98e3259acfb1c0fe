package advisor

import (
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// proposeTwins gives each map without traffic the options of a busy twin. Twins are the IPv4 and
// IPv6 versions of a map, or maps whose values have the same struct type.
func proposeTwins(all []*candidate) {
	for _, c := range all {
		for _, busy := range all {
			// The twin's traffic is better evidence than the code that uses an empty map.
			hasLessEvidence := func() bool { return !c.Shared || (c.isEmpty() && !busy.isEmpty()) }
			if busy.Shared && hasLessEvidence() {
				c.copyTwin(busy, all)
			}
		}
	}
}

// copyTwin gives c the options of the map busy if their names differ only in the IP version, or if
// c is empty and both have the same value struct.
func (c *candidate) copyTwin(busy *candidate, all []*candidate) {
	isUnfit := c.samples == nil || c.Globals || c.Advice.HostKeys
	isWithheldByOwnSamples := c.samples != nil && c.Unconfirmed && !c.isEmpty()
	mayBeTwins := c != busy && c.shape.Type == busy.shape.Type
	if isUnfit || isWithheldByOwnSamples || !mayBeTwins {
		return
	}
	byVersion := AreTwins(c.Name, busy.Name)
	if !byVersion && !c.isEmptyLike(busy.observation) {
		return
	}
	var fields []sample.Advised
	var lost []string
	for _, f := range busy.Advice.Fields {
		if !c.hasAlike(busy, f) {
			f.Name = sample.MemberName(busy.samples, f.Field)
		}
		if c.hasAlike(busy, f) && sample.Fits(c.samples, append(fields, f)...) {
			fields = append(fields, f)
		} else if byVersion || strings.HasPrefix(f.Name, "value") { // Tables with the same values can have other keys.
			lost = append(lost, f.Name)
		}
	}
	wouldLackFields := len(lost) > 0 && !c.Shared
	untypedValuesDiffer := !c.samples.Value.Layout.Known() && c.samples.Value.Bytes != busy.samples.Value.Bytes
	if wouldLackFields || untypedValuesDiffer {
		c.ask("it looks like the twin of %s, such as for another version of IP: run this again with such traffic", busy.Name)
		return
	}
	for i := range fields {
		fields[i].Sure = false
		fields[i].Bytes = ""
		fields[i].Reason = busy.Name + " has the same field"
	}
	own := c.Advice.Fields
	var copied []schema.Field
	for _, f := range fields {
		copied = append(copied, f.Field)
	}
	// The code can make bytes of the empty map look host-specific. If the busy twin's values show
	// that they are not, the bytes are declared the same on all hosts. Otherwise a rehearsal, which
	// finds no values to check, would ask about them.
	for _, f := range sample.Suspects(c.samples, copied) {
		probe := sample.Probe(c.samples, f)
		probe.Name = f.Name
		_, asked := sample.Weigh(c.samples, f, sample.Opinion{})
		_, open := sample.Weigh(c.samples, f, sample.Examine(busy.samples, probe))
		isRefutedByTwin := asked && !open
		meansTheSame := c.hasAlike(busy, f) && (byVersion || strings.HasPrefix(f.Name, "value"))
		if isRefutedByTwin && c.isEmpty() && meansTheSame {
			own = append([]sample.Advised{{Field: schema.Field{Name: f.Name, Kind: schema.Same}, Reason: "its values in " + busy.Name + " are no times or interface indexes"}}, own...)
		}
	}
	for _, f := range own {
		if !slices.ContainsFunc(fields, func(o sample.Advised) bool { return o.Name == f.Name }) && sample.Fits(c.samples, append(fields, f)...) {
			fields = append(fields, f)
		}
	}
	// A map with the same value struct can have another timeout, so c keeps the options that were
	// derived from the code.
	hasOwnProposal := c.Shared && len(c.Advice.Fields) > 0
	keepsOptions := hasOwnProposal && !byVersion && !busy.Advice.HasKind(schema.Count)
	c.Advice, c.judgement = sample.Advice{Fields: fields}, busy.judgement
	defer c.takeFields()
	if keepsOptions {
		return
	}
	c.MapOptions, c.Because, c.Withheld = busy.MapOptions, maps.Clone(busy.Because), maps.Clone(busy.Withheld)
	c.used = busy.used
	c.Unconfirmed = false
	c.Shared = true
	c.Why = "state, as in " + busy.Name
	c.Questions = nil
	if len(lost) > 0 {
		c.ask("it has no member like %s of %s: run this again with such traffic", strings.Join(lost, ", "), busy.Name)
	}
	c.Keeps = ""
	c.links = nil
	for _, l := range busy.links {
		to := slices.IndexFunc(all, func(o *candidate) bool {
			return o.Name != l.to && !o.Unconfirmed && AreTwins(o.Name, l.to)
		})
		_, err := schema.CompileReference(l.key, c.samples.Key, c.samples.Value)
		keyFits := err == nil && c.samples.Key.Layout.Known()
		targetHasTwin := byVersion && to >= 0
		isTargetInSameOrder := func(o *candidate) bool { return o.Name == l.to && o.hasKeyOrderOf(all[to]) }
		if keyFits && targetHasTwin && slices.ContainsFunc(all, isTargetInSameOrder) {
			c.addLink(all[to].Name, l.key)
		}
	}
	if len(c.links) < len(busy.links) {
		c.ask("it has the options of %s, but its references to other maps (keeps) are not known: run this again with such traffic", busy.Name)
	}
}

// hasKeyOrderOf reports whether the struct members that the keys of both maps have in common are in
// the same order. A line of the option keeps lists the parts of a key in that order.
func (c *candidate) hasKeyOrderOf(twin *candidate) bool {
	if c.samples == nil || twin.samples == nil {
		return false
	}
	var places []int
	for _, f := range c.samples.Key.Layout.Fields {
		if i := slices.IndexFunc(twin.samples.Key.Layout.Fields, func(o layout.Field) bool { return o.Name == f.Name }); i >= 0 {
			places = append(places, i)
		}
	}
	return slices.IsSorted(places)
}

// hasAlike reports whether the name of a field denotes the same data in c as in its twin. A byte
// range does so only if the keys or values of both maps have the same size.
func (c *candidate) hasAlike(twin *candidate, f sample.Advised) bool {
	if strings.HasPrefix(f.Name, "key[") {
		return c.samples.Key.Bytes == twin.samples.Key.Bytes
	}
	return !strings.HasPrefix(f.Name, "value[") || c.samples.Value.Bytes == twin.samples.Value.Bytes
}

// isEmpty reports whether a map was read, and had no element.
func (o *observation) isEmpty() bool {
	elements, _ := o.samples.Len()
	return elements == 0 && o.err == nil
}

// isEmptyLike reports whether a map is empty, and its values are of the same named struct as those
// of another map.
func (o *observation) isEmptyLike(other *observation) bool {
	l := o.samples.Value.Layout
	isEmptyTable := o.isEmpty() && !sample.HasHostKey(o.samples.Key.Layout) && !o.shape.IsArray()
	isNamedStruct := l.Kind == layout.Struct && l.Type != "" && l.Type != "struct"
	return isEmptyTable && isNamedStruct && l.Type == other.samples.Value.Layout.Type
}

// AreTwins reports whether the names of two maps differ at most in the version of IP.
func AreTwins(a, b string) bool {
	without := strings.NewReplacer("_v4", "", "_v6", "", "4", "", "6", "")
	return without.Replace(a) == without.Replace(b)
}
