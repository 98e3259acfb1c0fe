package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// A pattern takes maps with state that hosts share, and leaves out the rest: see leaveOut. What
// it leaves out is not deleted anywhere, also if an earlier run or another member replicates it.

// matcher finds the maps that patterns stand for. After New, only the event loop uses it, but for skipped.
type matcher struct {
	log         *slog.Logger
	clock       *clocks
	maps        *table
	cluster     *gossip.Cluster // nil during New
	kernel      mapwatch.Kernel
	opener      *hostmap.Opener
	self        string
	forgetAfter time.Duration
	release     func(b *binding, why error) // See binder.release.

	found   patterns
	skipped atomic.Pointer[[]status.LeftOut] // see Node.LeftOut
}

// hasEnded reports whether a map has no pin here, and no other living member has it.
func (mt *matcher) hasEnded(name string) bool { return mt.found.ended[name] }

// whySkipped returns why a pin that a pattern matches is not replicated, or "".
func (mt *matcher) whySkipped(pin string) string { return mt.found.skipped[pin] }

// leftOutParts describes, for the other members, the pins that patterns skip on purpose.
func (mt *matcher) leftOutParts() []gossip.Part { return mt.found.unshared }

// unmatched returns the patterns that match no replicated map.
func (mt *matcher) unmatched() (targets []string) {
	for _, c := range mt.maps.configured {
		if option.IsPattern(c.MapConfig) && !slices.ContainsFunc(mt.maps.targets, func(m option.Parsed) bool {
			return !mt.hasEnded(m.Name) && (m.Target == c.Target || option.Matches(c, m.Target))
		}) {
			targets = append(targets, c.Target)
		}
	}
	return targets
}

// checkOuters returns an error for each pattern PIN/* whose PIN is a map of maps, unless its options
// say that the inner maps are one, and suit them. It lets a start or a reload fail before a map is bound. If the
// outer map comes later, hostmap.Opener.Open refuses it then.
func (mt *matcher) checkOuters(configured option.Set) error {
	var faults []error
	for _, c := range configured {
		if !option.IsPattern(c.MapConfig) || !mt.isOuter(c.Target) {
			continue
		}
		m, err := option.AsOuter(c)
		if err != nil { // The pattern skips the map, and says why.
			continue
		}
		if err := cmp.Or(option.InnerFault(m), option.CopiesFault(m)); err != nil {
			faults = append(faults, fmt.Errorf("map %s: %w: %w", m.Name, ErrConfig, err))
		}
	}
	return errors.Join(faults...)
}

// isOuter reports whether a pattern stands for the inner maps of a map of maps. That stays so while a
// loader replaces the outer map's pin.
func (mt *matcher) isOuter(pattern string) bool {
	if !option.IsInner(pattern) {
		return false
	}
	_, err := mt.kernel.Inner(pattern)
	return err == nil || slices.ContainsFunc(mt.maps.targets, func(m option.Parsed) bool { return m.Target == pattern })
}

// patterns is what the matcher knows of the pins that patterns stand for.
type patterns struct {
	unpinned map[string]int64  // boot: since when there is no pin at the target of a map that a pattern found
	skipped  map[string]string // why a pin that a pattern matches is not replicated, by path
	intended map[string]bool   // those of skipped that were left out on purpose: see leaveOut
	unshared []gossip.Part     // unshared describes the pins in intended for the other members.
	bound    map[string]uint32 // the kernel map that each map was last bound to, by name
	former   map[uint32]string // pinned kernel maps that another one took the place of: the name of the map
	ended    map[string]bool   // maps without a pin here that no other living member has, by name
}

// expand returns the maps that the configuration stands for at present, in its order. A pattern
// stands for each map that it matches, by the last element of its path. Once found, a map stays
// for Config.ForgetAfter without a pin: its loader may be about to pin another one. If no other
// member has it either, it has ended, and keeps only its entries: see followPins.
//
// A pin that is left out or cannot be replicated is skipped and reported. taken has the names of
// maps, by kernel map.
func (mt *matcher) expand(configured option.Set, taken map[uint32]string) option.Set {
	x := expansion{mt: mt, taken: taken, names: make(map[string]string), paths: make(map[string]bool), pinned: make(map[uint32]bool)}
	x.found = patterns{unpinned: make(map[string]int64), skipped: make(map[string]string), intended: make(map[string]bool), ended: make(map[string]bool)}
	x.found.bound, x.found.former = mt.found.replaced(mt.maps.all)
	for _, c := range configured {
		if !option.IsPattern(c.MapConfig) { // it comes before those of patterns
			x.names[c.Name], x.paths[c.Target] = c.Target, true
		} else if x.tables == nil {
			x.tables = mt.opener.Tables(configured)
		}
	}
	for _, c := range configured {
		if option.IsPattern(c.MapConfig) {
			x.match(c)
		} else {
			x.targets = append(x.targets, c)
		}
	}
	maps.DeleteFunc(x.found.former, func(id uint32, _ string) bool { return !x.pinned[id] })
	for _, pin := range slices.Sorted(maps.Keys(x.found.skipped)) {
		why := x.found.skipped[pin]
		switch {
		case mt.found.skipped[pin] == why:
		case x.found.intended[pin]:
			mt.log.Info("a pattern leaves out a pin", "pin", pin, "why", why)
		default:
			mt.log.Warn("a pin is not replicated, though a pattern matches it", "pin", pin, "why", why)
		}
	}
	mt.found = x.found
	skipped := mt.found.list(x.targets)
	mt.skipped.Store(&skipped)
	return x.targets.Inherit() // what a pattern stands for may be kept, too
}

