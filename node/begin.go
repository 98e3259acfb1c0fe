package node

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/field/outline"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// A binding never changes its kernel map or its options in place. It ends, which leaves its past, and
// it begins again from that past, as a start does from the past on disk.
//
// A map is open if it has a kernel map. Otherwise it is closed, and binding.gone has the reason, such
// as a missing pin or a hold. A closed map goes on exchanging entries with the other members.

// unknownActivity is the mapMeta.ShowedUse of a map that no agent has observed.
const unknownActivity = "unknown"

// begin gives b a new state from p, which has the layout of b. Unless kernel is nil, the map is open
// and needs its first scan. A closed map waits for the kernel map b.Shape.ID, or for any if that is 0.
func (bd *binder) begin(b *binding, p *past, kernel hostmap.Map) {
	bd.clock.read()
	boot := bd.kernel.Boot()
	b.Kernel = kernel
	b.Stage = feature.Waiting
	was := p.mapMeta
	if kernel != nil {
		b.Stage = feature.Bound
		b.Shape = kernel.Shape()
		was.Configured, was.Types = b.Fields, b.Types
		bd.examineBound(b)
	}
	sameMap := p.hadKernelMap(boot, b.Shape.ID)
	if sameMap {
		b.Translation().ResumeTables(was.Tables)
	} else {
		hadAnother := p.LastBoot != ""
		was.fresh = (was.fresh || hadAnother) && !p.outdated
		was.replaceKernelMap(boot, b.Shape.ID)
	}
	if kernel == nil && p.entries.Behind != nil { // Only a first scan can correct an outdated state.
		was.Boot = ""
	}
	b.was = &was
	b.entries, b.since, b.counted = *was.Entries, was.Since, was.Counted
	b.refills = p.refills
	b.wasStandby = sameMap && was.Standby != crdt.Timestamp{}
	b.resumed = b.resumed || p.entries.Complete

	bd.openState(b, p)
	b.resumeSides(was.Conversion, bd.maps.configured)
	bd.resumeCounts(b, p, sameMap)
	bd.assignRole(b)
	if bd.maps.roles.Boot != "" { // The host has not booted since.
		b.State.Standby.Resume(was.Standby)
	}
	b.scan.Rebind()
	for _, f := range bd.on.Begun {
		f(&b.Map)
	}
	bd.on.SelectKeys(&b.Map)
}

// openState makes the reconcile.Map of b from the entries of p, and from b.was.
func (bd *binder) openState(b *binding, p *past) {
	was := b.was
	how := restore.Opening{Closed: b.Kernel == nil, Proved: was.Boot != "", Was: was.Policies, Moved: b.Translation().WrittenEarlier()}
	how.TombstoneMinAge, how.MaxLasting = bd.minAge, bd.maxLasting
	if !how.Closed { // The agent may write to the kernel map from now on.
		how.Fresh, was.fresh = was.fresh, false
	}
	if how.Closed && how.Proved {
		bd.disk.saveStandings(p)
	}
	state := reconcile.Open(b.Shape, bd.rules(&b.Parsed), bd.self, bd.hlc, bd.seed, p.entries, how)
	state.Counters, state.Lags = b.State.Counters, b.State.Lags
	state.NoValues, state.NoRecords = b.State.NoValues, b.State.NoRecords
	state.Access = bd.maps.verdicts[b.Name].access()
	b.KeyInHostOrder = bd.maps.verdicts[b.Name].isInHostOrder()
	state.NearConnections = bd.maps.configured.HasConnectionTable()
	b.State = state
	was.Policies = was.Policies.Then(restore.PoliciesOf(&state.Options))
	now := bd.clock.now()
	wall := bd.clock.wall(now)
	if p.entries.Store == nil {
		state.Store.Progress().Begin(wall)
	}
	bd.resumeProgress(b)
	if b.Kernel != nil {
		b.Kernel.Instruct(state)
		state.Conns.Stale.SetPinned(b.Kernel.PinnedAt())
	}

	state.Start.FirstRead.Begin(wall)
	state.Start.FirstRead.ResumePending(was.Unstamped)
	state.Start.FirstRead.Expect(was.Conversion.Converted)
	if was.KeptKeys && !keepsKeys(b.MapConfig) {
		state.Start.FirstRead.Release()
	}
	state.ImportTime = bd.importTime(b, wall)

	switch was.ShowedUse {
	case option.ActivityOptions(b.MapConfig):
		state.Conns.Activity.RecallUse(now)
	case "":
		state.Conns.Activity.RecallNoUse()
	}
	if was.Changing {
		state.Conns.Activity.RecallChange(now)
	}
	if was.AgentTimers {
		state.Conns.ImpliedExpiry.RecallAdopts()
	}
	state.LRU.Cache.ResumeHorizon(was.Horizon)
	if how.Proved && !was.EvictedNone {
		state.Capacity.MayHaveEvicted()
	}
}

