package lifetime

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Link is an option.Link, compiled for one kernel map. It computes the key of a dependent from the
// parent's key and value.
type Link struct {
	Text   string // Text is the line of the option keeps.
	To     string // To is the name of the dependent's map.
	Parts  string // Parts is the text in that line that says how to build the dependent's key.
	Key    *schema.Reference
	misses int // misses counts how often the link was followed and led to no element. It is -1 once the link has led to one.
}

// MaxMisses is how often a link that has never led to an element may be followed before the status
// reports it. Without that report, a mistake in the option keeps would show only when live
// connections lose their dependents.
const MaxMisses = 100

// Compile compiles the links of c for a kernel map.
func Compile(c option.Parsed, m hostmap.Map) (links []Link, err error) {
	if len(c.Links) == 0 {
		return nil, nil
	}
	key, value, err := option.HostTypes(c.MapConfig, m.Watched()[0])
	if err != nil {
		return nil, err
	}
	var faults []error
	for _, l := range c.Links {
		r, err := schema.CompileReference(l.Key, key, value)
		if err != nil {
			faults = append(faults, fmt.Errorf("%w: keeps %s: %w", option.ErrConfig, l.Line, err))
			continue
		}
		links = append(links, Link{Text: l.Line, To: l.Map, Parts: l.Key, Key: r})
	}
	return links, errors.Join(faults...)
}

// Resolved reports whether the link has ever led to an element.
func (l *Link) Resolved() bool { return l.misses < 0 }

// Misfit returns an error if the key that the link computes has another size than the keys of to,
// the dependent's map.
func (l *Link) Misfit(to hostmap.Map) error {
	want := to.Watched()[0].Shape().KeyBytes
	if l.Key.Bytes() == want {
		return nil
	}
	parts := "name all of it, in its order, and write 0x00 for each byte of padding"
	if key, _ := to.Layouts(); len(key.Fields) > 0 {
		members := make([]string, len(key.Fields))
		for i, f := range key.Fields {
			members[i] = fmt.Sprintf("%s (%d)", cmp.Or(f.Name, f.Layout.Type, f.Layout.Kind), f.Layout.Bytes)
		}
		parts = fmt.Sprintf("name what is its %s, and write 0x00 for each byte of padding", strings.Join(members, ", "))
	}
	return fmt.Errorf("keeps %s: these parts have %d bytes, and a key of %s has %d: %s", l.Text, l.Key.Bytes(), l.To, want, parts)
}

// compiled returns the links of a map, and compiles them again if the kernel map or the
// configuration has changed. A map with links must have a kernel map.
func (linked *linkedMap) compiled() []Link {
	if m, s := linked.view, &linked.source; s.kernel != m.Kernel || s.types != m.Types || !slices.Equal(s.links, m.Links) {
		s.links = m.Links
		s.types = m.Types
		s.kernel = m.Kernel
		linked.links, linked.err = Compile(m.Parsed, m.Kernel)
		linked.generation++
	}
	return linked.links
}

// check implements Lifetime.CheckLinks.
func (k *linkFollower) check(maps option.Set) error {
	kernels := make(map[string]hostmap.Map)
	for _, c := range maps {
		if linked := k.byName[c.Name]; linked != nil && linked.view.Kernel != nil && linked.view.Target == c.Target {
			kernels[c.Name] = linked.view.Kernel
		}
	}
	var faults []error
	for _, c := range maps {
		if kernels[c.Name] == nil {
			continue
		}
		links, _ := Compile(c, kernels[c.Name]) // The Node reports these errors when it binds the map.
		for i := range links {
			if to := kernels[links[i].To]; to != nil {
				if err := links[i].Misfit(to); err != nil {
					faults = append(faults, option.Invalid(fmt.Errorf("map %s: %w", c.Name, err)))
				}
			}
		}
	}
	return errors.Join(faults...)
}

// noteResult records whether following a link has led to an existing dependent. After MaxMisses
// failures without any success, the status of the parent's map reports the link as wrong, until the
// link leads to an element.
func (k *linkFollower) noteResult(linked *linkedMap, l *Link, there bool, to *feature.Map) {
	entries, _ := to.State.Store.Len()
	switch {
	case l.misses < 0:
	case there:
		if slices.ContainsFunc(linked.links, func(o Link) bool {
			if o.misses < MaxMisses {
				return false
			}
			return o.Text == l.Text || (to.IsPartial() && o.Parts == l.Parts)
		}) {
			linked.err = nil
		}
		l.misses = -1
	// Another link with the same key works, so the dependent may be in that link's map. For
	// example, a program may have one map for TCP and one for UDP.
	case to.IsPartial() && slices.ContainsFunc(linked.links, func(o Link) bool { return o.misses < 0 && o.Parts == l.Parts }):
		l.misses = 0
	case to == linked.view && k.worksInTwin(linked, l):
		if l.misses >= MaxMisses {
			linked.err = nil
		}
		l.misses = 0
	case entries+to.Translation().Subset().Private() > 0:
		l.misses++
		if l.misses >= MaxMisses {
			linked.err = fmt.Errorf("keeps %s: elements in use lead to none there, so nothing expires there, and other hosts can end these: name the parts in the order of its keys, with their padding (0x00)", l.To)
		}
	}
}

// worksInTwin reports whether l, a link from a map to itself, has led to an element in the map's
// twin. The twin is the same table for the other version of IP. A link that works in the twin is
// configured correctly, even if it finds nothing in this map. For example, a program may store both
// directions of an IPv4 connection, but only one direction of an IPv6 connection.
func (k *linkFollower) worksInTwin(linked *linkedMap, l *Link) bool {
	for name, twin := range k.byName {
		if slices.ContainsFunc(twin.links, func(o Link) bool { return o.misses < 0 && o.To == name && o.Parts == l.Parts }) && advisor.AreTwins(name, linked.view.Name) {
			return true
		}
	}
	return false
}

// isMisled reports whether a link to the named map has been followed, and has never led to an element.
func (k *linkFollower) isMisled(name string) bool {
	return slices.ContainsFunc(k.maps, func(parent *linkedMap) bool {
		return slices.ContainsFunc(parent.links, func(l Link) bool { return l.To == name && l.misses > 0 })
	})
}
