package gossip

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
	"github.com/mapgossip/mapgossip/gossip/internal/reachability"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// This file connects package antientropy to the membership, the maps and the network. digest.go
// supplies the digests.

// syncFanout is the number of members with which Sync runs in a large cluster.
const syncFanout = 6

// Sync runs anti-entropy now: with all living members in a cluster of up to 32, and with 6 random
// members in a larger cluster. It blocks until all exchanges are done or ctx ends. The error names
// the members with which the exchange failed.
func (c *Cluster) Sync(ctx context.Context) error {
	peers := c.roster.peers()
	if len(peers)+1 > rumor.FullMesh {
		c.random.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
		peers = peers[:syncFanout]
	}
	failures := make([]error, len(peers))
	slots := make(chan struct{}, antientropy.Workers)
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			if err := p.sync.Exchange(ctx, antientropy.Immediate); err != nil {
				failures[i] = fmt.Errorf("cannot sync with %s (%w): check its host, its agent and the network", p.Node, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(failures...)
}

// SyncWith runs anti-entropy with one living member, and blocks until that is done or ctx ends.
func (c *Cluster) SyncWith(ctx context.Context, node string) error {
	p := c.latestPeer(node)
	if p == nil {
		return ErrNotAlive
	}
	if err := p.sync.Exchange(ctx, antientropy.Immediate); err != nil {
		return err
	}
	return c.queries.askHoldings(p)
}

// syncHost is the antientropy.Host of a member.
type syncHost struct {
	*env
	life      *lifecycle
	net       *endpoint
	maps      *localMaps
	readiness *readiness
	roster    *roster
	reports   *reports
	proofs    *proofs
	paths     *reachability.Checker
	spreader  *rumor.Spreader
	queries   *queries
	digester  *digester
}

func (h *syncHost) Running() bool                       { return h.life.running.Load() }
func (h *syncHost) Ready() bool                         { return h.readiness.isReady() }
func (h *syncHost) SetReady()                           { h.readiness.becomeReady() }
func (h *syncHost) Peers() []*antientropy.Peer          { return syncPeers(h.roster.peers()) }
func (h *syncHost) Partners() []*antientropy.Peer       { return syncPeers(h.roster.directPeers()) }
func (h *syncHost) FillSources() []*antientropy.Peer    { return syncPeers(h.readiness.fillers()) }
func (h *syncHost) Align(d time.Duration) time.Duration { return h.net.untilBeat(d) }

func (h *syncHost) Traffic() uint64 { return h.spreader.Stats().Sent + h.counters.entriesIn.Load() }

func syncPeers(peers []*peer) []*antientropy.Peer {
	list := make([]*antientropy.Peer, len(peers))
	for i, p := range peers {
		list[i] = p.sync
	}
	return list
}

// member describes a peer to package antientropy. Every antientropy.Map that comes back is a *localMap.
func (h *syncHost) member(p *peer, slack *antientropy.Slack) antientropy.Member {
	return antientropy.Member{Name: p.name, Node: p.Node, Addr: p.addr, Slack: slack,
		Link: syncLink{p, h.paths, h.readiness}, Digests: peerDigests{h.digester, p}, Maps: syncMaps{h, p}, Evidence: syncEvidence{h, p}}
}

// syncLink is the antientropy.Link to one member.
type syncLink struct {
	*peer
	paths     *reachability.Checker
	readiness *readiness
}

func (l syncLink) NewTransfer(ctx context.Context, id wire.Session, m antientropy.Map, progress func()) antientropy.Transfer {
	return l.rumors.NewTransfer(ctx, id, m.(*localMap), progress)
}

// NeedsStreamTest keeps replies by UDP from hiding that TCP is blocked. A map would otherwise wait
// indefinitely for the member's entries, and the metrics would show no failed exchanges.
func (l syncLink) NeedsStreamTest() bool {
	return l.readiness.awaitsEntries(l.peer) || l.paths.StreamsFail(l.name)
}

func (l syncLink) Backlogged() bool { return l.control.len() > 0 }

func (l syncLink) Diagnose() {
	if l.net.transport != nil && l.ctx.Err() == nil {
		l.paths.Check(l.name)
	}
}

// syncMaps is the antientropy.Maps for one member.
type syncMaps struct {
	host *syncHost
	peer *peer
}

func (s syncMaps) SameCluster() bool { return s.host.readiness.sharedCluster(s.peer) != "" }

func (s syncMaps) Find(name string) antientropy.Map {
	if m := s.host.maps.find(name); m != nil {
		return m
	}
	return nil
}

func (s syncMaps) Match(theirs Map) antientropy.Map {
	if m := s.host.maps.exchanged(s.host.reports.withOutlineID(s.peer, theirs)); m != nil {
		return m
	}
	return nil
}

func (s syncMaps) Plan(differ []string, mode antientropy.Mode) (fill, repair []string) {
	fill, repair = s.host.readiness.split(s.peer, differ, mode == antientropy.Background)
	groups := s.host.spreader.Groups()
	groups.Sort(fill)
	groups.Sort(repair)
	return fill, repair
}

func (s syncMaps) Group(name string) string { return s.host.spreader.Groups().First(name) }

func (s syncMaps) CanFill(theirs wire.State) bool { return s.host.readiness.hasFilled(theirs) }

func (s syncMaps) MayFold(m antientropy.Map) bool {
	return s.peer.Capabilities().Has(wire.CapFoldedDigests) && s.host.readiness.bothFilled(s.peer, m.(*localMap))
}

func (s syncMaps) Abridge(m antientropy.Map, ours crdt.Report) crdt.Report {
	return s.host.reports.abridge(s.peer, m.Spec().Name, ours)
}

func (s syncMaps) Complete(ctx context.Context, m antientropy.Map, theirs crdt.Report) error {
	local := m.(*localMap)
	if err := local.use(func() error { return local.replica.Learn(ctx, local.Name, theirs, true) }); err != nil {
		return err
	}
	s.host.readiness.gotAll(s.peer, local)
	return nil
}

// syncEvidence is the antientropy.Evidence about one member.
type syncEvidence struct {
	host *syncHost
	peer *peer
}

func (e syncEvidence) Stale() bool { return e.host.proofs.isOverdue(e.peer) }
func (e syncEvidence) Poll() error { return e.host.queries.askHoldings(e.peer) }

func (e syncEvidence) Confirm(began map[antientropy.Map]int64) {
	complete := make(map[*localMap]int64, len(began))
	for m, at := range began {
		complete[m.(*localMap)] = at
	}
	e.host.proofs.provedAll(e.peer, complete)
}
