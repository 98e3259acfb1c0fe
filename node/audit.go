package node

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// Unsaid compares the configuration with what the loaded BPF programs do, and describes what the
// configuration omits: fields that a map needs but does not declare, and maps with state that these
// programs use but no member replicates. A new release of a program can introduce both. Call Unsaid
// before Run. The error wraps mapwatch.ErrPermission if this process may not read programs.
func (n *Node) Unsaid(ctx context.Context) (differences []string, err error) {
	r, err := audit.Run(ctx, n.auditor.setup())
	return r.Findings.Lines(), err
}

// auditor is the feature that compares the configuration with the loaded programs, for the status.
type auditor struct {
	loop     *loop.Loop
	log      *slog.Logger
	maps     *table
	kernel   mapwatch.Kernel
	sampling *sampling

	// constants are read during New, because the agent afterwards drops the Linux capability that
	// reading them needs.
	constants audit.Constants
	// unshared describes what the programs need and the configuration omits, such as unreplicated
	// maps. It is nil if unknown.
	unshared atomic.Pointer[status.Findings]
}

func (au *auditor) Subscribe(on *feature.Hooks) {
	on.Scanned.Add(func(b *feature.Map) func(context.Context) {
		if !b.Scans.Early && au.settled(b) {
			return au.auditUnshared
		}
		return nil
	})
	on.Reloaded.Add(au.repeat)
	on.Begun.Add(au.forgetUnused)
}

// forgetUnused withdraws the finding that no program uses a map, because it was about the previous
// kernel map. An audit that is running then begins anew.
func (au *auditor) forgetUnused(m *feature.Map) {
	for was := au.unshared.Load(); was != nil; was = au.unshared.Load() {
		rest := withoutUnused(*was, []string{m.Name})
		if au.unshared.CompareAndSwap(was, &rest) {
			return
		}
	}
}

// withoutUnused returns the findings except those that no program uses one of the named maps.
func withoutUnused(findings status.Findings, mapNames []string) status.Findings {
	return findings.Where(func(f status.Finding) bool {
		return f.Code != status.CodeUnusedMap || !slices.Contains(mapNames, f.Map)
	})
}

// repeat audits again in the background, because a reload or a new program may end the findings, or
// add some. It does nothing before the first audit.
func (au *auditor) repeat(ctx context.Context) {
	if au.unshared.Swap(new(status.Findings)) == nil {
		return
	}
	ctx = context.WithoutCancel(ctx)
	au.loop.Go(func() {
		ctx, cancel := au.loop.WithTimeout(ctx, time.Minute)
		defer cancel()
		au.auditUnshared(ctx)
	})
}

// findings returns what the latest audit says that the configuration omits, such as maps that no
// member replicates. It does not block.
func (au *auditor) findings() status.Findings {
	if unshared := au.unshared.Load(); unshared != nil {
		return slices.Clone(*unshared)
	}
	return nil
}

// untilStop is a kernel that opens no map once the event loop has ended. A stop waits for a running
// audit, which would otherwise go on to open each map that the programs use.
type untilStop struct {
	mapwatch.Kernel
	loop *loop.Loop
}

func (k untilStop) Open(target string) (mapwatch.Map, error) {
	select {
	case <-k.loop.Done():
		return nil, loop.ErrStopped
	default:
		return k.Kernel.Open(target)
	}
}

// setup returns the input of an audit. It runs on the event loop, or before Run.
func (au *auditor) setup() audit.Setup {
	s := audit.Setup{Kernel: au.kernel, Log: au.log, Configs: slices.Clone(au.maps.targets), Local: au.maps.local, Constants: au.constants, Configured: au.maps.configured, NewView: au.sampling.newView}
	for b := range au.maps.withKernel() {
		if b.Stage != feature.Leaving {
			c := b.Parsed
			// The map can have a timer although its option is not set, because idle-timeout can
			// imply it.
			c.Timer = b.Translation().TimerIdle()
			m := audit.NewMap(c, b.Kernel, b.Kernel.IDs(), au.sampling.newView())
			m.HadProgram = au.maps.hadProgram(b)
			s.Maps = append(s.Maps, m)
		}
	}
	return s
}

// current returns the input of an audit, like setup, but may be called outside the event loop.
func (au *auditor) current(ctx context.Context) (s audit.Setup, err error) {
	err = au.loop.Call(ctx, func() { s = au.setup() })
	return s, err
}

// settled reports whether the audit is due: b has just completed its first advisor.SampledScans
// scans, as the last live map to do so. The audit waits that long because a loader creates the maps
// first, and loads the programs afterwards.
func (au *auditor) settled(b *feature.Map) bool {
	return b.Scans.Count == advisor.SampledScans && !slices.ContainsFunc(au.maps.all, func(o *binding) bool { return o.Stage == feature.Live && o.Scans.Count < advisor.SampledScans })
}

// auditUnshared runs an audit, and notes for the status what the configuration lacks.
func (au *auditor) auditUnshared(ctx context.Context) {
	for {
		var setup audit.Setup
		var was *status.Findings
		var replaced []string // The programs of these maps have moved on to their successors.
		err := au.loop.Call(ctx, func() {
			setup = au.setup()
			was = au.unshared.Load()
			for b := range au.maps.withKernel() {
				if b.Replaced {
					replaced = append(replaced, b.Name)
				}
			}
		})
		if err != nil {
			return
		}
		r, _ := audit.Run(ctx, setup)
		// proofs reports unreadable programs.
		unshared := append(r.Findings, setup.ConfigFindings()...).Where(func(f status.Finding) bool { return f.Code != finding.CodeUnreadable })
		unshared = withoutUnused(unshared, replaced)
		if au.unshared.CompareAndSwap(was, &unshared) { // If the swap fails, Reload may have changed the configuration.
			return
		}
	}
}