// expansion is one call of expand.
type expansion struct {
	mt      *matcher
	taken   map[uint32]string // names of maps, by kernel map
	tables  map[uint32]bool   // kernel maps that number fields read
	names   map[string]string // targets of maps, by name
	paths   map[string]bool   // all of these targets
	pinned  map[uint32]bool   // kernel maps that have a pin
	found   patterns
	targets option.Set
}

func (x *expansion) add(c option.Parsed) {
	x.names[c.Name], x.paths[c.Target] = c.Target, true
	x.targets = append(x.targets, c)
}

// match adds what one pattern stands for.
func (x *expansion) match(c option.Parsed) {
	pins, err := x.mt.kernel.Match(c.Target)
	if len(pins) == 0 && option.IsInner(c.Target) {
		if _, inner := x.mt.kernel.Inner(c.Target); inner == nil {
			pins = []string{c.Target}
		} else if errors.Is(inner, mapwatch.ErrType) {
			err = inner
		}
	}
	if err != nil {
		x.found.skipped[c.Target] = err.Error()
	}
	at := make(map[string]mapwatch.Description) // without pins that lead to no map
	for _, pin := range pins {
		if d, err := x.mt.kernel.Describe(pin); err == nil {
			at[pin], x.pinned[d.ID] = d, true
		}
	}
	var known profile.Profile
	if c.Profile != "" {
		known, _ = option.ProfileOf(c.MapOptions) // Validate has found it
	}
	first := len(x.targets)
	x.keepUnpinned(c, pins, at)
	for _, pin := range pins {
		if x.paths[pin] {
			continue
		}
		if why := x.leaveOut(c, known, pin, at[pin]); why != "" {
			x.found.skipped[pin], x.found.intended[pin] = why, true
			x.found.unshared = append(x.found.unshared, gossip.Part{Map: option.NameOf(pin), LeftOut: true, Deaf: option.Excludes(c, pin) == "" && at[pin].Frozen && !at[pin].Globals})
			continue
		}
		m, err := x.mapAt(pin, c, known)
		if err != nil {
			x.found.skipped[pin] = err.Error()
			continue
		}
		x.add(m)
	}
	slices.SortFunc(x.targets[first:], func(a, b option.Parsed) int { return strings.Compare(a.Name, b.Name) })
}

// keepUnpinned adds the maps that a pattern found earlier and that have no pin now. pins are those that
// it matches, at the kernel maps there.
func (x *expansion) keepUnpinned(c option.Parsed, pins []string, at map[string]mapwatch.Description) {
	now := x.mt.clock.now()
	for _, before := range x.mt.maps.targets {
		if !option.Matches(c, before.Target) || x.paths[before.Target] || x.names[before.Name] != "" || slices.Contains(pins, before.Target) {
			continue
		}
		if x.movedAway(before, at) {
			continue
		}
		since, known := x.mt.found.unpinned[before.Target]
		if !known {
			since = now
		}
		if now-since < int64(x.mt.forgetAfter) {
			x.found.unpinned[before.Target] = since
			x.found.ended[before.Name] = !x.mt.othersHave(before.Name)
			x.add(before)
		}
	}
}

// mapAt returns the map that a pattern finds at a pin, or why it cannot be replicated. known is the
// profile of the pattern.
func (x *expansion) mapAt(pin string, c option.Parsed, known profile.Profile) (option.Parsed, error) {
	m := option.MapAt(c, option.NameOf(pin), pin)
	if other, twice := x.names[m.Name]; twice {
		return m, fmt.Errorf("the name %s is taken by %s: give one of them a --map NAME=TARGET of its own", m.Name, other)
	}
	if option.IsInner(pin) && option.IsDirectoryPattern(c) {
		// Examining the inner maps needs CAP_SYS_ADMIN, whose error would hide the missing option inner.
		outer, err := option.AsOuter(c)
		return option.Parse(outer), err
	}
	shape, err := x.examine(m)
	if err == nil && c.Profile != "" {
		m.MapConfig, err = option.WithDefaults(m.MapConfig, known)
		m = option.Parse(m.MapConfig)
	}
	if err == nil && shape.IsPerCPU() {
		err = hostmap.CheckPerCPU(m.MapOptions, shape)
	}
	if !shape.Evicts() {
		m.Evict = "" // it is for the other maps of the pattern
	}
	if !shape.IsPerCPU() {
		m.PerCPU = "" // likewise
	}
	if !option.HasPlainKeys(shape) {
		m.IdleTimeout = 0 // likewise: arrays and tries have settings and routes
	}
	return m, err
}

