package detect

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/sched/alarm"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	// rereadLimit is how many keys of a map are read in one round. Rounds are at least
	// feature.SettleTick apart.
	rereadLimit = 512
	// If one iteration of the event loop brings bulkKeys new keys or more, the map is being filled
	// in bulk or the agent is catching up. Such keys are not read again.
	bulkKeys = feature.MergeLimit
)

// rereads is the feature that reads recently inserted keys again. A connection tracker inserts an
// element for the first packet, and notes the reply through a pointer, which no hook sees. Until
// the agent finds that change, another host would drop the connection's data.
type rereads struct {
	host     feature.Host
	sc       *Scanner
	ofMap    map[*feature.Map]*recentKeys
	timer    alarm.Alarm
	timerDue int64 // The timer fires at this boot time, or is stopped if this is 0.
	// The quick scans of this many maps come so often that they run the rounds. The reads then need
	// no wake-up of their own, and their changes share a packet with the new keys.
	carriers int
}

// recentKeys has one schedule for each origin of a key: inserted here, received from another
// member, or rewritten. Each schedule decides by itself whether its reads are useless. For example,
// a standby finds no change in the keys that it receives, but must still read all keys that its own
// program inserts after a failover.
type recentKeys [reconcile.Origins]rereadSchedule

func (f *rereads) Subscribe(on *feature.Hooks) {
	reset := func(m *feature.Map) { delete(f.ofMap, m) }
	on.Begun.Add(reset)
	on.Removed.Add(reset)
	on.Executed.Add(f.add)
}

// add schedules the rereads of the keys that an iteration of the event loop has found inserted or
// rewritten.
func (f *rereads) add(m *feature.Map, r reconcile.Ready) {
	if len(r.Recent) == 0 || len(r.Recent) >= bulkKeys || m.Stage != feature.Live {
		return
	}
	recent := f.ofMap[m]
	if recent == nil {
		recent = new(recentKeys)
		f.ofMap[m] = recent
		if isList(m) {
			for i := range recent {
				recent[i].BackOff()
			}
		}
	}
	now := f.host.Now()
	old := f.host.Wall(now) - int64(lastReadAge+f.sc.MaxClockSkew)
	for _, k := range r.Recent {
		if k.Origin != reconcile.Received || m.State.Store.VersionAt(k.Slot).Time.Wall > old {
			recent[k.Origin].Add(k.Slot, now)
		}
	}
	if f.carriers == 0 {
		f.schedule(recent, now)
	}
}

// schedule makes the timer fire no later than the next due read of one map's recent keys.
func (f *rereads) schedule(recent *recentKeys, now int64) {
	due := int64(math.MaxInt64)
	for i := range recent {
		due = min(due, max(recent[i].Next(), now+int64(feature.SettleTick)))
	}
	firesInTime := f.timerDue != 0 && f.timerDue <= due
	if due == math.MaxInt64 || firesInTime {
		return
	}
	f.timerDue = due
	if f.timer == nil {
		f.timer = f.sc.goWithAlarm(func(timer alarm.Alarm) {
			for timer.Wait() {
				_ = f.host.Loop.CallSoon(context.Background(), func() {}, f.round)
			}
		})
	}
	f.timer.Set(time.Duration(due - now))
}

// addCarriers changes the number of carriers by n, which may be negative.
func (f *rereads) addCarriers(n int) {
	f.carriers += n
	for _, m := range f.sc.maps {
		if recent := f.ofMap[m.Map]; recent != nil && f.carriers == 0 {
			f.schedule(recent, f.host.Now())
		}
	}
}

// round reads the keys that are due. Replication comes first: the reads are put off while records
// of the kernel hooks wait, or the map is behind with the lookups of unsettled keys.
func (f *rereads) round() {
	f.timerDue = 0
	var changed []*feature.Map
	now := f.host.Now()
	for _, m := range f.sc.maps {
		recent := f.ofMap[m.Map]
		if recent == nil || m.Stage != feature.Live || m.Replaced {
			continue
		}
		left := rereadLimit
		found := false
		lookupsAreBehind := m.State.Unsettled.Len() >= feature.LookupLimit && m.State.Unsettled.Behind(now) > 0
		if f.sc.Capture.Backlog() || lookupsAreBehind {
			left = 0
		}
		for i := range recent {
			if due := recent[i].Due(left, now); len(due) > 0 {
				left -= len(due)
				found = reread(m, &recent[i], due, now) || found
			}
		}
		if found {
			changed = append(changed, m.Map)
		}
		if f.carriers == 0 || left == 0 { // What is overdue does not wait for a quick scan.
			f.schedule(recent, now)
		}
	}
	f.host.Confine(changed...)
	if slices.ContainsFunc(changed, func(m *feature.Map) bool { return m.State.Unsettled.Len() > 0 }) {
		f.sc.LookUp(changed...)
	}
}

// reread looks the due keys up in the kernel map, and reports whether any has changed. Only a plain
// hash map can be read in batches, by a BPF program. In an LRU map, that program's lookups would
// mark the elements as used.
func reread(m *Map, schedule *rereadSchedule, due []recentKey, now int64) (some bool) {
	keys := make([]string, 0, len(due))
	living := due[:0]
	for _, k := range due {
		if key := m.State.RecentKey(k.Slot); key != nil {
			keys = append(keys, string(key))
			living = append(living, k)
		}
	}
	for i, found := range hostmap.ContentsOf(m.Kernel, keys) {
		if found == nil {
			found, _ = m.Kernel.Contents([]byte(keys[i])) // The next scan reports an unreadable map.
		}
		changed := m.State.Reread(living[i].Slot, found, now)
		m.delays.hooked.Observe(schedule.Read(living[i], changed, now), now)
		some = some || changed
	}
	return some
}
