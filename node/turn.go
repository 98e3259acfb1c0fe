package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// own is the owner goroutine. It waits for events, and makes a turn for each.
func (n *owner) own(ctx context.Context) {
	housekeeping := time.NewTimer(n.cluster.UntilBeat(tick))
	defer housekeeping.Stop()
	scanTick := max(min(tick, cmp.Or(n.config.ScanInterval, scanOnlyInterval)), minScanTick)
	scanning := time.NewTimer(n.cluster.UntilBeat(scanTick))
	defer scanning.Stop()
	n.settling = time.NewTicker(settleTick)
	defer n.settling.Stop()
	n.settling.Stop()
	n.readClocks()
	n.writeMeta() // saved entries cannot be read without it
	n.reportLacking()
	for _, b := range n.maps {
		n.cluster.SetRoom(b.Name, b.room())
	}
	n.loop.Run(func() (event func()) {
		select {
		case <-ctx.Done():
		case batch, ok := <-n.batches:
			event = func() { n.takeBatches(applyLimit, n.queued(batch)...) }
			if !ok { // the Node stops, or opens another Watch
				event = func() { n.batches = nil }
			}
		case event = <-n.loop.Calls():
		case <-housekeeping.C:
			housekeeping.Reset(n.cluster.UntilBeat(tick))
			event = func() { n.housekeep(ctx) }
		case <-scanning.C:
			scanning.Reset(n.cluster.UntilBeat(scanTick))
			event = func() { n.scanDue(ctx) }
		case <-n.settling.C:
			event = n.lookUpDue
		}
		return event
	}, n.finishIteration)
}

// finishIteration carries out what the maps ask for after an event.
func (n *owner) finishIteration() {
	n.retry()
	for _, b := range n.maps {
		for _, f := range n.on.handled {
			f(b)
		}
	}
	n.carryOut(applyLimit)
	n.reportMissing()
	if due := slices.ContainsFunc(n.maps, (*binding).needsTurn); due != n.settlingOn {
		if n.settlingOn = due; due {
			n.settling.Reset(settleTick)
		} else {
			n.settling.Stop()
		}
	}
}

// carryOut does what the maps ask for, whatever the event was, in this order: entries go to
// disk, then to the other members, then to the kernel, then to followers. See
// reconcile.Ready. It hands at most so many writes at a time to the kernel; for 0, none.
func (n *owner) carryOut(writes int) {
	for _, b := range n.maps {
		n.carryOutMap(b, writes)
		for _, f := range n.on.flushed {
			f(b)
		}
	}
	for _, f := range n.on.finished {
		if f() {
			n.carryOut(writes)
		}
	}
}

// carryOutMap is carryOut for one map.
func (n *owner) carryOutMap(b *binding, writes int) {
	wrote := false
	for r, more := b.Ready(writes); more; r, more = b.Ready(writes) {
		n.loop.Step()
		if len(r.Lookup) > 0 {
			now := n.kernel.Now() // once: a system call for each key would take a fifth of the time
			for _, slot := range r.Lookup {
				e, _ := b.Store.At(slot)
				if found, ok := n.lookUp(b, e.Key); ok && len(found) == 1 {
					b.Confirm(slot, found[0], now)
				}
			}
		}
		n.disk.save(b, r.Save, n.allLive())
		for _, f := range n.on.saved {
			f(b, r)
		}
		if len(r.Spread) > 0 {
			n.cluster.Spread(b.Name, r.Spread, r.From)
		}
		for _, f := range b.on.won {
			for _, slot := range r.Unrecorded {
				f(b, slot, origin{})
			}
		}
		if len(r.Write) > 0 {
			n.apply(b, r)
			wrote = true
		}
		for _, f := range n.on.executed {
			f(b, r)
		}
	}
	if wrote { // until the disk says so, the next run takes a program's undoing of a write for a write that was not made
		n.disk.endApply(n.allLive())
	}
}

// apply writes r.Write to the kernel map.
func (n *owner) apply(b *binding, r reconcile.Ready) {
	start := n.kernel.Now()
	for _, f := range n.on.writing {
		f(b, r)
	}
	b.kernel.Apply(r.Write)
	end := n.kernel.Now()
	b.Written(start, end, n.wall(end))
}

// needsTurn reports whether a map has keys to look up, or entries to write again.
func (b *binding) needsTurn() bool {
	return b.kernel != nil && (b.Unsettled.Len() > 0 || b.Backlog.Retrying())
}

