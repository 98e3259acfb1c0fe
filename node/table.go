package node

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// table holds the maps of this member. It is plain data, which every component of the Node reads on
// the event loop. The binder changes it.
type table struct {
	loop *loop.Loop

	configured option.Set // may have patterns
	targets    option.Set // targets is configured with its patterns expanded, in the same order.
	elsewhere  option.Set // the maps that only other members are to have
	local      option.Local
	all        []*binding // all has the maps whose type and sizes are known, and those that are leaving.
	byName     map[string]*binding
	views      []*feature.Map           // views are what features see of all, in the same order.
	counts     map[*feature.Map]*counts // counts has the maps with count fields, so that other maps skip the hooks of counts cheaply.
	families   map[*binding][]*binding  // families caches the results of family. Clear it when a map or its links change.
	absent     []absentMap              // absent has the configured maps whose type and sizes are unknown.
	roles      roles
	used       usedMaps  // See programLoss.
	verdicts   verdicts  // See proofs.
	lineages   *lineages // lineages is nil until a name: target has been opened.
	// namesAt is the wall time at which the known interface indexes and table rows were last
	// confirmed, or 0 if unknown.
	namesAt  int64
	imported bool // every map that was there at the start has been read
}

func (tb *table) add(b *binding) {
	tb.all = append(tb.all, b)
	tb.views = append(tb.views, &b.Map)
	tb.byName[b.Name] = b
	clear(tb.families)
}

// remove removes a map, and the store of its counts.
func (tb *table) remove(b *binding) {
	tb.all = slices.DeleteFunc(tb.all, func(other *binding) bool { return other == b })
	tb.views = slices.DeleteFunc(tb.views, func(other *feature.Map) bool { return other == &b.Map })
	delete(tb.byName, b.Name)
	delete(tb.counts, &b.Map)
	clear(tb.families)
}

// bindingOf returns the binding behind a feature's view of a map. The map must not have been removed.
func (tb *table) bindingOf(m *feature.Map) *binding { return tb.byName[m.Name] }

// withKernel returns the bindings that have a kernel map.
func (tb *table) withKernel() iter.Seq[*binding] {
	return func(yield func(*binding) bool) {
		for _, b := range tb.all {
			if b.Kernel != nil && !yield(b) {
				return
			}
		}
	}
}

// ledgers yields the stores of all maps.
func (tb *table) ledgers() iter.Seq[ledger] {
	return func(yield func(ledger) bool) {
		for _, b := range tb.all {
			if !yield(b) || (b.counts != nil && !yield(b.counts)) {
				return
			}
		}
	}
}

// ledger returns the store that the cluster knows by a name, or nil.
func (tb *table) ledger(name string) ledger {
	mapName, isCounts := strings.CutSuffix(name, option.CountsSuffix)
	switch b := tb.byName[mapName]; {
	case b != nil && !isCounts:
		return b
	case b != nil && b.counts != nil:
		return b.counts
	}
	return nil
}

// target returns the configuration of a map; false if this member is not to replicate it.
func (tb *table) target(name string) (option.Parsed, bool) {
	i := slices.IndexFunc(tb.targets, func(c option.Parsed) bool { return c.Name == name })
	if i < 0 {
		return option.Parsed{}, false
	}
	return tb.targets[i], true
}

// role returns the role of a map, or "" if its entries are always applied.
func (tb *table) role(c MapConfig) Role {
	if c.Apply != ApplyTakeover {
		return ""
	}
	return tb.roles.of(c.Name)
}

// kernelMaps returns the names of the maps, by kernel map.
func (tb *table) kernelMaps() map[uint32]string {
	names := make(map[uint32]string)
	for b := range tb.withKernel() {
		for _, id := range b.Kernel.IDs() {
			names[id] = b.Name
		}
	}
	return names
}

// allLive reports whether the first scan of each kernel map is over.
func (tb *table) allLive() bool {
	for b := range tb.withKernel() {
		if b.Stage != feature.Live {
			return false
		}
	}
	return true
}

// withMap runs f on the event loop with the map of that name and returns its error. It returns
// ErrUnknownMap if there is no such map, or if its type and sizes are still unknown.
func (tb *table) withMap(ctx context.Context, mapName string, f func(*binding) error) error {
	var failed error
	if err := tb.loop.Call(ctx, func() {
		if b := tb.byName[mapName]; b != nil && !isHold(b.gone) {
			failed = f(b)
		} else {
			failed = tb.unknownMap(mapName)
		}
	}); err != nil {
		return err
	}
	return failed
}

func (tb *table) unknownMap(mapName string) error {
	if hold := tb.holdOf(mapName); hold != nil {
		return wordedError{fmt.Errorf("%w. Until then, bpftool still reads and edits the map on this host", hold), ErrUnknownMap}
	}
	for _, a := range tb.absent {
		if a.Name == mapName {
			return wordedError{fmt.Errorf("map %s is not there yet: %w", mapName, a.why), ErrUnknownMap}
		}
	}
	names := make([]string, len(tb.targets))
	for i, c := range tb.targets {
		names[i] = c.Name
	}
	return fmt.Errorf("map %q: %w: this member replicates %s", mapName, ErrUnknownMap, strings.Join(names, ", "))
}