// importTime returns the time of the keys that only the kernel map has. It loses to every write,
// because the cluster may have an entry that has not arrived yet. But if the store has all that the
// cluster knows, the keys of a kernel map that nothing proves are new.
func (bd *binder) importTime(b *binding, wall int64) crdt.Timestamp {
	if bd.cluster == nil || b.Kernel == nil || b.was.Boot != "" || b.wasStandby {
		return crdt.Found(wall)
	}
	if filled, _ := bd.cluster.Filled(b.Name); !filled || b.State.Start.FirstRead.Isolated() {
		return crdt.Found(wall)
	}
	return b.State.Stamps.Version(wall, crdt.Timestamp{}).Time
}

// resumeCounts gives b the counts of p, and states where the numbers in the kernel map come from.
func (bd *binder) resumeCounts(b *binding, p *past, sameMap bool) {
	c := b.counts
	if c == nil {
		return
	}
	if p.counts != nil {
		c.sums, c.known, c.checksInherited = p.counts.sums, p.counts.known, p.counts.inherited
		c.entries = p.counts.entries
		bd.resumeProgress(c)
	}
	c.detachedAt = p.DetachedAt
	awaitedKernelMap := p.ID == 0 && p.Provenance != nil
	switch t := b.Translation(); {
	case p.entries.Store == nil && p.counts == nil:
		if t.KeepsNotes() {
			noted, hasNotes := t.Noted()
			c.sums.SetProvenanceByNotes(noted, hasNotes || bd.mayHaveCopies(b), counter.Loader(b.Loader))
		}
	case !sameMap && !awaitedKernelMap:
		c.sums.Replaced()
		lastRan := b.State.Store.Progress().Seen(bd.self)
		c.detachedAt = cmp.Or(c.detachedAt, lastRan)
	case slices.Equal(c.sums.Provenance(), p.Provenance):
	case p.NewMap:
		c.sums.SetProvenanceOfNewMap(p.Provenance)
	default:
		c.sums.SetProvenance(p.Provenance)
	}
}

// end returns the past of b. The caller passes it to begin, or removes b.
func (bd *binder) end(b *binding) *past {
	bd.carryOut(b)
	p := bd.describe(b)
	p.entries = b.State.Start.Close()
	p.refills = b.refills && b.scan.LastScan.IsZero()
	return p
}

// describe returns the past of b without its entries.
//
// Until the first scan is over, the kernel map is as the past of b has left it. The description then
// repeats that past, so that a kill or a further reload loses no evidence, and invents none.
func (bd *binder) describe(b *binding) *past {
	p := new(past)
	if b.was != nil {
		p.mapMeta = *b.was
	} else {
		p.mapMeta = b.observed(bd.kernel.Boot())
	}
	state := b.State
	if b.moving || (!state.Standby.TrustsRemovals() && !state.Standby.Outgoing()) {
		p.Boot = "" // The kernel map need not have the entries.
	}
	if b.moving {
		p.Tables = nil
	}
	if b.released {
		p.release()
	}
	p.Type, p.KeyBytes, p.ValueBytes = b.Shape.Type, b.Shape.KeyBytes, b.Shape.ValueBytes
	p.Fields, p.Outline, p.Since, p.Counted = b.fields, b.outline, b.since, b.counted
	p.Target, p.Entries, p.ClosedAt = b.Target, new(b.entries), 0
	p.Progress = state.Store.Progress().Report()
	p.Standby = state.Standby.From()
	p.LoaderSeen = state.Start.Loader.Seen()
	p.Unstamped = state.Start.FirstRead.Pending()
	p.Horizon = state.LRU.Cache.Horizon()
	p.Conversion = b.savedConversion()
	if c := b.counts; c != nil {
		p.Counters, p.DetachedAt = c.numbers(), c.detachedAt
		p.Provenance, p.NewMap = c.sums.Provenance(), c.sums.InNewMap()
		p.counts = &pastCounts{sums: c.sums, entries: c.entries, known: c.known, inherited: c.checksInherited}
	}
	return p
}