// unsettled reports whether any of some maps has unsettled keys.
func (n *inventory) unsettled(some func(*binding) bool) bool {
	for _, b := range n.maps {
		if b.kernel != nil && b.Unsettled.Len() > 0 && some(b) {
			return true
		}
	}
	return false
}

// queued appends the batches that wait for the owner, until all have about recordLimit changes. Only the owner
// goroutine may call it: during a turn of another one, own can hold an earlier batch.
func (n *owner) queued(batches ...mapwatch.Batch) []mapwatch.Batch {
	changes := 0
	for _, batch := range batches {
		changes += len(batch.Changes)
	}
	for left := len(n.batches); left > 0 && changes < recordLimit; left-- {
		batch := <-n.batches
		batches, changes = append(batches, batch), changes+len(batch.Changes)
	}
	return batches
}

// takeBatches passes batches of records to the maps, carries out what they ask for, see
// carryOut, and releases the batches.
func (n *owner) takeBatches(writes int, batches ...mapwatch.Batch) {
	if len(batches) == 0 {
		return
	}
	n.readClocks()
	if n.config.Host == nil { // else that may take long, and once a second will do
		n.followClocks()
	}
	now, first := n.kernel.Now(), int64(0)
	for i := range batches {
		batch := &batches[i]
		n.translateBatch(batch)
		if first == 0 && len(batch.Changes) > 0 {
			first = batch.Changes[0].Captured
		}
		n.record(batch, first, now)
	}
	n.settle(n.upto, now)
	n.carryOut(writes)
	for i := range batches {
		batches[i].Release()
	}
}

// record passes one batch to the maps. first is when the first change of this turn was made (boot).
func (n *owner) record(batch *mapwatch.Batch, first, now int64) {
	for i := range batch.Changes {
		c := &batch.Changes[i]
		b := n.watched[c.Map]
		if n.upto < b.validFrom {
			continue // the record may be of the kernel map that was replaced
		}
		if i%reconcile.PrefetchKeys == 0 { // with several maps, this helps the one that changes most
			b.Prefetch(len(batch.Changes)-i, func(j int) []byte { return batch.Changes[i+j].Key })
		}
		if c.Kind == mapwatch.Deleted {
			for _, f := range b.on.deleting {
				f(b, c.Key, first, now)
			}
		}
		if slot, won := b.Record(*c, n.wall(c.Captured), now); won {
			for _, f := range b.on.won {
				f(b, slot, captured(c))
			}
		}
	}
	n.upto = max(n.upto, batch.Upto)
	for _, i := range batch.Rescan {
		n.watched[i].lost = true
	}
	for _, i := range batch.Drained {
		n.watched[i].drained = true
		n.watched[i].Unsettled.Drained(now)
	}
}

// settle lets the maps settle keys: they have every change from before upto (boot).
func (n *owner) settle(upto, now int64) {
	for _, b := range n.maps {
		b.Settle(upto, now, n.wall)
	}
}

// retry lets the maps try again what their kernel maps refused, as far as these have room now.
func (n *owner) retry() {
	for b := range n.withKernel() {
		if b.Backlog.Retrying() {
			b.Backlog.Retry(0, n.kernel.Now())
		}
	}
}

// retryRefused tries some refused writes again, even if the kernel map seems to be full.
func retryRefused(_ context.Context, b *binding, now int64) {
	if b.kernel != nil {
		b.Backlog.Retry(retryLeast, now)
	}
}

// lookUpDue reads the unsettled keys that are due. Then it asks for a batch that covers
// this moment; takeBatches settles the keys with it.
func (n *owner) lookUpDue() {
	for b := range n.withKernel() {
		now := n.kernel.Now()
		due := b.Unsettled.DueLookups(lookupLimit, now)
		for _, f := range n.on.lookingUp {
			f(b, due)
		}
		for _, key := range due {
			at := n.kernel.Now()
			if found, ok := n.lookUp(b, []byte(key)); ok {
				b.Unsettled.LookedUp(key, found[0], at, found[1:]...)
			} else {
				b.Unsettled.Unreadable(key, at)
			}
		}
	}
	n.barrier()
	if n.watch == nil || n.batches == nil && n.config.CapturePins == "" { // no record will come
		n.readClocks()
		now := n.kernel.Now()
		n.settle(now, now)
	}
}

