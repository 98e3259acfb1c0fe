package node

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// Unsaid compares the configuration with what the loaded programs do, and returns where they differ: fields that a
// map lacks, and maps with state that these programs use and no member replicates. A new release of a program can
// have both. Call it before Run. The error wraps mapwatch.ErrPermission if this process may not read programs.
func (n *Node) Unsaid(ctx context.Context) (differences []string, err error) {
	now := n.configuredMaps()
	uses, err := n.kernel.Uses(ctx, now.ids)
	if err != nil {
		return nil, err
	}
	add := func(format string, args ...any) { differences = append(differences, fmt.Sprintf(format, args...)) }
	for _, b := range n.maps {
		if b.kernel == nil || b.Profile != "" {
			continue
		}
		lacks, wrong := n.sampling.newSampler(b).Compare(uses)
		for _, f := range lacks {
			add("map %s: %s, and it has no field there: add %s: %s", b.Name, f.Reason, f.Name, f.String())
		}
		if _, value := b.kernel.Layouts(); sample.HasTimer(value) && b.Timer == 0 {
			add("map %s: its values have a bpf_timer. If that ends them, the old host ends connections that have moved, and the new one ends none: add timer", b.Name)
		}
		for _, f := range wrong {
			add("map %s: programs use %s as a duration, which is no time: remove that field", b.Name, f)
		}
	}
	return append(differences, n.findUnshared(ctx, now, uses)...), nil
}

// configuredMaps is what an agent replicates at a moment.
type configuredMaps struct {
	targets []MapConfig
	ids     []uint32 // of their kernel maps
	leftOut []string // pins that patterns leave out on purpose
}

// configuredMaps is for the owner, or before Run.
func (n *inventory) configuredMaps() configuredMaps {
	now := configuredMaps{targets: n.targets.Configs(), leftOut: slices.Collect(maps.Keys(n.patterns.intended))}
	for _, b := range n.maps {
		if b.kernel != nil && b.stage != leaving {
			now.ids = append(now.ids, b.kernel.ids()...)
		}
	}
	for _, c := range n.targets { // those that Reload has just added are not bound yet
		if d, err := n.kernel.Describe(c.Target); err == nil && !slices.Contains(now.ids, d.ID) {
			now.ids = append(now.ids, d.ID)
		}
	}
	return now
}

// settled is called after each scan of b. It reports whether that was the one after which programs are read: loaders
// load them after their maps, so all maps have had some scans by then.
func (n *inventory) settled(b *binding) bool {
	b.here = min(b.here+1, advisor.SampledScans+1)
	return b.here == advisor.SampledScans && !slices.ContainsFunc(n.maps, func(o *binding) bool { return o.stage == live && o.here < advisor.SampledScans })
}

// hearPrograms compares the configuration with what programs do. So the status also knows what it lacks if nothing happens
// in the maps, from which an agent without that privilege has to find it out.
func (n *observer) hearPrograms(ctx context.Context) {
	uses, err := n.readUses(ctx)
	if err != nil {
		return
	}
	samplers := make(map[*binding]*advisor.Sampler)
	_ = n.call(ctx, func() {
		for b := range n.withKernel() {
			if n.sampling.pending(b) {
				samplers[b] = n.sampling.newSampler(b)
			}
		}
	})
	for b, s := range samplers {
		if missing := s.SurelyMissing(uses); missing != "" {
			_ = n.call(ctx, func() { n.sampling.decide(b, missing) })
		}
	}
}

// readUses returns what programs do with the replicated maps. It also notes for the status what else they need.
func (n *inventory) readUses(ctx context.Context) ([]code.Use, error) {
	for {
		var now configuredMaps
		var was *[]string
		if err := n.call(ctx, func() { now, was = n.configuredMaps(), n.unshared.Load() }); err != nil {
			return nil, err
		}
		uses, err := n.kernel.Uses(ctx, now.ids)
		if err != nil {
			return nil, err
		}
		unshared := n.findUnshared(ctx, now, uses)
		if n.unshared.CompareAndSwap(was, &unshared) { // else Reload may have changed the configuration
			return uses, nil
		}
	}
}

// findUnshared returns what else the programs of the replicated maps need on another host: maps that are not
// replicated, and queues or numbers of free ports that no map names. It does not need the owner.
func (n *inventory) findUnshared(ctx context.Context, now configuredMaps, uses []code.Use) (found []string) {
	known, reader := slices.Clone(now.ids), programReader{n.kernel, n.log}
	for _, pin := range now.leftOut {
		if d, err := n.kernel.Describe(pin); err == nil {
			known = append(known, d.ID)
		}
	}
	var beside []uint32
	for _, u := range uses {
		beside = append(beside, u.Map)
	}
	ofAll, err := n.kernel.Uses(ctx, slices.Compact(beside)) // the program for answers may use none of the replicated maps
	if err != nil {
		ofAll = uses
	}
	for _, u := range uses {
		if slices.Contains(known, u.Map) {
			continue
		}
		known = append(known, u.Map)
		if name := n.stateIn(u.Map, now.ids, ofAll); name != "" {
			pin := reader.pinOf(mapwatch.ProgramMap{ID: u.Map, Name: name}, now.targets)
			found = append(found, fmt.Sprintf("map %s (%s) has state of the same programs, and is not replicated: 'mapgossip suggest' says why", name, pin))
		}
	}
	for _, a := range reader.read(ctx, now.targets).unnamed {
		found = append(found, fmt.Sprintf("new connections may get ports in use: %s, and no map names it in free: 'mapgossip suggest' proposes that", a))
	}
	return found
}

// stateIn returns the name of a kernel map if it has state beyond doubt: programs add elements, need what is in them, and
// refresh them, end them by a timer, or make them of what replicated maps have.
func (n *inventory) stateIn(id uint32, replicated []uint32, uses []code.Use) (name string) {
	uses = sample.UsesOf(uses, id)
	does := func(what func(u code.Use) bool) bool { return slices.ContainsFunc(uses, what) }
	if !does(func(u code.Use) bool { return u.Does == code.Inserts }) || !does(func(u code.Use) bool { return u.Does == code.Reads && !u.Key }) {
		return ""
	}
	m, err := n.kernel.Open(fmt.Sprintf("id:%d", id))
	if err != nil {
		return ""
	}
	defer m.Close()
	_, value := m.Layouts()
	if m.Shape().IsArray() || sample.IsStatistics(m.Shape().Name) {
		return ""
	}
	if sample.HasTimer(value) || does(func(u code.Use) bool {
		return u.Does == code.StoresClock && u.InPlace || u.Does == code.Copies && slices.Contains(replicated, u.From.Map)
	}) {
		return m.Shape().Name
	}
	return ""
}
