package option

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
)

// maxImpliedRefresh caps the refresh interval that IdleTimeout implies. IdleTimeout is the longest timeout of
// a program, and the interval must suit the shortest: this is under a quarter of the 30 s that are usual for UDP.
const maxImpliedRefresh = 7 * time.Second

// RefreshFor returns the refresh interval for a program that has this timeout.
func RefreshFor(timeout time.Duration) time.Duration {
	return min(maxImpliedRefresh, max(MinRefresh, (timeout/4).Truncate(time.Second)))
}

// Inherit gives each map the options that it does not set itself and that follow from others. A kept map
// gets Deletes, Expire and the longest IdleTimeout of its keepers, so all elements of a connection end in the
// same way. Then IdleTimeout implies Deletes and Refresh. Inherit changes s, and returns it.
func (s Set) Inherit() Set {
	own := slices.Clone(s)
	for changed := true; changed; { // a kept map may keep others
		changed = false
		for _, keeper := range s {
			for i := range s {
				kept := &s[i].MapConfig
				if !keeper.KeepsMap(kept.Name) || IsPattern(*kept) {
					continue
				}
				c := *kept
				c.Deletes, c.Expire = cmp.Or(c.Deletes, keeper.Deletes), cmp.Or(c.Expire, keeper.Expire)
				changed = adopt(kept, c) || changed
				if own[i].IdleTimeout == 0 {
					c = *kept
					c.IdleTimeout = max(c.IdleTimeout, keeper.IdleTimeout)
					changed = adopt(kept, c) || changed
				}
			}
		}
	}
	for i := range s {
		s[i].imply(s.IsKept(s[i].Name))
	}
	return s
}

// adopt replaces c with next, unless next has contradictions. It reports whether c has changed.
func adopt(c *MapConfig, next MapConfig) bool {
	if next == *c || len(Contradictions(next)) > 0 {
		return false
	}
	*c = next
	return true
}

// HasVolatileField reports whether the value has a field that packets can change without a new version.
func (p *Parsed) HasVolatileField() bool {
	return slices.ContainsFunc(p.FieldList, func(f schema.Field) bool {
		return strings.HasPrefix(f.Name, "value") && (f.Kind == schema.Time || f.Kind == schema.Local || f.Kind == schema.Count)
	})
}

// imply sets the options that follow from IdleTimeout, unless they are set. A pattern stays as it is: each map
// that it matches has its own type and profile.
func (p *Parsed) imply(kept bool) {
	if p.IdleTimeout == 0 || IsPattern(p.MapConfig) {
		return
	}
	p.Deletes = cmp.Or(p.Deletes, DeletesNewest)
	// In a map that is only kept, a local number can be a reference count, which cleanups change on any host.
	counters := !kept || len(p.Links) > 0
	showsUse := func(f schema.Field) bool {
		return strings.HasPrefix(f.Name, "value") && (f.Kind == schema.Time || counters && (f.Kind == schema.Local && !f.References || f.Since != ""))
	}
	if p.Refresh == 0 && slices.ContainsFunc(p.FieldList, showsUse) {
		p.Refresh = RefreshFor(min(p.IdleTimeout, cmp.Or(p.Expire, p.IdleTimeout), cmp.Or(p.Timer, p.IdleTimeout)))
	}
}

// ImpliedTimer returns the option Timer that IdleTimeout implies if a bpf_timer deletes each element and no map keeps these. It
// returns 0 if Timer is set, or would contradict another option.
func (p *Parsed) ImpliedTimer() time.Duration {
	if p.Timer != 0 || HasCopies(p.MapConfig) || p.Deletes != DeletesNewest && (p.Apply != ApplyTakeover || p.Deletes == DeletesNone) {
		return 0
	}
	return p.IdleTimeout
}

func (m MapConfig) checkIdleTimeout() error {
	conflict := func(other string) error {
		return fmt.Errorf("idle-timeout lets only the owner of a connection end it, so the agent must send and write both updates and deletes, and %s prevents that: leave one out", other)
	}
	switch {
	case m.IdleTimeout < MinRefresh:
		return fmt.Errorf("idle-timeout %s: want at least %s", m.IdleTimeout, MinRefresh)
	case m.Direction == DirectionSend, m.Direction == DirectionReceive:
		return conflict("direction=" + string(m.Direction))
	case m.Events == EventsUpdate, m.Events == EventsDelete:
		return conflict("events=" + string(m.Events))
	case m.Evict == EvictDelete && m.Deletes == "":
		return errors.New("idle-timeout lets only the owner of a connection end it, and evict=delete lets an eviction on any host end it: leave one out")
	case m.Refresh > max(MinRefresh, m.IdleTimeout/expireRefreshes):
		return fmt.Errorf("idle-timeout %s: want at least %d times refresh, %s, or connections in use would look idle on other hosts: leave refresh out, it is implied",
			m.IdleTimeout, expireRefreshes, expireRefreshes*m.Refresh)
	}
	return nil
}

// Groups returns the names of the maps whose updates must arrive in order, each group in that order. Maps are in
// one group if they have the same Group, or if one keeps the other and they do not have different ones.
func (s Set) Groups() (groups [][]string) {
	placed := make([]bool, len(s))
	for first := range s {
		if placed[first] {
			continue
		}
		placed[first] = true
		group := []int{first}
		for at := 0; at < len(group); at++ {
			for i := range s {
				if !placed[i] && (s.precedes(i, group[at]) || s.precedes(group[at], i)) {
					placed[i], group = true, append(group, i)
				}
			}
		}
		if len(group) > 1 || s[first].Group != "" {
			groups = append(groups, s.inOrder(group))
		}
	}
	return groups
}

// precedes reports whether updates of the map at index a must arrive before those of the map at b. Between maps that
// both have a Group, the order of the configuration decides. Otherwise a kept map precedes its keeper.
func (s Set) precedes(a, b int) bool {
	if s[a].Group != "" && s[b].Group != "" {
		return s[a].Group == s[b].Group && a < b
	}
	return a != b && s[b].KeepsMap(s[a].Name)
}

// inOrder returns the names of the maps at these indexes, each after the maps that precede it. Of maps that keep each
// other, the first in the configuration comes first.
func (s Set) inOrder(rest []int) (names []string) {
	slices.Sort(rest)
	for len(rest) > 0 {
		next := max(0, slices.IndexFunc(rest, func(b int) bool {
			return !slices.ContainsFunc(rest, func(a int) bool { return s.precedes(a, b) && !s.precedes(b, a) })
		}))
		names = append(names, s[rest[next]].Name)
		rest = slices.Delete(rest, next, next+1)
	}
	return names
}
