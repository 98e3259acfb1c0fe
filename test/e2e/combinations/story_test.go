//go:build e2e

package combinations

import (
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/test/hosts"
)

const (
	lifetime = 32 * time.Second // the value of expire
	// replacedAfter is how long an entry has been idle when its map is replaced. An agent that counts
	// the lifetime anew is late by this much.
	replacedAfter = 18 * time.Second
)

// As times, these numbers are seconds after the epoch. Neighbours select different names.
const (
	earlier, early, recent = 10, 20, 30
	present                = 100 // the start of the story
	future                 = 5000
)

// writes is the first chapter, in which hosts a and b run.
func (r *run) writes() {
	firstOfA, lastOfA, lastOfB := place{a, false}, place{a, true}, place{b, true}
	r.takeOver(a)
	if r.option.expires() {
		r.expiry()
		return
	}
	r.insert(lastOfA, early)
	r.packet(lastOfA, early+1, "the first packet")
	r.takeOver(b)

	r.setState(lastOfB)
	r.packet(lastOfB, recent+2, "a packet on another host")
	r.setState(lastOfB)
	r.setState(firstOfA)
	if r.kind.Since != "" && !r.option.isOneWay() {
		r.shareWindow(lastOfA, lastOfB)
	}
	if r.refreshesTime() {
		r.refreshTime(lastOfA, b)
	}
	r.lower(firstOfA)

	if !r.refreshesTime() {
		r.packet(lastOfA, earlier, "an earlier time or another number")
		r.packet(lastOfA, 0, "a zero in the field")
	}
	if r.kind.isShared() && !r.kind.isLocal() && !(r.isArray() && r.hasCounts()) {
		r.writeState(lastOfA, 0)
	}
	r.setState(lastOfA)
	for n := range uint64(2) {
		r.packet(lastOfA, future+10*n, "a time in the future or another number")
	}
	if r.option == only || r.kind.When != nil {
		r.writeState(lastOfA, special)
	}
	r.setState(lastOfA)
}

// refreshesTime reports whether the field is the time of the last packet, which idle-timeout sends
// only now and then.
func (r *run) refreshesTime() bool {
	return r.kind.Kind == schema.Time && (r.option == idleTimeout || r.option == keeps)
}

// now returns the number that means this moment as a time.
func (r *run) now() uint64 { return uint64((hosts.Monotonic() - r.epoch) / time.Second) }

// packet changes only the field and the counter.
func (r *run) packet(p place, n uint64, step string) {
	if r.warnings[hiddenIdleness] {
		return
	}
	r.use(p, n)
	if r.refreshesTime() { // A new state takes the time along.
		r.setState(p)
	}
	r.settle(step)
}

// refreshTime sends packets until their time has reached another host.
func (r *run) refreshTime(p place, other int) {
	before := r.wantField(other, 0)
	r.await("packets that change only the time", func() error {
		r.use(p, 0)
		values, err := r.read(other)
		if err == nil && (values[0] == nil || r.field.load(values[0]) <= before.high) {
			err = fmt.Errorf("host %s has no later time", r.hosts[other].Name)
		}
		return err
	})
	r.setState(p)
}

// takeOver makes a host active.
func (r *run) takeOver(h int) {
	if r.option != takeover {
		return
	}
	if r.without == "" {
		_, err := r.hosts[h].Try("takeover", r.name)
		r.must(err)
	}
	if r.standby[h] {
		r.standby[h] = false
		r.receive(h)
	}
	r.settle("a takeover")
}

// lower lowers the counter.
func (r *run) lower(p place) {
	counter, _ := r.counter()
	switch {
	case !r.hasCounts(), r.kind.Since != "":
		return
	case r.kind.text == "count":
		r.add(p, ^uint64(0))
	case r.percpu != "":
		r.storeAll(p.host, counter, 0)
	default:
		r.store(p, counter, 0)
	}
	if r.kind.text != "count" && !r.isLRU() { // In an LRU map, a lower number is no reset.
		r.sum = 0
	}
	r.settle("a lower count")
}

// shareWindow counts on two hosts until each has more than its own packets. Only counts that
// provably fall into a window are shared, so no single packet has to be.
func (r *run) shareWindow(places ...place) {
	total := func(p place) uint64 {
		values, err := r.read(p.host)
		r.must(err)
		return r.total(values)
	}
	own := [hostCount]uint64{a: total(places[0]), b: total(places[1])}
	r.await("traffic in one window", func() (err error) {
		for _, p := range places {
			r.add(p, 1)
			own[p.host]++
			if total(p) <= own[p.host] {
				err = fmt.Errorf("host %s counts only its own packets", r.hosts[p.host].Name)
			}
		}
		return err
	})
	r.setState(places[0])
}

