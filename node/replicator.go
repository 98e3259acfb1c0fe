package node

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// replicator is what the event loop runs. It makes every merge and every apply, one iteration at a
// time, so the kernel gets writes in the order of the merges. It calls features only through hooks.
type replicator struct {
	loop    *loop.Loop
	log     *slog.Logger
	clock   *clocks
	maps    *table
	scope   scope
	on      *feature.Hooks
	cluster *gossip.Cluster
	hlc     *crdt.Clock

	capture interface {
		source() <-chan mapwatch.Batch
		sourceClosed()
		queued(...mapwatch.Batch) []mapwatch.Batch
		translateBatch(*mapwatch.Batch)
		record(batch *mapwatch.Batch, first, now int64)
		Watermark() int64
		advance(lag time.Duration, needed func(*feature.Map) bool)
		Barrier()
		Backlog() bool
		silent() bool
		modeOf(*binding) (mapwatch.Mode, mapwatch.Reason)
	}
	dumper *dumper
	disk   interface {
		metaWriter
		save(ledger, []crdt.Slot)
		endApply()
		maintain(context.Context)
	}
	scanner interface{ StartDue(context.Context) }
	binder  interface {
		bindDue(context.Context)
		reportLacking()
		measure(*binding) gossip.Room
	}
	progress interface {
		update()
		learn(l ledger, r crdt.Report, complete bool)
	}
	drift interface {
		followClocks()
		writeMoved(now int64)
		followNames()
	}
	health interface {
		problem(*binding) error
		missing(*binding) gossip.Missing
		reportMissing([]*binding)
	}

	pinChecks pacer

	scanTick time.Duration // between two checks whether a scan is due
	slowHost bool          // Config.Host may take long to read the clocks

	busy     []*binding   // busy has the maps that need further iterations, see isBusy.
	settling *time.Ticker // settling runs while any map is busy.
}

// run waits for events, and runs an iteration for each, until ctx ends.
func (rp *replicator) run(ctx context.Context) {
	housekeeping := time.NewTimer(rp.cluster.UntilBeat(feature.Tick))
	scanning := time.NewTimer(rp.cluster.UntilBeat(rp.scanTick))
	rp.settling = time.NewTicker(feature.SettleTick)
	defer rp.settling.Stop()
	rp.settling.Stop()
	rp.clock.read()
	rp.disk.writeMeta() // saved entries cannot be read without it
	rp.binder.reportLacking()
	for _, b := range rp.maps.all {
		rp.cluster.SetRoom(b.Name, rp.binder.measure(b))
	}
	rp.loop.Run(func() (event func()) {
		select {
		case <-ctx.Done():
		case batch, ok := <-rp.capture.source():
			event = func() { rp.takeBatches(applyLimit, rp.capture.queued(batch)...) }
			if !ok {
				event = rp.capture.sourceClosed
			}
		case event = <-rp.loop.Calls():
		case <-housekeeping.C:
			event = func() {
				rp.housekeep(ctx)
				// The timer restarts after the work. Otherwise slow housekeeping would always be
				// due, and would delay every call.
				housekeeping.Reset(rp.cluster.UntilBeat(feature.Tick))
			}
		case <-scanning.C:
			scanning.Reset(rp.cluster.UntilBeat(rp.scanTick))
			event = func() { rp.scanner.StartDue(ctx) }
		case <-rp.settling.C:
			event = rp.lookUpDue
		}
		return event
	}, rp.finishIteration)
}

// finishIteration carries out what the maps ask for after an event.
func (rp *replicator) finishIteration() {
	defer rp.scope.reset()
	for _, b := range rp.scope.visited() {
		if b.Kernel != nil && b.State.Retrying() { // The kernel map may have capacity again for entries that it has refused.
			b.State.Retry(0, rp.clock.now())
		}
	}
	for _, b := range rp.scope.visited() {
		for _, f := range rp.on.Handled {
			f(&b.Map)
		}
	}
	rp.carryOut(applyLimit)
	rp.health.reportMissing(rp.scope.visited())
	rp.noteBusy()
}

