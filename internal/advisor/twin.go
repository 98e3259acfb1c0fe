package advisor

import (
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// proposeTwins gives quiet maps the options of a busy twin.
func proposeTwins(all []*candidate) {
	for _, c := range all {
		for _, busy := range all {
			// Traffic can show more than the code alone: a time, or that a time is the start of a window.
			more := busy.Advice.HasKind(schema.Count) || busy.Advice.HasKind(schema.Time) && len(c.Advice.Fields) == 0
			if busy.Shared && (!c.Shared || more && c.isEmpty()) {
				c.copyTwin(busy, all)
			}
		}
	}
}

// copyTwin gives c the options of a map if the names differ only in the version of IP, or if c is empty
// and has values of the same struct.
func (c *candidate) copyTwin(busy *candidate, all []*candidate) {
	if c.samples == nil || c.Globals || c.Unconfirmed && !c.isEmpty() || c == busy || c.shape.Type != busy.shape.Type || c.Advice.HostKeys {
		return
	}
	byVersion := withoutIPVersion(c.Name) == withoutIPVersion(busy.Name)
	if !byVersion && !c.isEmptyLike(busy.observation) {
		return
	}
	if !sample.Fits(c.samples, busy.Advice.Fields...) || !c.samples.Value.Layout.Known() && c.samples.Value.Bytes != busy.samples.Value.Bytes {
		c.ask("it looks like the twin of %s, such as for another version of IP: run this again with such traffic", busy.Name)
		return
	}
	c.MapOptions, c.Because, c.Withheld = busy.MapOptions, maps.Clone(busy.Because), maps.Clone(busy.Withheld)
	c.used, c.Unconfirmed = busy.used, false
	c.Advice = sample.Advice{Fields: slices.Clone(busy.Advice.Fields)}
	for i := range c.Advice.Fields {
		c.Advice.Fields[i].Sure, c.Advice.Fields[i].Reason = false, busy.Name+" has the same field"
	}
	c.Shared, c.Why, c.Questions = true, "state, as in "+busy.Name, nil
	c.Keeps, c.links = "", nil
	for _, l := range busy.links {
		to := slices.IndexFunc(all, func(o *candidate) bool {
			return o.Name != l.to && !o.Unconfirmed && withoutIPVersion(o.Name) == withoutIPVersion(l.to)
		})
		if _, err := schema.CompileReference(l.key, c.samples.Key, c.samples.Value); err == nil && byVersion && to >= 0 && c.samples.Key.Layout.Known() {
			c.addLink(all[to].Name, l.key)
		}
	}
	if len(c.links) < len(busy.links) {
		c.ask("it has the options of %s, but its references to other maps (keeps) are not known: run this again with such traffic", busy.Name)
	}
}

// isEmpty reports whether a map was read, and had no element.
func (o *observation) isEmpty() bool {
	elements, _ := o.samples.Len()
	return elements == 0 && o.err == nil
}

// isEmptyLike reports whether a map is empty, and its values are of the same named struct as those of another map.
func (o *observation) isEmptyLike(other *observation) bool {
	l := o.samples.Value.Layout
	return o.isEmpty() && HostLocalMember(o.samples.Key.Layout) == "" && !o.shape.IsArray() &&
		l.Kind == layout.Struct && l.Type != "" && l.Type != "struct" && l.Type == other.samples.Value.Layout.Type
}

func withoutIPVersion(name string) string {
	return strings.NewReplacer("_v4", "", "_v6", "", "4", "", "6", "").Replace(name)
}