// leaveOut returns why a pin has no state that hosts share; "" if it may have.
func (x *expansion) leaveOut(c option.Parsed, known profile.Profile, pin string, d mapwatch.Description) string {
	if line := option.Excludes(c, pin); line != "" {
		return "the configuration excludes " + line
	}
	if name := option.NameOf(pin); option.HasProfileFile(c.MapConfig) && known.IsLocal(name) {
		if _, err := known.Map(name); err != nil {
			return "profile " + known.Name + " lists it as local"
		}
	}
	switch was := x.found.former[d.ID]; {
	case d.Globals:
		return "it has the global variables of a program, and each host has its own; a --map of its own replicates it all the same"
	case d.Frozen:
		return "it is frozen, so no agent can write to it"
	case x.tables[d.ID]:
		return "it is the table of a number field, and each host has its own"
	case was != "" && was != option.NameOf(pin):
		return fmt.Sprintf("a loader has replaced this kernel map: map %s has another one now", was)
	}
	return ""
}

// replaced returns the new values of p.bound and p.former: the ID of each map's current kernel map, and the kernel maps that a
// loader has replaced, each with the name of its map.
func (p patterns) replaced(all []*binding) (bound map[string]uint32, former map[uint32]string) {
	bound, former = make(map[string]uint32), maps.Clone(p.former)
	if former == nil {
		former = make(map[uint32]string)
	}
	for _, b := range all {
		before := p.bound[b.Name]
		switch {
		case b.Stage == feature.Leaving:
		case b.Kernel == nil && before != 0:
			bound[b.Name] = before
		case b.Kernel != nil:
			bound[b.Name] = b.Shape.ID
			if before != 0 && before != b.Shape.ID {
				former[before] = b.Name
			}
		}
	}
	return bound, former
}

// movedAway is called for a map without a pin. If its kernel map has another pin now, that is
// one of two things:
//
//   - A loader moved the old map aside and is about to pin a new one. Until then, programs use the
//     old one, which stays the kernel map of this map.
//   - The pin got its final name. Then the kernel map goes to the map of that name.
//
// It is the second if there is a map of the other name already, or if no other member has this
// map. While this member is alone, it is the second if no other one ever took part in the map.
// movedAway returns true if nothing is left of this map.
func (x *expansion) movedAway(c option.Parsed, at map[string]mapwatch.Description) bool {
	mt := x.mt
	b := mt.maps.byName[c.Name]
	if b == nil || b.Kernel == nil || b.Stage == feature.Leaving {
		return false
	}
	id := b.Shape.ID
	for pin, d := range at {
		if d.ID != id {
			continue
		}
		if _, known := mt.maps.target(option.NameOf(pin)); known {
			return true
		}
		alone := mt.cluster.Census().Members <= 1
		shared := slices.ContainsFunc(b.State.Store.Progress().Report().Marks, func(m crdt.Mark) bool { return m.Member != mt.self && m.Seen > 0 })
		if !mt.othersHave(c.Name) && !(alone && shared) {
			mt.log.Info("the pin of a map has another name now", "map", c.Name, "pin", pin)
			mt.release(b, errWaiting)
			b.capture.validFrom = ignoreAll
			delete(x.taken, id)
			delete(x.found.bound, c.Name)
		}
		return false
	}
	return false
}

// othersHave reports whether another living member has a kernel map of that name. While this
// host has one, too, it returns true.
func (mt *matcher) othersHave(name string) bool {
	return mt.cluster != nil && mt.cluster.Census().Have[name] > 0
}

// followPins takes maps that have ended out of the cluster, where they would be missed: no
// program on any host has them. Their entries stay, for a loader that pins the map again. Then,
// or when another member has the map, the cluster gets it back.
func (bd *binder) followPins(ctx context.Context) {
	ready, _ := bd.cluster.Ready()
	for _, b := range bd.maps.all {
		ended := bd.patterns.hasEnded(b.Name)
		switch {
		case b.Stage == feature.Leaving:
		case ended && ready && (b.announcement == knownFromStart || b.announcement == announcedLate):
			bd.withdraw(ctx, b)
		case !ended && b.announcement == withdrawn && (b.Stage == feature.Live || b.Stage == feature.Waiting):
			bd.announce(ctx, b)
		}
	}
}