// isBusy reports whether a map has work that must not wait for the next event.
func isBusy(b *binding) bool { return b.needsIteration() || (b.counts != nil && b.counts.hasSteps) }

// noteBusy updates rp.busy at the end of an iteration, and starts or stops rp.settling.
func (rp *replicator) noteBusy() {
	was := len(rp.busy) > 0
	rp.busy = slices.DeleteFunc(rp.busy, func(b *binding) bool { return !isBusy(b) })
	for _, b := range rp.scope.visited() {
		if isBusy(b) && !slices.Contains(rp.busy, b) {
			rp.busy = append(rp.busy, b)
		}
	}
	if is := len(rp.busy) > 0; is && !was {
		rp.settling.Reset(feature.SettleTick)
	} else if was && !is {
		rp.settling.Stop()
	}
}

// carryOut executes the pending output of the maps in the scope, in this order: entries go to disk,
// then to the other members, then to the kernel, then to followers. See reconcile.Ready. writes
// limits how many writes go to the kernel at a time; with 0, none does.
func (rp *replicator) carryOut(writes int) {
	for _, b := range rp.scope.visited() {
		rp.carryOutMap(b, writes, nil)
		for _, f := range rp.on.Flushed {
			f(&b.Map)
		}
	}
	for _, f := range rp.on.Finished {
		if f() {
			rp.carryOut(writes)
		}
	}
}

// carryOutMap is carryOut for one map. Unless merging is nil, it merges further entries during the
// writes to the kernel.
func (rp *replicator) carryOutMap(b *binding, writes int, merging *merger) {
	wrote := false
	for r, more := b.State.Ready(writes); more; r, more = b.State.Ready(writes) {
		rp.loop.Step()
		if len(r.Found) > 0 {
			rp.confirmFound(b, r.Found)
		}
		if len(r.Lookup) > 0 {
			rp.confirm(b, r.Lookup)
		}
		if len(r.LastLookup) > 0 {
			now := rp.clock.now()
			for i, found := range rp.lookUpAll(b, r.LastLookup) {
				b.State.Conns.LastLookups.LookedUp(r.LastLookup[i], found, now)
			}
		}
		rp.disk.save(b, r.Save)
		b.writing = b.writing || len(r.Write) > 0
		for _, f := range rp.on.Saved {
			f(&b.Map, r)
		}
		if len(r.Spread) > 0 {
			rp.cluster.Spread(b.Name, r.Spread, r.From)
		}
		for _, f := range b.Hooks.Won {
			for _, slot := range r.Unrecorded {
				f(&b.Map, slot, feature.Origin{})
			}
		}
		if len(r.Write) > 0 {
			rp.apply(b, r, merging)
			wrote = true
		}
		for _, f := range rp.on.Executed {
			f(&b.Map, r)
		}
	}
	b.writing = b.Kernel != nil && b.State.Queued() > 0
	if wrote { // Without this note, the next run would mistake a write that a program has undone for one that was never made.
		rp.disk.endApply()
	}
}

// carryOutCounts saves and sends the changes of a map's counts.
func (rp *replicator) carryOutCounts(c *counts) {
	changes := c.sums.TakeChanges()
	if len(changes.Save) == 0 {
		return
	}
	rp.loop.Step()
	rp.disk.save(c, changes.Save)
	if len(changes.Spread) > 0 {
		rp.cluster.Spread(c.name(), changes.Spread, changes.From)
	}
}

// apply writes r.Write to the kernel map. merging may be nil, as in carryOutMap.
func (rp *replicator) apply(b *binding, r reconcile.Ready, merging *merger) {
	start := rp.clock.now()
	for _, f := range rp.on.Writing {
		f(&b.Map, r)
	}
	if ops := r.Write; merging.overlaps() {
		merging.mergeDuring(b, func() { b.Kernel.Apply(ops) })
	} else {
		b.Kernel.Apply(ops)
	}
	end := rp.clock.now()
	b.State.Written(start, end, rp.clock.wall(end))
}

