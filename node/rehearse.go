package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/advisor/rehearsal"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node/internal/lifetime"
)

// Rehearse says what would happen if another member's host died now. Without a name, it answers for
// each other member. It changes nothing.
//
// This is no snapshot of one moment: what changes meanwhile may count or not.
//
// Errors: ErrUnknownMember, ErrStopped, or the cause of the end of ctx.
func (n *Node) Rehearse(ctx context.Context, member string) ([]Rehearsal, error) {
	members, err := rehearsal.Select(n.cluster.Members(), n.config.Node, member)
	if err != nil {
		return nil, wordedError{err, ErrUnknownMember}
	}
	return rehearsal.Run(ctx, rehearsalView{n}, members)
}

// Survey audits the kernel maps of another living member. With a pin or a name, it returns the
// digest of that kernel map. With neither, it returns the maps that the member replicates, and the
// bytes in them that seem to be valid only on that host. It blocks while the member reads the map.
func (n *Node) Survey(ctx context.Context, member, pin, name string) (Survey, error) {
	return rehearsal.AskMember(ctx, n.cluster, member, pin, name)
}

// rehearsalView implements rehearsal.View.
type rehearsalView struct{ n *Node }

func (v rehearsalView) Members() []gossip.Member { return inspect.FoldCounts(v.n.cluster.Members()) }

func (v rehearsalView) Carriers() map[string]gossip.Carriers { return v.n.cluster.Carriers() }

func (v rehearsalView) Host(ctx context.Context) (h rehearsal.Host, err error) {
	n := v.n
	boot := v.n.kernel.Boot()
	err = n.loop.Call(ctx, func() {
		h = rehearsal.Host{Node: n.config.Node, Maps: slices.Clone(n.maps.targets), HasRole: boot == "" || n.maps.roles.Boot == boot, Kernel: n.kernel}
	})
	h.Findings = finding.Of(n.facts(ctx))
	return h, err
}

func (v rehearsalView) Sweep(ctx context.Context) error { return v.n.lifetime.SweepDeadlines(ctx) }

func (v rehearsalView) Audit(ctx context.Context) (*audit.Result, error) {
	setup, err := v.n.auditor.current(ctx)
	if err != nil {
		return nil, err
	}
	r, _ := audit.Run(ctx, setup) // the findings say what cannot be read
	r.Findings = append(r.Findings, setup.ConfigFindings()...)
	return r, nil
}

func (v rehearsalView) Survey(ctx context.Context, member, pin, name string) (Survey, error) {
	return v.n.Survey(ctx, member, pin, name)
}

func (v rehearsalView) Summaries(ctx context.Context, members ...string) map[string][]gossip.MapView {
	summaries := make(map[string][]gossip.MapView)
	for _, view := range v.n.cluster.ViewsOf(ctx, 0, members...) {
		summaries[view.Node] = view.Value.Maps
	}
	return summaries
}

func (v rehearsalView) Differing(ctx context.Context, member, mapName string, each func([]crdt.Entry) error) error {
	x, found, err := v.n.cluster.Compare(ctx, mapName, member)
	if err != nil || !found {
		return err
	}
	var digests []uint64
	err = v.n.loop.Call(ctx, func() {
		if b := v.n.maps.byName[mapName]; b != nil {
			digests = b.State.Store.BucketDigests()
		}
	})
	for bucket, digest := range digests {
		for chunk := (gossip.BucketChunk{More: digest != x.Digests[bucket]}); chunk.More && err == nil; {
			chunk, err = x.Bucket(ctx, bucket, chunk.Next)
			if err == nil {
				err = each(chunk.Entries)
			}
		}
	}
	return err
}

func (v rehearsalView) Read(ctx context.Context, f func(lookup func(string) *rehearsal.Map)) error {
	return v.n.loop.Call(ctx, func() { f(v.lookup) })
}