// withdraw takes a map out of the cluster, and keeps its entries.
func (bd *binder) withdraw(ctx context.Context, b *binding) {
	bd.log.Info("no member has the map any more: its entries are kept for a while", "map", b.Name)
	b.announcement = announcing
	bd.loop.Go(func() {
		if err := bd.dropFromCluster(ctx, b); err != nil {
			bd.log.Debug("a map without a pin was not handed over", "map", b.Name, "error", err)
		}
		_ = bd.loop.Call(ctx, func() { b.announcement = withdrawn })
	})
}

// examine returns the shape of a map that a pattern found, or an error if it cannot be
// replicated.
func (x *expansion) examine(c option.Parsed) (mapwatch.Shape, error) {
	if b := x.mt.maps.byName[c.Name]; b != nil && b.Target == c.Target {
		return b.Shape, nil
	}
	if err := option.ValidName("map name", c.Name, option.MaxNameBytes); err != nil {
		return mapwatch.Shape{}, fmt.Errorf("%w, or give it a --map NAME=%s of its own", err, c.Target)
	}
	x.mt.maps.loop.Step()
	m, err := x.mt.opener.OpenUntranslated(c)
	if err != nil {
		return mapwatch.Shape{}, err
	}
	defer m.Close()
	ids := m.IDs()
	for _, id := range ids {
		if other, twice := x.taken[id]; twice {
			return m.Shape(), fmt.Errorf("it is kernel map %d, and so is map %s", id, other)
		}
	}
	for _, id := range ids {
		x.taken[id] = c.Name
	}
	return m.Shape(), nil
}

// examineBound notes whether a newly bound kernel map is frozen or read-only, and warns if it holds a program's global variables
// and the configuration does not say which of them are local. It also logs a name that the kernel has cut.
func (bd *binder) examineBound(b *binding) {
	c := b.MapConfig
	d, err := bd.kernel.Describe(c.Target)
	b.frozen = err == nil && (d.Frozen || d.ReadOnly != "")
	if err == nil && d.Globals && advisor.HasUndeclaredGlobals(bd.kernel, b.Parsed) {
		bd.log.Warn("map has the global variables of a program: one host's writes replace the variables on all other hosts; give each host's own variables the field kind local, or add 'value: same' to the fields if there are none", "map", c.Name, "target", c.Target,
			"code", string(status.CodeMissingField))
	}
	if name, isCut := mapwatch.CutName(c.Target); isCut {
		bd.log.Info("the kernel keeps only the beginning of the map's name, which another map can have too", "map", c.Name, "target", c.Target, "kernel_name", name)
	}
}

// expected returns the maps of an earlier run that a pattern stands for and whose pins are not
// there yet: after a boot, agents often start before loaders. What patterns leave out by now is
// forgotten.
func (mt *matcher) expected(saved map[string]mapMeta) (targets option.Set) {
	for _, name := range slices.Sorted(maps.Keys(saved)) {
		was := saved[name]
		if b := mt.maps.byName[name]; b != nil && b.Kernel != nil && was.Boot == mt.kernel.Boot() && was.ID != b.Shape.ID {
			mt.found.former[was.ID] = name
		}
		if _, known := mt.maps.target(name); known || mt.found.intended[was.Target] {
			continue
		}
		for _, c := range mt.maps.configured {
			if option.Matches(c, was.Target) && option.NameOf(was.Target) == name {
				if m, err := option.WithProfile(option.MapAt(c, name, was.Target).MapConfig); err == nil {
					targets = append(targets, option.Parse(m))
				}
				break
			}
		}
	}
	return targets
}

// Skipped returns the result of LeftOut as sentences.
func (n *Node) Skipped() []string {
	lines := []string{}
	for _, pin := range n.LeftOut() {
		lines = append(lines, pin.String())
	}
	return lines
}

// LeftOut returns the pins that patterns match and that are not replicated, each with the reason:
// what a pattern leaves out on purpose, and what cannot be replicated.
func (n *Node) LeftOut() []status.LeftOut {
	if list := n.patterns.skipped.Load(); list != nil {
		return slices.Clone(*list)
	}
	return nil
}

// list returns what LeftOut does. targets are the maps that are replicated.
func (p patterns) list(targets option.Set) (list []status.LeftOut) {
	for pin, why := range p.skipped {
		list = append(list, status.LeftOut{Pin: pin, Why: why})
	}
	for _, c := range targets {
		if p.ended[c.Name] {
			list = append(list, status.LeftOut{Pin: c.Target, Why: "nothing is pinned there, and no other member has the map: its entries are kept for a while"})
		}
	}
	slices.SortFunc(list, func(a, b status.LeftOut) int { return cmp.Or(cmp.Compare(a.Pin, b.Pin), cmp.Compare(a.Why, b.Why)) })
	return list
}