// takeBatches passes batches of captured changes to the maps, and then saves, sends and applies the
// results. Afterwards it releases the batches. writes limits how many writes go to the kernel at a
// time, as in carryOut.
func (rp *replicator) takeBatches(writes int, batches ...mapwatch.Batch) {
	if len(batches) == 0 {
		return
	}
	rp.scope.widen()
	rp.clock.read()
	if !rp.slowHost { // If reading the host's clocks may be slow, they are checked only once a second, in housekeep.
		rp.drift.followClocks()
	}
	now := rp.clock.now()
	first := int64(0)
	for i := range batches {
		batch := &batches[i]
		rp.capture.translateBatch(batch)
		if first == 0 && len(batch.Changes) > 0 {
			first = batch.Changes[0].Captured
		}
		rp.capture.record(batch, first, now)
	}
	rp.settle(rp.capture.Watermark(), now)
	rp.carryOut(writes)
	for i := range batches {
		batches[i].Release()
	}
}

// settle resolves the keys whose order of writes was unknown, now that the maps have every change
// from before the boot time upto.
func (rp *replicator) settle(upto, now int64) {
	for _, b := range rp.scope.visited() {
		b.State.Settle(upto, now, rp.clock.wall)
	}
}

// retryRefused tries some refused writes again, even if the kernel map seems to be full.
func retryRefused(_ context.Context, b *feature.Map, now int64) {
	if b.Kernel != nil {
		b.State.Retry(retryLeast, now)
	}
}

// lookUpDue is lookUpIn for the busy maps.
func (rp *replicator) lookUpDue() {
	for _, b := range rp.busy {
		rp.scope.confine(&b.Map)
	}
	rp.lookUpIn()
}

// lookUpIn confines the iteration to the given maps, and reads from the kernel the unsettled keys in
// its scope that are due: keys whose order of writes is unknown. It then requests a batch of records
// that covers the time of these reads. When that batch arrives, takeBatches settles the keys.
func (rp *replicator) lookUpIn(maps ...*feature.Map) {
	rp.scope.confine(maps...)
	for _, b := range rp.scope.visited() {
		if b.Kernel == nil {
			continue
		}
		b.State.Conns.LastLookups.Admit(feature.LookupLimit)
		due := b.State.DueLookups(feature.LookupLimit, rp.clock.now())
		all := rp.lookUpAll(b, due)
		// The clock is read once, after all lookups. With an earlier time, a key could be settled
		// before its records have arrived.
		suspectsDelete := b.State.LookedUp(due, all, rp.clock.now())
		// A map that has evicted a key is still full after the lookup that has missed the key.
		if suspectsDelete && b.Kernel.MayEvict() {
			b.State.Capacity.MayHaveEvicted()
		}
	}
	rp.capture.Barrier()
	if rp.capture.silent() {
		rp.clock.read()
		now := rp.clock.now()
		rp.settle(now, now)
	}
}

// confirm looks up the keys of the entries in the given slots, in batches where the map allows
// that, and passes the results to the map.
func (rp *replicator) confirm(b *binding, slots []crdt.Slot) {
	now := rp.clock.now() // Read the clock once: a system call for each key would take a fifth of the time.
	var memory strings.Builder
	keys := make([]string, len(slots))
	for i, slot := range slots {
		e, _ := b.State.Store.At(slot)
		if i == 0 {
			memory.Grow(len(slots) * len(e.Key))
		}
		memory.Write(e.Key)
		keys[i] = memory.String()[memory.Len()-len(e.Key):]
	}
	for i, found := range hostmap.ContentsOf(b.Kernel, keys) {
		if len(found) != 1 || !b.State.Precedes(slots[i], found[0]) {
			e, _ := b.State.Store.At(slots[i])
			found, _ = rp.lookUp(b, e.Key, found...)
		}
		if found != nil {
			b.State.Confirm(slots[i], found, now)
		}
	}
}