func (v rehearsalView) lookup(name string) *rehearsal.Map {
	n := v.n
	m := &rehearsal.Map{Unusable: errWaiting}
	b := n.maps.byName[name]
	if b == nil {
		m.Parsed, _ = n.maps.target(name)
		if i := slices.IndexFunc(n.maps.absent, func(a absentMap) bool { return a.Name == name }); i >= 0 {
			m.Unusable = n.maps.absent[i].why
		}
		m.Name = name
		return m
	}
	view := &mapReader{Store: b.State.Store, b: b, links: n.lifetime.Links(&b.Map), now: n.config.Now()}
	m.Parsed = b.Parsed
	m.Store = view
	m.Shape = b.Shape
	m.Unusable = b.gone
	if b.Kernel == nil {
		m.Unusable = cmp.Or(b.gone, errWaiting)
		return m
	}
	m.Elements = view
	m.Frozen = b.frozen
	m.Standby = b.State.Standby.On()
	m.Capacity = b.State.LRU.Cache.Demand(b.State.LRU.Cache.Capacity())
	capacity := b.capacity
	if !b.Shape.Evicts() {
		capacity = capacity.Without(b.Translation().Subset())
	}
	m.Writable = capacity.Writable
	m.WritableReason = capacity.Reason
	m.AllocatorFault = portsProblem(&b.Map)
	m.NeedsFields = n.sampling.missing(&b.Map)
	_, m.Refusal = b.State.Backlog.Pending()
	for _, l := range view.links {
		link := rehearsal.Link{Text: l.Text, To: l.To, Parts: l.Parts, Resolved: l.Resolved()}
		var to hostmap.Map
		if other := n.maps.byName[l.To]; other != nil && other.Kernel != nil {
			to = other.Kernel
			link.Misfit = l.Misfit(other.Kernel)
		}
		m.Compiled = append(m.Compiled, link)
		view.linked = append(view.linked, to)
	}
	return m
}

// mapReader implements rehearsal.Store and rehearsal.Elements.
type mapReader struct {
	*crdt.Store
	b      *binding
	links  []lifetime.Link
	linked []hostmap.Map // linked has the kernel map to which each link leads.
	now    time.Time
}

func (r *mapReader) IsOld(slot crdt.Slot, e crdt.Entry) bool {
	return r.b.State.LRU.Cache.IsOld(slot, e)
}
func (r *mapReader) IsOver(slot crdt.Slot) bool { return r.b.State.Conns.Deadlines.IsOver(slot) }
func (r *mapReader) Lacks(slot crdt.Slot) (pending, evicted bool) {
	return r.b.State.Backlog.Lacks(slot)
}

func (r *mapReader) Refer(link int, e crdt.Entry) (key []byte, fits bool) {
	return hostmap.Refer(r.links[link].Key, r.b.Kernel, e, r.linked[link])
}

func (r *mapReader) Has(e crdt.Entry) bool {
	found, _ := r.b.Kernel.Contents(e.Key)
	return slices.ContainsFunc(found, func(c engine.Content) bool { return c.Present }) || r.b.Kernel.Unlisted(e.Key, e.Value).Present
}

func (r *mapReader) MayEvict(slot crdt.Slot, e crdt.Entry) bool {
	return r.b.State.LRU.Cache.MayEvict(slot, e)
}

func (r *mapReader) Translate(e crdt.Entry) (keyErr, valueErr error) {
	return r.b.Translation().Untranslatable(e.Key, e.Value)
}

func (r *mapReader) IsTaken(e crdt.Entry) bool { return r.b.Translation().IsTaken(e.Key) }

func (r *mapReader) PassedWithin(e crdt.Entry, d time.Duration) bool {
	return r.b.Translation().HasTimeWithin(e.Value, d)
}

func (r *mapReader) Idle(e crdt.Entry) (idle time.Duration, known bool) {
	last, hasDeadline := r.b.Translation().LatestTime(e.Value)
	// With the option refresh, use of an element renews its version, even if packets change only a
	// counter. The version's time then counts as the last use, unless it belongs to a pre-existing
	// element.
	if written := time.Unix(0, e.Version.Time.Wall); r.b.Refresh > 0 && !e.Version.Time.IsPreexisting() && written.After(last) {
		last = written
	}
	return r.now.Sub(last), !last.IsZero() && !hasDeadline
}
