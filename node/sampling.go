package node

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// sampling is the feature that notices missing fields: it passes the first chunk of a map's first
// scans to the advisor, and warns once.
type sampling struct {
	kernel   mapwatch.Kernel
	log      *slog.Logger
	newView  func() *host.View
	monitors map[*binding]*advisor.Monitor
}

func newSampling(kernel mapwatch.Kernel, log *slog.Logger, config Config) *sampling {
	return &sampling{kernel, log, func() *host.View { return host.NewView(config.Host, config.Now) }, make(map[*binding]*advisor.Monitor)}
}

func (s *sampling) subscribe(on *hooks) {
	on.added.add(func(b *binding) { s.monitors[b] = &advisor.Monitor{} })
	on.redefined.add(func(b *binding) { *s.monitor(b) = advisor.Monitor{} })
	on.removed.add(func(b *binding) { delete(s.monitors, b) })
	on.scanning.add(s.scanning)
}

// monitor returns the monitor of b. A scan can outlive its map, and then gets one that is not kept.
func (s *sampling) monitor(b *binding) *advisor.Monitor {
	return cmp.Or(s.monitors[b], &advisor.Monitor{})
}

// pending reports whether it is still open which fields b needs.
func (s *sampling) pending(b *binding) bool { return !b.HasBuiltInProfile() && s.monitor(b).Pending() }

// missing returns the fields that b seems to need, in one line.
func (s *sampling) missing(b *binding) string { return s.monitor(b).Missing() }

// newSampler returns a sampler of b, which has a kernel map.
func (s *sampling) newSampler(b *binding) *advisor.Sampler {
	id := b.kernel.Watched()[0].Shape().ID // several kernel maps together have another ID
	return advisor.NewSampler(b.kernel, id, b.Types, b.FieldList, s.newView())
}

func (s *sampling) scanning(b *binding) scanHooks {
	if !s.pending(b) || b.scan.early || b.kernel == nil || b.kernel.Shape().ValueBytes > sample.MostJudged { // long values are data, not the state of a connection
		return scanHooks{}
	}
	sampler, first := s.monitor(b).Lend(), true
	if sampler == nil {
		sampler = s.newSampler(b)
	}
	return scanHooks{
		read: func(ctx context.Context, c scan.Chunk) {
			if first {
				first = false
				sampler.AddScan(ctx, s.kernel, c, time.Duration(s.kernel.Now()-c.ReadAt))
			}
		},
		done: func() {
			if s.pending(b) && s.monitor(b).Return(sampler) {
				s.warn(b, s.missing(b))
			}
		},
	}
}

// decide takes the fields that the programs show to be missing, unless the scans have decided already.
func (s *sampling) decide(b *binding, missing string) {
	if s.pending(b) && s.monitor(b).Decide(missing) {
		s.warn(b, missing)
	}
}

func (s *sampling) warn(b *binding, missing string) {
	s.log.Warn("some bytes of a map seem to be valid on this host only", "map", b.Name, "fields", missing, "todo", "mapgossip suggest "+b.Target)
}
