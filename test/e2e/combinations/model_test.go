//go:build e2e

package combinations

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// special is the state that the conditions of only and when leave out.
const special = 99

// span is the range of numbers that the manual allows.
type span struct{ low, high uint64 }

func exactly(n uint64) span { return span{n, n} }

// element is what the manual says that a host has for the story's key.
type element struct {
	present bool
	state   uint64
	shared  uint64       // what the field means on all hosts; see hostForm
	local   map[int]span // by slot
	// unsent is the slot with a change that the host does not replicate, or nil. The manual does not
	// say whether the host's other slots follow such a change.
	unsent *int
}

func absent() element { return element{local: make(map[int]span)} }

// model follows the manual, and never asks an agent.
type model struct {
	want    [hostCount]element
	standby [hostCount]bool
	entry   element // the cluster's version
	initial uint64  // the local bytes of the entry's writer
	writer  int
	sum     uint64 // of the counter, or the number of connections that keep the element
}

// isDeaf reports whether the host's agent writes nothing to the map.
func (r *run) isDeaf(h int) bool { return r.standby[h] || (r.option == sendOnly && h == b) }

// changed applies the rules for a change that a program has made to r.want[h].
func (r *run) changed(h, slot int) {
	e := r.want[h]
	deleted := !e.present
	limited := r.option.isOneWay() && h == b
	ownerDeletes := r.option == newestDeletes || r.option == idleTimeout || r.option == keeps
	switch {
	case limited && r.option == receiveOnly,
		deleted && r.option == noDeletes,
		deleted && ownerDeletes && h != r.writer:
		r.receive(h)
		return
	case limited && r.option == updatesOnly && deleted,
		limited && r.option == deletesOnly && !deleted:
		r.want[h].unsent = &slot
		return
	}
	e.unsent = nil
	r.want[h] = e
	r.entry, r.initial, r.writer = e, e.local[slot].high, h
	if r.option == only && e.state == special {
		r.entry = element{}
	}
	if deleted {
		r.sum = 0
	}
	for other := range hostCount {
		if other != h {
			r.receive(other)
		}
	}
}

// receive applies the cluster's entry to a host.
func (r *run) receive(h int) {
	if r.isDeaf(h) {
		return
	}
	old := r.want[h]
	r.want[h] = r.entry
	r.want[h].local = old.local
	// In an array, local bytes outlast a delete.
	outlast := r.isArray() && slices.ContainsFunc(slices.Collect(maps.Values(old.local)), func(s span) bool { return s.high != 0 })
	updated := old.present && r.entry.present && !r.isOnlyInFallback(h)
	if outlast || updated {
		return
	}
	r.want[h].local = make(map[int]span)
	for slot := range r.slots() {
		if r.kind.Initial && r.entry.present {
			r.want[h].local[slot] = exactly(r.initial)
		}
	}
}

// hostForm returns the bytes that mean n on a host, and by how much a translation may miss them.
// For a time, n counts seconds from r.epoch. Otherwise n selects a name, or is the number itself.
func (r *run) hostForm(h int, n uint64) (number, tolerance uint64) {
	host := r.hosts[h]
	switch k := r.kind; {
	case n == 0, k.inKey():
	case k.Kind == schema.Time:
		moment := host.Uptime + r.epoch + time.Duration(n)*time.Second
		if k.Deadline && !r.option.expires() {
			moment += time.Hour
		}
		if divisor, is := strings.CutPrefix(k.Unit, "jiffies"); is {
			by, _ := strconv.ParseUint(strings.TrimPrefix(divisor, "/"), 10, 64)
			hz := int64(r.jiffies.Hz)
			ticks := r.jiffies.Now + uint64((moment-r.jiffies.Monotonic).Milliseconds()*hz/1000)
			return ticks / max(by, 1), uint64(hz) / max(by, 1)
		}
		unit := map[string]time.Duration{"us": time.Microsecond, "ms": time.Millisecond, "s": time.Second}[k.Unit]
		return uint64(moment / max(unit, 1)), uint64(time.Second / max(unit, 1))
	case k.Kind == schema.Interface, k.Kind == schema.Number:
		return host.number(n), 0
	case k.Kind == schema.HardwareAddress:
		return host.hardwareAddress(n), 0
	}
	return r.field.cut(n), 0
}

// wantField returns the number that the field has in a slot, unless the field is a counter.
func (r *run) wantField(h, slot int) span {
	e := r.want[h]
	switch {
	case r.kind.Bits != "":
		return exactly(e.local[slot].low<<8 | e.shared&0xff)
	case r.kind.isLocal():
		return e.local[slot]
	case r.kind.When != nil && e.state == special: // The bytes are copied.
		h = r.writer
	}
	n, tolerance := r.hostForm(h, e.shared)
	return span{n - tolerance, n + tolerance}
}

// counter returns the member that holds r.sum, if there is one.
func (r *run) counter() (_ member, has bool) {
	if r.kind.isCount() || r.kind.References {
		return r.field, true
	}
	return r.packets, r.hasCounts()
}

// total adds up the counter over all slots.
func (r *run) total(values [][]byte) (sum uint64) {
	counter, _ := r.counter()
	for _, value := range values {
		if value != nil {
			sum += counter.load(value)
		}
	}
	return counter.cut(sum)
}

// judge returns the first difference between the kernel maps and the model.
func (r *run) judge() error {
	for h, host := range r.hosts {
		if host.Agent == nil {
			continue
		}
		if err := r.judgeHost(h); err != nil {
			return fmt.Errorf("host %s: %w", host.Name, err)
		}
	}
	return nil
}

func (r *run) judgeHost(h int) error {
	values, err := r.read(h)
	if err != nil {
		return err
	}
	e := r.want[h]
	counter, counts := r.counter()
	for slot, value := range values {
		if e.unsent != nil && *e.unsent != slot {
			continue
		}
		if found := value != nil; found != e.present && !r.isArray() {
			return fmt.Errorf("slot %d has an element: %t, want %t", slot, found, e.present)
		}
		if value == nil {
			continue
		}
		want := map[member]span{r.state: exactly(e.state), r.field: r.wantField(h, slot), r.start: {}, r.packets: {}}
		if r.kind.Since != "" {
			want[r.start] = e.local[slot]
		}
		if counts {
			delete(want, counter)
		}
		rest := slices.Clone(value)
		for _, m := range []member{r.state, r.field, r.start, r.packets} {
			m.store(rest, 0)
			if allowed, judged := want[m]; judged && !allowed.has(m.load(value)) {
				return fmt.Errorf("slot %d has %s %d, want %v", slot, m.name, m.load(value), allowed)
			}
		}
		if slices.Max(rest) != 0 {
			return fmt.Errorf("slot %d has bytes between its members: %x", slot, value)
		}
	}
	sum := exactly(r.sum)
	if r.kind.Since != "" || r.isDeaf(h) { // Windows may count too little.
		sum.low = 0
	}
	if got := r.total(values); counts && (e.present || r.isArray()) && !sum.has(got) {
		return fmt.Errorf("the counter is %d, want %v", got, sum)
	}
	if ports := r.loaded[h].ports; ports != nil && e.present && ports.Lookup(r.key(h), new(uint8)) == nil {
		return errors.New("the port of the element is free")
	}
	return nil
}

func (s span) has(n uint64) bool { return s.low <= n && n <= s.high }

func (s span) String() string {
	if s.low == s.high {
		return fmt.Sprint(s.low)
	}
	return fmt.Sprintf("%d to %d", s.low, s.high)
}
