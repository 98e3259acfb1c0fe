package node

import (
	"context"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/finding"
)

// Unsaid compares the configuration with what the loaded programs do, and returns where they differ: fields that a
// map lacks, and maps with state that these programs use and no member replicates. A new release of a program can
// have both. Call it before Run. The error wraps mapwatch.ErrPermission if this process may not read programs.
func (n *Node) Unsaid(ctx context.Context) (differences []string, err error) {
	list, err := audit.Run(ctx, n.auditSetup())
	return list.OfKind(finding.MissingField, finding.MissingTimer, finding.WrongField, finding.UnsharedMap, finding.UnnamedAllocator).Lines(), err
}

// auditSetup runs on the event loop, or before Run.
func (n *observer) auditSetup() audit.Setup {
	s := audit.Setup{Kernel: n.kernel, Log: n.log, Configs: slices.Clone(n.targets), LeftOut: slices.Collect(maps.Keys(n.patterns.intended))}
	for b := range n.withKernel() {
		if b.stage != leaving {
			s.Maps = append(s.Maps, audit.NewMap(b.Parsed, b.kernel, b.kernel.ids(), n.sampling.newView()))
		}
	}
	return s
}

// settled is called after each scan of b. It reports whether that was the one after which programs are read: loaders
// load them after their maps, so all maps have had some scans by then.
func (n *inventory) settled(b *binding) bool {
	b.here = min(b.here+1, advisor.SampledScans+1)
	return b.here == advisor.SampledScans && !slices.ContainsFunc(n.maps, func(o *binding) bool { return o.stage == live && o.here < advisor.SampledScans })
}

// hearPrograms audits the programs for the status. So the status also names missing fields if nothing happens
// in the maps, whose samples are all that an agent without that privilege has.
func (n *observer) hearPrograms(ctx context.Context) {
	missing := n.auditUnshared(ctx).OfKind(finding.MissingField).With(finding.Harmful)
	_ = n.call(ctx, func() {
		for b := range n.withKernel() {
			if fields := missing.OfMap(b.Name).Settings(); fields != "" {
				n.sampling.decide(b, fields)
			}
		}
	})
}

// auditUnshared runs an audit, and notes for the status which other maps the programs need. It returns
// nothing if the programs cannot be read.
func (n *observer) auditUnshared(ctx context.Context) finding.List {
	for {
		var setup audit.Setup
		var was *[]string
		if n.call(ctx, func() { setup, was = n.auditSetup(), n.unshared.Load() }) != nil {
			return nil
		}
		list, err := audit.Run(ctx, setup)
		if err != nil {
			return nil
		}
		unshared := list.OfKind(finding.UnsharedMap, finding.UnnamedAllocator).Lines()
		if n.unshared.CompareAndSwap(was, &unshared) { // else Reload may have changed the configuration
			return list
		}
	}
}
