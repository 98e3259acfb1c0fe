package advisor

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
)

// link is one line of the option keeps, which says how an element refers to an element of another map.
type link struct {
	to  string // to is the name of the map that is referred to.
	key string // key says how to build that map's key; see schema.CompileReference.
}

func (c *candidate) addLink(to, key string) {
	c.links = append(c.links, link{to, key})
	c.Keeps = strings.TrimPrefix(c.Keeps+"\n"+to+"="+key, "\n")
}

// keeps reports whether the option keeps of c has a link to the other map.
func (c *candidate) keeps(other *candidate) bool {
	return slices.ContainsFunc(c.links, func(l link) bool { return l.to == other.Name })
}

// showsUse reports whether the map is shared, and its elements show that packets use them.
func (c *candidate) showsUse() bool { return c.Shared && c.used }

// proposeKeeps proposes the option keeps for each map whose elements packets update, if they refer
// to other elements.
func proposeKeeps(all []*candidate) {
	for _, c := range all {
		for _, to := range all {
			mayBeParent := c.showsUse() && c.err == nil && option.HasPlainKeys(c.shape)
			mayBeDependent := to.isTable() && !to.Unconfirmed
			if mayBeParent && mayBeDependent {
				c.linkTo(to)
			}
		}
	}
	for _, c := range all {
		foundNoLink := c.showsUse() && len(c.links) == 0
		if foundNoLink && len(all) > 1 && c.samples.InPart() {
			c.ask("only its first %d elements were compared with other maps, which can miss what they refer to (keeps): run this again when it has fewer", sample.MostRead)
		}
	}
}

// linkTo adds a link for each way in which the elements of c refer to those of another map, and
// shares that map.
func (c *candidate) linkTo(to *candidate) {
	keys := c.samples.RefersTo(to.samples, c.has, to.has)
	if len(keys) == 0 {
		return
	}
	// Linked elements expire with their connections. Elements that a daemon writes, such as
	// subscribers or servers, must stay, so they get no link.
	life := to.samples.Life(to.Advice)
	hasConnections := c.programsInsert() || c.IdleTimeout > 0
	switch byDaemon := to.isFilledByDaemon(); {
	case byDaemon && life.Born == 0 && hasConnections:
		return
	case byDaemon && c.programsInsert() && to.IdleTimeout == 0:
		c.ask("its elements refer to elements of %s, which a daemon adds. If the daemon deletes them with the connections, add 'keeps: %s=%s'", to.Name, to.Name, keys[0])
		return
	case len(to.samples.Uses) == 0 && life.Born+life.Gone+life.Used+life.Changed == 0 && c.IdleTimeout > 0:
		// The code is unknown, and the other map did not change during sampling. It may hold
		// settings, so the user must decide.
		c.ask("its elements refer to elements of %s, in which nothing changed. If they are deleted with the connections, share that map, and add 'keeps: %s=%s'", to.Name, to.Name, keys[0])
		return
	}
	if !to.Shared {
		to.Why = "state: elements of " + c.Name + " refer to it"
		to.Questions = nil
		to.share(life)
		if !to.Shared {
			return
		}
	}
	c.explain("keeps", "an element and the element that it refers to move and expire together")
	for _, key := range keys {
		c.addLink(to.Name, key)
		for part := range strings.SplitSeq(key, "+") {
			if digits, fixed := strings.CutPrefix(part, "0x"); fixed && strings.Trim(digits, "0") != "" && len(digits) != 2 {
				// A single constant byte gets no question, because it is usually the IP version or
				// the like.
				c.ask("%s in keeps was the same in all elements, such as the prefix of addresses. If your program also uses other values, those connections can lose an element in a failover: correct that line", part)
			}
		}
	}
}

// proposeKept adjusts the proposals for maps of dependent elements, to which the option keeps of
// some map links. It declares a field that counts an element's parents, if the samples show one. It
// also removes the option timer, which would delete elements that their parents still use.
func proposeKept(all []*candidate) {
	for _, c := range all {
		var keepers []sample.Keeper
		for _, o := range all {
			for _, l := range o.links {
				if l.to == c.Name {
					keepers = append(keepers, sample.Keeper{Watched: o.samples, Key: l.key})
				}
			}
		}
		if len(keepers) == 0 || c.samples == nil {
			continue
		}
		if f, is := c.samples.CountsReferences(keepers); is && !option.HasInner(c.MapConfig) {
			c.setField(f)
		}
		c.withdrawTimer()
	}
}

// askUnkept adds a question for each map that gets new elements, as a map of connections does,
// although packets do not update them and no link of the option keeps leads to them.
func askUnkept(all []*candidate) {
	if !slices.ContainsFunc(all, (*candidate).showsUse) {
		return
	}
	for _, c := range all {
		kept := slices.ContainsFunc(all, func(o *candidate) bool { return o.keeps(c) })
		isIdleTable := c.Shared && !c.used && option.HasPlainKeys(c.shape)
		needsParent := isIdleTable && !c.acceptsAllDeletes() && !kept
		if needsParent && c.samples.Life(c.Advice).Born >= sample.FewElements {
			c.ask("no element that packets use was seen to refer to this map. If its elements belong to connections, they do not move or expire with the connections: add a line of keeps to the map of the connections (docs/maps.md)")
		}
	}
}
