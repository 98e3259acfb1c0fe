package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/node/schema"
)

// MapOptions.Expire is refused where nothing shows that an element is in use. The configuration cannot tell that for
// sure: a program may write its elements anew, or never change a time in them. So the agent starts, and goes by what it
// sees: reconcile.Signs.

// isBeside reports whether elements of two maps may be parts of one connection that expire each by itself.
func (n *inventory) isBeside(c, other MapConfig) bool {
	alone := func(c MapConfig) bool { return c.Expire > 0 && !c.keptIn(n.targets) }
	return c.Name != other.Name && c.Group == other.Group && alone(c) && alone(other)
}

// hasBeside reports whether there is such a map.
func (n *inventory) hasBeside(c MapConfig) bool {
	return slices.ContainsFunc(n.targets, func(other MapConfig) bool { return n.isBeside(c, other) })
}

// hearBeside tells a map when those beside it last showed a use.
func (n *owner) hearBeside(b *binding) {
	if b.Expire == 0 || b.Signs.Last() != 0 {
		return
	}
	last := int64(0)
	for _, other := range n.maps {
		if other.Signs.Last() > last && n.isBeside(b.MapConfig, other.MapConfig) {
			last = other.Signs.Last()
		}
	}
	b.Signs.SetBeside(last)
}

// signOptions returns the options on which it depends whether the use of an element gives it a new version.
func (c MapConfig) signOptions() string {
	return fmt.Sprintf("refresh=%s timer=%s fields=%s", c.Refresh, c.Timer, c.Fields)
}

// declaresUse reports whether the options say how an element shows a use.
func (c MapConfig) declaresUse() bool {
	return c.Refresh > 0 || c.Timer > 0 || strings.Contains(c.Fields, ": "+string(schema.Time))
}

// showsUse reports whether c declares a use, or one of the maps that keep it, also through others.
func (c MapConfig) showsUse(maps []MapConfig) bool {
	reached := []MapConfig{c}
	for i := 0; i < len(reached); i++ {
		for _, keeper := range maps {
			if (keeper.Name == c.Name || keeper.keeps(reached[i].Name)) && !slices.Contains(reached, keeper) {
				reached = append(reached, keeper)
			}
		}
	}
	return slices.ContainsFunc(reached, MapConfig.declaresUse)
}

// expireRefused says why entries that are old enough stay, and what to do.
func (c MapConfig) expireRefused() string {
	advice := "name the time of the last packet (fields) or the idle time of a bpf_timer (timer), let the map whose elements refer to these keep them (keeps), or leave expire out"
	if c.declaresUse() {
		advice = "let the map whose elements refer to these keep them (keeps); if they belong to no other map, give this one a group of its own"
	}
	return fmt.Sprintf("expire=%s is refused until an element shows that it is in use, or live connections would end: %s", c.Expire, advice)
}

// expireProblem says why entries stay at some time (boot) that are old enough to expire, or returns "".
func (b *binding) expireProblem(now int64) string {
	switch {
	case b.Signs.Holds():
		return b.expireRefused()
	case b.Signs.Orphans(now):
		return "no connection keeps some elements that programs of this host wrote, so they would expire after a failover or a restart: if they belong to connections, add a line to keeps for them; if not, delete them"
	}
	return ""
}

// Warnings returns what the configuration does and may not be meant to do. The caller has validated c.
func (c Config) Warnings() (warnings []string) {
	maps := withKept(withProfiles(c.Maps))
	for _, m := range maps {
		if m.Expire > 0 && !m.showsUse(maps) {
			warnings = append(warnings, fmt.Sprintf("map %s: %s", m.Name, m.expireRefused()))
		}
		switch {
		case m.Timer > 0 && m.Keeps != "" && m.Expire == 0:
			warnings = append(warnings, fmt.Sprintf("map %s: the timer of a connection that has moved ends only its element here, so what it keeps never ends, and its port is never free again: add expire=%s", m.Name, 2*m.Timer))
		case m.Expire > 0 && m.Expire < m.Timer:
			warnings = append(warnings, fmt.Sprintf("map %s: expire=%s is shorter than timer=%s, your program's longest idle time: write expire=%s, or a shorter timer", m.Name, m.Expire, m.Timer, 2*m.Timer))
		}
	}
	return warnings
}