// observed describes what this run has seen of a kernel map whose first scan is over.
func (b *binding) observed(boot string) mapMeta {
	state := b.State
	seen := mapMeta{Boot: boot, LastBoot: boot, ID: b.Shape.ID, Tables: b.Translation().SaveTables(),
		Configured: b.Fields, Types: b.Types, Policies: new(restore.PoliciesOf(&state.Options)), KeptKeys: keepsKeys(b.MapConfig), Owners: state.Options.HasOwners(),
		AgentTimers: state.Conns.ImpliedExpiry.Adopts(), Changing: state.Conns.Uses.Changing(), EvictedNone: b.Shape.Evicts() && state.Backlog.Evicted() == 0}
	if state.Conns.Activity.Last() != 0 {
		seen.ShowedUse = option.ActivityOptions(b.MapConfig)
	}
	return seen
}

// close begins b again from p, without its kernel map. why is the reason.
func (bd *binder) close(b *binding, p *past, why error) {
	if b.Kernel != nil {
		why = errors.Join(why, b.Kernel.Close())
	}
	b.gone = why
	b.Replaced = false
	b.lastRead = lastReadNone
	b.scan.RefuseRequest(why)
	bd.begin(b, p, nil)
}

// release closes a map whose kernel map cannot be used, for the reason why.
func (bd *binder) release(b *binding, why error) { bd.close(b, bd.end(b), why) }

// adopt begins a binding that has just been added with a kernel map. It returns a conversion instead
// if the map has a past that it cannot take over as it is. appeared says that the agent has seen the
// target without a kernel map.
func (bd *binder) adopt(ctx context.Context, b *binding, appeared bool) *conversion {
	blank := bd.describe(b)
	blank.fresh = appeared
	blank.counts = nil
	own := bd.pasts.byName[b.Name]
	counted := cmp.Or(bd.pasts.ofKernelMap(bd.kernel.Boot(), b.Shape.ID), own)
	switch {
	case counted == nil:
		bd.begin(b, blank, b.Kernel)
	case own != nil && own.isResumable() && own.layoutChange(b.Shape, b.fields, outline.Of(b.Kernel.Layouts())) == "":
		bd.pasts.drop(b.Name, own)
		bd.noteRestored(b, own)
		bd.begin(b, own, b.Kernel)
	default:
		return bd.newConversion(ctx, b, blank, own, counted)
	}
	return nil
}

// isResumable reports whether a map of the same layout goes on with the entries as they are.
func (p *past) isResumable() bool { return p.entries.Store != nil && !p.Released }

// noteRestored logs that b is about to begin from a past that it has not left itself.
func (bd *binder) noteRestored(b *binding, p *past) {
	sameMap := p.hadKernelMap(bd.kernel.Boot(), b.Shape.ID)
	if b.Kernel != nil && !sameMap {
		reportLostTypes(bd.board, b.Name, p.Outline, b.Kernel)
	}
	if refusal := p.Conversion.Refusal; refusal != "" && b.converts() { // The status refers to the log for a cause that has a key.
		bd.log.Warn("map lacks the entries of its former layout", "map", b.Name, "why", refusal)
	}
	entries, tombstones := p.entries.Store.Len()
	bd.log.Info("state restored", "map", b.Name, "entries", entries, "tombstones", tombstones, "same_kernel_map", sameMap && p.Boot != "")
}
