package node

import (
	"log/slog"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// hostDrift rewrites elements whose host-specific fields have become wrong. That happens when this
// host's interfaces or the rows of a lookup table are renumbered, or when its wall clock moves
// against its boot clock. Only the event loop uses it.
type hostDrift struct {
	self     string
	log      *slog.Logger
	board    *finding.Board
	clock    *clocks
	maps     *table
	view     *host.View
	disk     metaWriter
	loop     *loop.Loop
	carryOut func(writes int) // replicator.carryOut

	// missedAt is the boot time until which this host may have missed remote changes, as during a
	// pause. See writeMoved.
	missedAt int64
}

// begin makes the first correction of clocks and numbers. Call it after the first scan of the maps
// that existed at the start.
func (hd *hostDrift) begin() {
	hd.missedAt = hd.clock.now()
	hd.disk.writeMeta() // the saved entries belong to these kernel maps now
	hd.followClocks()
	hd.followNames()
}

// followNames rereads this host's interfaces and the lookup tables that fields refer to. It
// rewrites the elements that hold an interface index or a row number that has changed.
func (hd *hostDrift) followNames() {
	began := hd.clock.wall(hd.clock.now())
	named := make(map[*binding]*schema.Host)
	interfaces := false
	importing := false
	for b := range hd.maps.withKernel() {
		if t := b.Translation(); t.HasNames() && b.Stage != feature.Leaving {
			named[b] = t.Host()
			interfaces = interfaces || t.HasInterfaces()
			importing = importing || b.Stage != feature.Live
		}
	}
	if interfaces {
		hd.view.ReadInterfaces()
	}
	// Renumbering waits during the first scan of a kernel map, which must read the elements by the
	// earlier numbering.
	renamed := interfaces && !importing && hd.view.TakeMoved()
	save := false
	checkable := !importing && len(named) > 0
	confirmed := checkable && !(interfaces && hd.view.Moved())
	for _, b := range hd.maps.all {
		if renamed && b.Kernel == nil && strings.Contains(b.fields, string(schema.Interface)) {
			b.was.Boot = "" // The elements of a closed map keep their old indexes.
		}
		if named[b] == nil {
			continue
		}
		tables := b.Translation().ReadTables()
		confirmed = confirmed && b.Translation().TableError() == nil
		moved := false
		if !importing {
			moved = tables.Moved || (renamed && b.Translation().HasInterfaces())
		}
		if moved {
			b.scan.EndScans()
			b.moving = true
			hd.disk.writeMeta()
			if err := hostmap.Move(b.Kernel, named[b], b.State, hd.maps.namesAt, hd.loop.Step); err != nil {
				f := status.Finding{Code: status.CodeRenumberingFailed, Map: b.Name, Evidence: "map " + b.Name + ": elements may have numbers that mean something else now",
					Remedy: "check the interface indexes and table numbers in the map; the agent's log says why it could not rewrite them"}
				hd.board.Report(f, "error", err)
			}
		}
		if moved || tables.Rows {
			b.scan.Lost = b.scan.Lost || moved || tables.Unknown
			save = true
			b.State.Retry(b.State.Backlog.Refused()+b.State.Backlog.Excused(), hd.clock.now())
		}
	}
	if confirmed {
		hd.maps.namesAt = began
	}
	if save {
		// Finish the writes before the new numbering is saved, because the next run reads the
		// elements by the saved one.
		hd.carryOut(applyLimit)
		for b := range named {
			b.moving = false
		}
		hd.disk.writeMeta()
	}
}

// followClocks corrects the time fields if this host's wall clock has moved against its boot clock, as
// after a clock step (see reconcile.Map.ClocksMoved). Call it before captured records are translated.
func (hd *hostDrift) followClocks() {
	if !hd.maps.imported { // the first scan reads the kernel maps as the last run did
		return
	}
	was := hd.view.FollowClocks()
	if was == nil {
		return
	}
	host := hd.view.Host()
	now := hd.clock.now()
	by := time.Duration(host.Booted - was.Booted)
	if by > 0 {
		hd.missedAt = now
	}
	// Save the new clock offset before the corrected entries. After a kill in between, the next run
	// treats the uncorrected rest as changes by programs. In the other order, it would correct some
	// entries twice.
	hd.disk.writeMeta()
	var names []string
	for _, b := range hd.maps.all {
		t := b.Translation()
		if !t.HasTimes() {
			continue
		}
		names = append(names, b.Name)
		b.scan.EndScans() // Running scans have read the times by the old clocks.
		b.State.ClocksMoved(func(dst, value []byte) []byte { return t.Schema().Value.Reread(dst, value, was, host) }, now)
	}
	if len(names) > 0 {
		hd.log.Warn("the wall clock of this host has moved against its monotonic clock, because the host was suspended or paused, or the clock was set: times in maps are corrected",
			"by", by.Round(time.Millisecond), "maps", strings.Join(names, " "))
	}
}

// writeMoved rewrites the remote elements whose times are wrong since the clocks moved.
func (hd *hostDrift) writeMoved(now int64) {
	if len(hd.view.Earlier()) == 0 || !hd.maps.imported {
		return
	}
	left := false
	for _, b := range hd.maps.all {
		if !b.Translation().HasTimes() {
			continue
		}
		importing := b.Stage == feature.Bound || b.Stage == feature.Importing
		if importing || !hd.caughtUp(b, now) {
			left = true
		} else if b.Stage == feature.Live {
			scheduled := b.State.WriteMoved(fillStep, now)
			left = left || scheduled > 0
		}
	}
	if !left {
		hd.view.ForgetEarlier()
	}
}

// caughtUp reports whether the store has what other members wrote before missedAt. A dead member
// never confirms that, so the wait also ends when anti-entropy should have reached every member.
func (hd *hostDrift) caughtUp(b *binding, now int64) bool {
	return b.State.Store.Progress().Complete(hd.self) >= hd.clock.wall(hd.missedAt) || now-hd.missedAt >= hd.clock.futureWindow()
}
