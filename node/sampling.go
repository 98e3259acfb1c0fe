package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// sampling is the feature that notices host-specific bytes which no program's code shows, such as the
// uptimes that a daemon writes. It passes the first chunk of each of a map's first scans to the map's
// advisor.Monitor, and warns once of the result. That result is a guess, so it holds no map back.
type sampling struct {
	kernel   mapwatch.Kernel
	log      *slog.Logger
	newView  func() *host.View
	monitors map[*feature.Map]*monitor
}

// monitor is the state of one map's sampling.
type monitor struct {
	advisor.Monitor
	sampled crdt.Digest // The store had this digest when the latest sampled scan began.
}

func newSampling(kernel mapwatch.Kernel, log *slog.Logger, config Config) *sampling {
	return &sampling{kernel, log, func() *host.View { return host.NewView(config.Host, config.Now) }, make(map[*feature.Map]*monitor)}
}

func (s *sampling) Subscribe(on *feature.Hooks) {
	on.Added.Add(func(b *feature.Map) { s.monitors[b] = &monitor{} })
	on.Redefined.Add(func(b *feature.Map) { *s.monitor(b) = monitor{} })
	on.Removed.Add(func(b *feature.Map) { delete(s.monitors, b) })
	on.NeedsFullScan.Add(s.needsFullScan)
	on.Scanning.Add(s.scanning)
}

// revise returns the findings of an audit as the status shows them beside the results of sampling.
func (s *sampling) revise(list status.Findings, maps []*feature.Map) status.Findings {
	for _, b := range maps {
		list = s.monitor(b).Revise(list, b.MapConfig)
	}
	return list
}

// monitor returns the advisor's state for b. A scan can outlive its map, and then gets a temporary
// state.
func (s *sampling) monitor(b *feature.Map) *monitor {
	if m := s.monitors[b]; m != nil {
		return m
	}
	return &monitor{}
}

// pending reports whether the advisor has yet to decide which fields b needs.
func (s *sampling) pending(b *feature.Map) bool {
	return !b.HasBuiltInProfile() && s.monitor(b).Pending()
}

// missing returns the fields that b seems to need, in one line.
func (s *sampling) missing(b *feature.Map) string { return s.monitor(b).Missing() }

// newSampler returns a sampler of b, which has a kernel map.
func (s *sampling) newSampler(b *feature.Map) *advisor.Sampler {
	id := b.Kernel.Watched()[0].Shape().ID // several kernel maps together have another ID
	return advisor.NewSampler(b.Kernel, id, b.Parsed, s.newView())
}

// samples reports whether a full scan that begins now is sampled. Long values are data, and not the
// state of a connection.
func (s *sampling) samples(b *feature.Map) bool {
	due := s.pending(b) && !b.Scans.Early
	return due && b.Kernel != nil && b.Kernel.Shape().ValueBytes <= sample.MostJudged
}

// needsFullScan reports whether another sample is due. The few samples are saved for when the map
// changes, except where elements age: packets change those without changing the store.
func (s *sampling) needsFullScan(b *feature.Map) bool {
	entries, _ := b.State.Store.Len()
	_, ages := b.ScanLimit()
	possible := s.samples(b) && entries >= sample.FewElements
	return possible && (ages || s.monitor(b).sampled != b.State.Store.Digest())
}

func (s *sampling) scanning(b *feature.Map) feature.ScanHooks {
	if !s.samples(b) {
		return feature.ScanHooks{}
	}
	s.monitor(b).sampled = b.State.Store.Digest()
	sampler := s.monitor(b).Lend()
	first := true
	if sampler == nil {
		sampler = s.newSampler(b)
	}
	return feature.ScanHooks{
		Read: func(_ context.Context, c scan.Chunk) {
			if first {
				first = false
				sampler.AddScan(c, time.Duration(s.kernel.Now()-c.ReadAt))
			}
		},
		Done: func() {
			if s.pending(b) && s.monitor(b).Return(sampler) {
				s.warn(b)
			}
		},
	}
}

func (s *sampling) warn(b *feature.Map) {
	s.log.Warn("some bytes of a map seem to be valid on this host only", "map", b.Name, "fields", s.missing(b), "todo", "mapgossip suggest "+b.Target,
		"code", string(status.CodeMissingField))
}
