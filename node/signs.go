package node

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/schema"
)

// MapOptions.Expire deletes entries at their age, unless there is a sign that the elements are connections and nothing
// shows their use. The configuration cannot tell that for sure: a program may write its elements anew, or never change a
// time in them. So the agent starts, and goes by what it sees: reconcile.Signs.
//
// HAZARD: packets change no table of a NAT, and neither types nor options suggest connections. Its tables then look like
// blocklists, and Expire ends connections at their age.

// isBeside reports whether elements of two of these maps may be parts of one connection, and one part expires by itself.
// A named group says that maps belong together. Without a name, only Expire in both maps suggests that.
func isBeside(c MapConfig, other MapConfig, maps []MapConfig) bool {
	alone := func(c MapConfig) bool { return c.Expire > 0 && !option.KeptIn(c, maps) }
	if c.Name == other.Name || c.Group != other.Group {
		return false
	}
	return alone(c) && alone(other) || c.Group != "" && (alone(c) || alone(other))
}

// hasBeside reports whether there is such a map.
func (n *inventory) hasBeside(c MapConfig) bool {
	return slices.ContainsFunc(n.targets, func(other MapConfig) bool { return isBeside(c, other, n.targets) })
}

// changedBeside returns the map beside b whose elements changed last, or nil if none have.
func (n *inventory) changedBeside(b *binding) (latest *binding) {
	at := int64(0)
	for _, other := range n.maps {
		if other.Signs.Changed() > at && isBeside(b.MapConfig, other.MapConfig, n.targets) {
			latest, at = other, other.Signs.Changed()
		}
	}
	return latest
}

// hearBeside tells a map when those beside it last changed.
func (n *owner) hearBeside(b *binding) {
	if b.Expire == 0 || b.Signs.Last() != 0 {
		return
	}
	at := int64(0)
	if other := n.changedBeside(b); other != nil {
		at = other.Signs.Changed()
	}
	b.Signs.SetBeside(at)
	b.Signs.SetUnlinked(b.Group == "" && !slices.ContainsFunc(n.maps, func(other *binding) bool {
		return (declaresUse(other.MapConfig) || !other.Signs.WasUnused()) && isBeside(b.MapConfig, other.MapConfig, n.targets)
	}))
}

// connectionSign returns what suggests that the elements of c, one of maps, are connections, or "" if nothing does.
// timed reports whether the values of a map are known to have a bpf_timer.
func connectionSign(c MapConfig, maps []MapConfig, timed func(name string) bool) string {
	if sign := ownSign(c, maps, timed); sign != "" {
		return "it has " + sign
	}
	for _, other := range maps {
		if !isBeside(c, other, maps) {
			continue
		}
		if sign := ownSign(other, maps, timed); sign != "" {
			return fmt.Sprintf("map %s has %s", other.Name, sign)
		}
	}
	return ""
}

// ownSign is connectionSign without the maps beside c.
func ownSign(c MapConfig, maps []MapConfig, timed func(name string) bool) string {
	switch {
	case c.Timer > 0 || timed(c.Name):
		return "a bpf_timer in its values"
	case c.Deletes == DeletesNewest:
		return "deletes=newest"
	case c.Apply == ApplyTakeover:
		return "apply=takeover"
	case c.Free != "":
		return "the option free"
	case c.Keeps != "" || option.KeptIn(c, maps):
		return "a link by keeps"
	}
	return ""
}

// isTimed reports whether the values of a map are known to have a bpf_timer.
func (n *inventory) isTimed(name string) bool {
	b := n.byName[name]
	return b != nil && b.bpfTimer
}

// findTimer notes whether the values of b's kernel map have a bpf_timer. The rules of the maps beside b depend on that, too.
func (n *inventory) findTimer(b *binding) {
	_, value, err := typesIn(b.MapConfig, b.kernel)
	if timed := err == nil && sample.HasTimer(value); timed != b.bpfTimer { // checkTarget has returned the error, if it matters
		b.bpfTimer = timed
		for _, b := range n.maps {
			b.SetOptions(n.rules(b.MapConfig))
		}
	}
}

// signOptions returns the options on which it depends whether the use of an element gives it a new version.
func signOptions(c MapConfig) string {
	return fmt.Sprintf("refresh=%s timer=%s fields=%s", c.Refresh, c.Timer, c.Fields)
}

// declaresUse reports whether the options say how an element shows a use.
func declaresUse(c MapConfig) bool {
	return c.Refresh > 0 || c.Timer > 0 || strings.Contains(c.Fields, ": "+string(schema.Time))
}

// showsUse reports whether c declares a use, or one of the maps that keep it, also through others.
func showsUse(c MapConfig, maps []MapConfig) bool {
	reached := []MapConfig{c}
	for i := 0; i < len(reached); i++ {
		for _, keeper := range maps {
			if (keeper.Name == c.Name || option.KeepsMap(keeper, reached[i].Name)) && !slices.Contains(reached, keeper) {
				reached = append(reached, keeper)
			}
		}
	}
	return slices.ContainsFunc(reached, declaresUse)
}

// expireRefused says why entries that are old enough stay, and what to do.
func expireRefused(c MapConfig, sign string) string {
	advice := "name the time of the last packet (fields) or the idle time of a bpf_timer (timer), let the map whose elements refer to these keep them (keeps), or leave expire out"
	if declaresUse(c) {
		advice = "let the map whose elements refer to these keep them (keeps)"
	}
	return fmt.Sprintf("expire=%s is refused until an element shows that it is in use, because %s, so live connections could end: %s; "+
		"if this map holds no connections, give it a group of its own and no option for connections", c.Expire, sign, advice)
}

// expireProblem says why entries stay that are old enough to expire, or returns "".
func (n *inventory) expireProblem(b *binding) string {
	switch now := n.kernel.Now(); {
	case b.Signs.Holds(now):
		sign := connectionSign(b.MapConfig, n.targets, n.isTimed)
		if other := n.changedBeside(b); other != nil {
			sign = fmt.Sprintf("elements of map %s change", other.Name)
		}
		return expireRefused(b.MapConfig, cmp.Or(sign, "elements of another map changed"))
	case b.ExpireWaits(now):
		return fmt.Sprintf("expire=%s waits until the agent has run for that long, because elements of this map may belong to connections in another map: "+
			"if they do, let that map keep them (keeps); if this map holds no connections, give it a group of its own", b.Expire)
	case b.Signs.Orphans(now):
		return "no connection keeps some elements that programs of this host wrote, so they would expire after a failover or a restart: if they belong to connections, add a line to keeps for them; if not, delete them"
	}
	return ""
}

// Warnings returns what the configuration does and may not be meant to do. The caller has validated c.
func (c Config) Warnings() (warnings []string) {
	maps := option.WithKept(option.WithProfiles(c.Maps))
	for _, m := range maps {
		if m.Expire > 0 && !showsUse(m, maps) {
			if sign := connectionSign(m, maps, func(string) bool { return false }); sign != "" {
				warnings = append(warnings, fmt.Sprintf("map %s: %s", m.Name, expireRefused(m, sign)))
			}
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
