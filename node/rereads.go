package node

import (
	"context"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/notice"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

const (
	// youngLimit is how many keys of a map are read in one round. Rounds are at least settleTick apart.
	youngLimit = 512
	// An iteration with bulkKeys new keys is a part of a bulk fill, or of a backlog. These keys are not read again.
	bulkKeys = mergeLimit
)

// rereads is the feature that reads young keys again. A connection tracker inserts an element for the first packet, and notes the
// reply through a pointer, which no hook sees. Until the agent finds that change, another host would drop the connection's data.
type rereads struct {
	loop     *loop.Loop
	view     mapView
	backlog  func() bool // It reports whether records wait for the event loop.
	lookUp   func()      // It looks up the unsettled keys that are due.
	ofMap    map[*binding]*youngKeys
	timer    *time.Timer
	timerDue int64 // The timer fires at this boot time, or is stopped if this is 0.
}

// youngKeys has a schedule for each origin of keys, so that each backs off alone. A host without traffic finds no change in the keys
// that it receives, but must read all keys that its program inserts after a failover.
type youngKeys [reconcile.Births]notice.Rereads

func (f *rereads) subscribe(on *hooks) {
	reset := func(b *binding) { delete(f.ofMap, b) }
	on.rebound.add(reset)
	on.removed.add(reset)
	on.executed.add(f.add)
}

// add schedules the young keys of an iteration.
func (f *rereads) add(b *binding, r reconcile.Ready) {
	if len(r.Young) == 0 || len(r.Young) >= bulkKeys || b.stage != live {
		return
	}
	young := f.ofMap[b]
	if young == nil {
		young = new(youngKeys)
		f.ofMap[b] = young
	}
	now := f.view.now()
	old := f.view.wall(now) - int64(notice.Youth+DefaultMaxClockSkew)
	for _, k := range r.Young {
		if k.Birth != reconcile.Received || b.state.Store.VersionAt(k.Slot).Time.Wall > old {
			young[k.Birth].Add(k.Slot, now)
		}
	}
	f.schedule(young, now)
}

// schedule makes the timer fire no later than the next due read of one map's young keys.
func (f *rereads) schedule(young *youngKeys, now int64) {
	due := int64(math.MaxInt64)
	for i := range young {
		due = min(due, max(young[i].Next(), now+int64(settleTick)))
	}
	if due == math.MaxInt64 || f.timerDue != 0 && f.timerDue <= due {
		return
	}
	if f.timerDue = due; f.timer != nil {
		f.timer.Reset(time.Duration(due - now))
		return
	}
	f.timer = time.AfterFunc(time.Duration(due-now), func() { _ = f.loop.CallSoon(context.Background(), func() {}, f.round) })
}

// round reads the keys that are due. Replication comes first: while records or lookups wait, the keys wait, too.
func (f *rereads) round() {
	f.timerDue = 0
	changed, now := false, f.view.now()
	for _, b := range f.view.maps() {
		young := f.ofMap[b]
		if young == nil || b.stage != live || b.capture.replaced {
			continue
		}
		left := youngLimit
		if f.backlog() || b.state.Unsettled.Len() >= lookupLimit && b.state.Unsettled.Behind(now) > 0 {
			left = 0
		}
		for i := range young {
			if due := young[i].Due(left, now); len(due) > 0 {
				left -= len(due)
				changed = reread(b, &young[i], due, now) || changed
			}
		}
		f.schedule(young, now)
	}
	if changed {
		f.lookUp()
	}
}

// reread reads some keys of a schedule, and reports whether any has changed. Only plain hash maps are read in batches: a
// lookup by a BPF program would mark the element of an LRU map as used.
func reread(b *binding, schedule *notice.Rereads, due []notice.Key, now int64) (some bool) {
	keys, living := make([]string, 0, len(due)), due[:0]
	for _, k := range due {
		if key := b.state.Young.Key(k.Slot); key != nil {
			keys, living = append(keys, string(key)), append(living, k)
		}
	}
	for i, found := range hostmap.ContentsOf(b.kernel, keys) {
		if found == nil {
			found, _ = b.kernel.Contents([]byte(keys[i])) // The next scan reports an unreadable map.
		}
		changed := b.state.Young.Reread(living[i].Slot, found, now)
		b.delays.hooked.Observe(schedule.Read(living[i], changed, now), now)
		some = some || changed
	}
	return some
}