// lookUp reads a key until two reads in a row are equal, see the hazard of
// mapwatch.Map.Lookup. What the kernel map is known to have held counts as the one before the
// first. It returns false if none of four are, or if the kernel returns an error. If the CPUs of
// a per-CPU map have different values, it returns that of each.
func (n *observer) lookUp(b *binding, key []byte) ([]reconcile.Content, bool) {
	n.loop.Step()
	var last []reconcile.Content
	for range 4 {
		found, err := b.kernel.contents(key)
		if err != nil {
			b.setGone(err)
			return nil, false
		}
		if slices.EqualFunc(found, last, b.Values.Same) || last == nil && len(found) == 1 && b.Expects(key, found[0]) {
			return found, true
		}
		last = found
	}
	return nil, false
}

// housekeep does each second what no event asks for: retries, clocks, tombstones, new
// kernel maps, logs and the state directory.
func (n *owner) housekeep(ctx context.Context) {
	n.readClocks()
	n.followClocks()
	n.compareClocks()
	now := n.kernel.Now()
	n.writeMoved(now)
	n.updateProgress()
	for _, f := range n.on.tick {
		f(now)
	}
	n.fillMoved(ctx)
	n.bindDue(ctx)
	for _, b := range n.maps {
		for _, f := range n.on.maintain {
			f(ctx, b, now)
		}
		retention := max(2*b.scansEvery(), minRetention)
		if now-b.forgotAt > int64(retention)/4 {
			b.forgotAt = now
			b.Forget(now-int64(retention), now)
		}
		b.futures.Forget(now-n.futureWindow(), n.wall(now)+int64(n.config.MaxClockSkew))
		if b.stage != leaving { // drop has logged why
			b.logProblem(n.log, n.problem(b))
		}
		if filled, _ := n.cluster.Filled(b.Name); filled && b.stage == live {
			b.Lags.Begin(n.wall(now))
		}
		if b.counts != nil {
			b.counts.store.futures.Forget(now-n.futureWindow(), n.wall(now)+int64(n.config.MaxClockSkew))
		}
		n.cluster.SetRoom(b.Name, b.room())
		n.cluster.SetMissing(b.Name, n.missing(b)) // the cluster may not have known the map before
	}
	n.reportLacking()
	n.reportLoss()
	n.maintainState(ctx)
}

// reportLoss logs once, after the first full exchange, what a start without saved versions lost.
func (n *owner) reportLoss() {
	if n.lossTold || n.config.StateDir != "" || n.config.StateFS != nil {
		return
	}
	lost, names := 0, []string(nil)
	for _, b := range n.maps {
		if filled, _ := n.cluster.Filled(b.Name); !filled {
			return
		}
		if b.Overruled > 0 {
			lost, names = lost+b.Overruled, append(names, b.Name)
		}
	}
	if n.lossTold = len(n.maps) > 0; lost > 0 {
		n.log.Warn("started without --state-dir: what other members had has replaced elements that were in the maps here; give --state-dir DIR, and a restart keeps them",
			"elements", lost, "maps", strings.Join(names, " "))
	}
}

// scanDue starts the scans that are due.
func (n *owner) scanDue(ctx context.Context) {
	now := n.kernel.Now()
	for _, b := range n.maps {
		if b.kernel != nil && (b.requested != nil || b.lost || b.outdated(now)) {
			n.startScan(ctx, b)
		}
		n.startPolling(ctx, b)
	}
}

// logProblem logs when the error of a map's status changes, and when it is gone. Package
// gossip logs why the cluster refuses a map.
func (b *binding) logProblem(log *slog.Logger, problem string) {
	kind := strings.Map(func(r rune) rune { // without digits, so that a new count is no new error
		if '0' <= r && r <= '9' {
			return -1
		}
		return r
	}, problem)
	switch {
	case kind == b.loggedError:
		return
	case kind == "":
		log.Info("map is well again", "map", b.Name)
	default:
		log.Warn("map needs attention", "map", b.Name, "error", problem)
	}
	b.loggedError = kind
}

// setGone notes why the target no longer leads to the kernel map, or that it does (nil). It
// ignores other errors.
func (b *binding) setGone(err error) {
	if err == nil || errors.Is(err, mapwatch.ErrGone) {
		b.gone = err
	}
}

// reportLacking tells the cluster which of the configured maps this host lacks, and how it takes part
// in them.
func (n *inventory) reportLacking() {
	var names []string
	for _, a := range n.absent {
		if !n.patterns.ended[a.Name] {
			names = append(names, a.Name)
		}
	}
	for _, b := range n.maps {
		if _, wanted := n.target(b.Name); wanted && b.gone != nil && !(b.announcement == withdrawn && n.patterns.ended[b.Name]) {
			names = append(names, b.Name)
		}
	}
	n.cluster.SetLacking(names)
	n.cluster.SetParts(n.parts())
}
