package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
	"github.com/mapgossip/mapgossip/node/status"
)

// sampling is the feature that notices what the configuration does not declare: host-specific
// fields, such as uptimes, and the counters and rate limits that a map is for. It passes the first
// chunk of each of a map's first scans, and this host's changes, to the map's advisor.Monitor. It
// warns once of each result.
type sampling struct {
	kernel   mapwatch.Kernel
	log      *slog.Logger
	self     string
	newView  func() *host.View
	monitors map[*feature.Map]*monitor
}

// monitor is the state of one map's sampling.
type monitor struct {
	advisor.Monitor
	sampled crdt.Digest // The store had this digest when the latest sampled scan began.
}

func newSampling(kernel mapwatch.Kernel, log *slog.Logger, config Config) *sampling {
	return &sampling{kernel, log, config.Node, func() *host.View { return host.NewView(config.Host, config.Now) }, make(map[*feature.Map]*monitor)}
}

func (s *sampling) Subscribe(on *feature.Hooks) {
	on.Added.Add(func(b *feature.Map) { s.monitors[b] = &monitor{} })
	on.Redefined.Add(func(b *feature.Map) { *s.monitor(b) = monitor{} })
	on.Removed.Add(func(b *feature.Map) { delete(s.monitors, b) })
	on.NeedsFullScan.Add(s.needsFullScan)
	on.Scanning.Add(s.scanning)
	on.Rebound.Add(func(b *feature.Map) { s.monitor(b).ForgetPurpose() })
	on.Executed.Add(s.follow)
	on.Maintain.Add(s.judge)
}

// follow shows the advisor which entries have changed.
func (s *sampling) follow(b *feature.Map, r reconcile.Ready) {
	if len(r.Save) > 0 && !b.HasBuiltInProfile() && b.Shape.ValueBytes <= sample.MostJudged {
		s.monitor(b).Follow(b.State.Store, r.Save, s.self)
	}
}

// judge lets the advisor sample the changes of this tick, and warns of new advice.
func (s *sampling) judge(_ context.Context, b *feature.Map, _ int64) {
	if b.Kernel == nil {
		return
	}
	advice, isNew := s.monitor(b).Tick(b.MapConfig, b.Shape, func() *advisor.Sampler { return s.newSampler(b) })
	if isNew {
		s.log.Warn(advice.String(), "map", b.Name, "code", string(advice.Code))
	}
}

// revise returns the findings of an audit together with the advice for the purposes of the maps.
func (s *sampling) revise(list status.Findings, maps []*feature.Map) status.Findings {
	for _, b := range maps {
		list = s.monitor(b).Revise(list, b.MapConfig, b.Shape)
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
	return advisor.NewSampler(b.Kernel, id, b.Types, b.FieldList, s.newView())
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
		Read: func(ctx context.Context, c scan.Chunk) {
			if first {
				first = false
				sampler.AddScan(ctx, s.kernel, c, time.Duration(s.kernel.Now()-c.ReadAt))
			}
		},
		Done: func() {
			if s.pending(b) && s.monitor(b).Return(sampler) {
				s.warn(b)
			}
		},
	}
}

// decide records the undeclared fields that an analysis of the programs has found, and warns of
// them. It does nothing if sampling the elements has already given a result.
func (s *sampling) decide(b *feature.Map, missing []schema.Field) {
	if s.pending(b) && s.monitor(b).Decide(missing) {
		s.warn(b)
	}
}

func (s *sampling) warn(b *feature.Map) {
	s.log.Warn("some bytes of a map seem to be valid on this host only", "map", b.Name, "fields", s.missing(b), "todo", "mapgossip suggest "+b.Target,
		"code", string(status.CodeMissingField))
}