// confirmFound looks up the keys at which a reader has just found a difference, and passes the
// results to the map.
func (rp *replicator) confirmFound(b *binding, keys []string) {
	all := hostmap.ContentsOf(b.Kernel, keys)
	for i, key := range keys {
		if all[i] == nil {
			all[i], _ = b.Kernel.Contents([]byte(key)) // An unreadable key becomes unsettled, and lookUp then reports the error.
		}
	}
	rp.clock.read()
	b.State.ConfirmFound(all, rp.clock.now(), rp.clock.wall)
}

// lookUpAll is lookUp for many unsettled keys, in batches where the map allows that. The result for
// an unreadable key is nil.
func (rp *replicator) lookUpAll(b *binding, keys []string) [][]engine.Content {
	for _, f := range rp.on.LookingUp {
		f(&b.Map, keys)
	}
	var scratch []byte
	all := hostmap.ContentsOf(b.Kernel, keys)
	for i, key := range keys {
		scratch = append(scratch[:0], key...)
		if len(all[i]) != 1 || !b.State.Expects(scratch, all[i][0]) {
			all[i], _ = rp.lookUp(b, []byte(key), all[i]...)
		}
	}
	return all
}

// lookUp reads a key until two reads in a row are equal, because a read that races with a write can
// return wrong bytes (see mapwatch.Map.Lookup). last is an optional read that the caller has just
// made, and counts as the first. Without last, one read suffices if it returns what the kernel map
// is expected to hold. If the CPUs of a per-CPU map have different values, lookUp returns the value
// of each. It returns false after four reads without a match, or if the kernel returns an error.
func (rp *replicator) lookUp(b *binding, key []byte, last ...engine.Content) ([]engine.Content, bool) {
	rp.loop.Step()
	for range 4 {
		found, err := b.Kernel.Contents(key)
		if err != nil {
			b.setGone(err)
			return nil, false
		}
		if slices.EqualFunc(found, last, b.State.Values.Same) {
			return found, true
		}
		firstRead := last == nil
		if firstRead && len(found) == 1 && b.State.Expects(key, found[0]) {
			return found, true
		}
		last = found
	}
	return nil, false
}

// housekeep does each second what no event asks for: retries, clocks, tombstones, new
// kernel maps, logs and the state directory.
func (rp *replicator) housekeep(ctx context.Context) {
	rp.clock.read()
	rp.drift.followClocks()
	rp.clock.compare(rp.cluster, rp.log)
	now := rp.clock.now()
	rp.drift.writeMoved(now)
	rp.capture.advance(engine.IdleWatermark, rp.on.WantsBarrier) // The watermark of an idle host must advance, too.
	rp.progress.update()
	for _, f := range rp.on.Tick {
		f(now)
	}
	rp.drift.followNames()
	rp.pinChecks.run(rp.clock.now, func() { rp.binder.bindDue(ctx) })
	for l := range rp.maps.ledgers() {
		l.replication().futures.Forget(now-rp.clock.futureWindow(), rp.clock.wall(now)+int64(rp.clock.maxSkew))
	}
	for _, b := range rp.maps.all {
		for _, f := range rp.on.Maintain {
			f(ctx, &b.Map, now)
		}
		retention := max(2*b.ScansEvery(), minRetention)
		if b.State.IsPlain() && !b.scan.Scanning() {
			retention = plainRetention
		}
		if now-b.forgotAt > int64(retention)/4 {
			b.forgotAt = now
			b.State.Forget(now-int64(retention), now)
		}
		if b.Stage != feature.Leaving && !isHold(b.gone) { // drop and noteHold have logged why.
			b.logProblem(rp.log, rp.health.problem(b))
			b.logMissingRow(rp.log, now)
		}
		if filled, _ := rp.cluster.Filled(b.Name); filled && b.Stage == feature.Live {
			b.State.Lags.Begin(rp.clock.wall(now))
		}
		rp.cluster.SetRoom(b.Name, rp.binder.measure(b))
		rp.cluster.SetMissing(b.Name, rp.health.missing(b)) // the cluster may not have known the map before
	}
	rp.binder.reportLacking()
	rp.disk.maintain(ctx)
	rp.dumper.maintain(ctx)
}