// whileDown is the chapter in which the agent of host a is stopped.
func (r *run) whileDown() {
	// Without a time field, a count makes host b the owner, whose version then wins over host a's write.
	countMoves := r.option == idleTimeout && r.kind.isLocal()
	if r.hasCounts() && !r.option.isOneWay() && !countMoves { // A copied counter would lose one of two additions.
		r.add(place{b, true}, 9)
	}
	p := place{a, true}
	if !r.warnings[hiddenIdleness] {
		r.use(p, future+20)
	}
	r.states++
	r.want[a].state = r.states
	r.store(p, r.state, r.states)
	r.changed(a, r.slot(p))
}

func (r *run) afterRestart() {
	r.takeOver(a)
	r.settle("a restart")
}

// afterJoin is the chapter in which host c has joined.
func (r *run) afterJoin() {
	firstOfA, lastOfA, lastOfB, lastOfC := place{a, false}, place{a, true}, place{b, true}, place{c, true}
	r.want[c] = absent()
	r.receive(c)
	r.takeOver(c)
	r.settle("a join")
	r.replace(c)
	if !r.kind.References { // Only the program counts the connections of its own host.
		r.replace(a)
	}
	r.settle("a replaced map")
	r.packet(lastOfC, future+30, "a packet in a replaced map")
	r.setState(lastOfC)
	r.setState(firstOfA)
	if r.kind.References {
		r.disconnect(lastOfA)
	}

	// With into, a missing key counts as evicted. In an array, the counters outlast a delete.
	if r.form == fallback || (r.isArray() && r.hasCounts()) {
		return
	}
	r.remove(lastOfB)
	r.setState(lastOfA)
	if r.option == keeps {
		r.disconnect(lastOfA)
	}
	if r.option == evictDeletes {
		r.evict(lastOfA)
		return
	}
	r.remove(lastOfA)
	r.setState(firstOfA)
	if r.want[b].present {
		r.remove(lastOfB)
	}
	if r.option == idleTimeout && r.kind.isLocal() {
		r.move(r.visibleUse(b))
	}
}

// visibleUse returns the last CPU of a host, unless the agent warns that it sees no use there.
func (r *run) visibleUse(h int) place { return place{h, !r.warnings[hiddenUse]} }

// move sends packets that change only one CPU's local field, until their host owns the connection. Its
// delete then counts, and is no longer undone.
func (r *run) move(p place) {
	has := func(h int) bool {
		values, err := r.read(h)
		r.must(err)
		value := values[r.slot(p)]
		return value != nil && r.state.load(value) != 0
	}
	localByte := r.field.at + min(1, r.field.width-1) // With local bits, the first byte is shared.
	packets := byte(0)
	r.await("packets on another host, and its delete", func() error {
		if !has(a) {
			return nil
		}
		for i := 0; i < 3 && has(p.host); i++ {
			packets++
			r.must(r.send(p, opStore+1, localByte, []byte{packets}))
			r.must(r.hosts[p.host].scan(r.name))
		}
		if has(p.host) {
			r.erase(p)
		}
		return fmt.Errorf("host %s does not own the connection", r.hosts[p.host].Name)
	})
	r.writer = p.host
	r.removed(p, "the new owner's delete")
}

// replace gives a host an empty map.
func (r *run) replace(h int) {
	r.load(h)
	r.want[h] = absent()
	r.receive(h)
}

// expiry is the story of a map with expire, up to the change of its struct. It depends on real time,
// so it requests no scans, which would wait for those of the other cells.
func (r *run) expiry() {
	p := r.visibleUse(a)
	used := time.Now()
	r.writeNew(p, r.now())
	r.await("an insert", r.judge)
	r.step = "packets"
	for until := used.Add(lifetime * 5 / 4); r.option == refresh && time.Now().Before(until); time.Sleep(time.Second) {
		used = time.Now()
		r.use(p, r.now())
		if values, _ := r.read(b); values[0] == nil {
			r.fail(errGone)
		}
	}
	r.await("packets", r.judge)
	if r.warnings[hiddenIdleness] {
		return
	}
	// With initial bytes, the last refresh may be older than the last packet. Inner maps must keep the
	// local bytes in which they differ.
	keepsMaps := r.kind.Initial || (r.form == inner && r.option == refresh)
	if !keepsMaps {
		time.Sleep(time.Until(used.Add(replacedAfter)))
		r.replace(a)
		r.replace(b)
		r.await("a replaced map", r.judge)
	}

	r.entry = element{}
	r.receive(a)
	r.receive(b)
	r.await("expire", r.judge)
	if idle := time.Since(used); idle < lifetime*3/4 || idle > lifetime+replacedAfter {
		r.fail(fmt.Errorf("expire is %v, and took %v", lifetime, idle.Round(time.Second)))
	}
}
