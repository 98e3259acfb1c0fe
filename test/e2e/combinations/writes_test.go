//go:build e2e

package combinations

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/test/agenttest"
)

// This file has what programs do. Each write changes the kernel map and the model.

var errGone = errors.New("the element is gone")

// place is the host and the CPU on which a packet arrives. Each CPU has its own inner map.
type place struct {
	host int
	last bool // the last CPU, and not the first
}

func (r *run) cpu(p place) int {
	if p.last {
		return r.cpus[len(r.cpus)-1]
	}
	return r.cpus[0]
}

func (r *run) slot(p place) int {
	switch {
	case r.percpu != "":
		return r.cpu(p)
	case p.last:
		return r.slots() - 1
	}
	return 0
}

func (r *run) send(p place, op, offset int, value []byte) error {
	programs := r.loaded[p.host].programs
	return send(programs[r.slot(p)%len(programs)], r.cpu(p), op, offset, r.key(p.host), value)
}

// fieldAt returns the number that a program writes into the field.
func (r *run) fieldAt(p place) uint64 {
	allowed := r.wantField(p.host, r.slot(p))
	return allowed.low + (allowed.high-allowed.low+1)/2
}

// put writes a whole value from the model, with a counter of zero.
func (r *run) put(p place) {
	e, l := &r.want[p.host], r.loaded[p.host]
	value := make([]byte, r.valueBytes)
	r.state.store(value, e.state)
	if counter, _ := r.counter(); counter != r.field {
		r.field.store(value, r.fieldAt(p))
	}
	if l.ports != nil {
		_ = l.ports.Delete(r.key(p.host)) // The agent may have taken the port already.
	}
	if r.percpu == "same" {
		r.must(l.maps[0].Put(r.key(p.host), slices.Repeat([][]byte{value}, r.slots())))
		return
	}
	r.must(r.send(p, opUpdate, 0, value))
}

// store writes one member in place. Like a program, it inserts an element that it does not find.
func (r *run) store(p place, m member, n uint64) {
	if r.percpu == "same" && r.want[p.host].present {
		r.storeAll(p.host, m, n)
		return
	}
	width := m.width
	if width == 6 {
		width = 8
	}
	err := r.send(p, opStore+width, m.at, binary.LittleEndian.AppendUint64(nil, n))
	if errors.Is(err, errRefused) && r.form == fallback {
		r.put(p)
		return
	}
	if errors.Is(err, errRefused) {
		r.fail(errGone)
	}
	r.must(err)
}

// storeAll writes one member on all CPUs, by a system call.
func (r *run) storeAll(h int, m member, n uint64) {
	values, err := r.read(h)
	r.must(err)
	for _, value := range values {
		if value == nil {
			r.fail(errGone)
		}
		m.store(value, n)
	}
	r.must(r.loaded[h].maps[0].Put(r.key(h), values))
}

// note enters a new number of the field into the model.
func (r *run) note(p place, n uint64) {
	e := &r.want[p.host]
	if r.refreshesTime() {
		n = r.now()
	}
	if r.kind.isShared() {
		e.shared = n
	}
	for slot := range r.slots() {
		if r.kind.isLocal() && (slot == r.slot(p) || r.percpu == "same") {
			e.local[slot] = exactly(r.field.cut(n))
		}
	}
}

func (r *run) insert(p place, n uint64) {
	r.writeNew(p, n)
	r.settle("an insert")
}

// writeNew creates the element, with n in its field.
func (r *run) writeNew(p place, n uint64) {
	r.states++
	e := &r.want[p.host]
	*e = element{present: true, state: r.states, local: e.local}
	for slot := range r.slots() {
		// The manual does not say whether the writer's other slots get the initial bytes.
		if r.kind.Initial && e.local[slot].high == 0 {
			e.local[slot] = span{0, r.field.cut(n)}
		}
	}
	r.note(p, n)
	r.put(p)
	r.changed(p.host, r.slot(p))
}

// setState writes a state that the element has not had, or inserts the element.
func (r *run) setState(p place) {
	if !r.want[p.host].present {
		r.insert(p, r.want[a].shared)
		return
	}
	r.states++
	r.writeState(p, r.states)
}

func (r *run) writeState(p place, state uint64) {
	e := &r.want[p.host]
	e.state = state
	r.store(p, r.state, state)
	if r.isArray() && state == 0 && e.shared == 0 {
		e.present = false
	}
	r.changed(p.host, r.slot(p))
	r.settle("a write of the state")
}

// use does what a packet does: it writes n into the field, and it counts.
func (r *run) use(p place, n uint64) {
	if r.hasCounts() && !(r.option.isOneWay() && p.host == b) {
		r.add(p, 1+n%7)
	}
	if r.isKept() && p.host == a && r.connections < 8 {
		r.connect(p)
	}
	if counter, _ := r.counter(); counter == r.field {
		return
	}
	// Hooks report an insert even if it has the entry's state, and its host becomes the latest writer.
	recordsInsert := agenttest.Hooks() && r.isOnlyInFallback(p.host)
	r.note(p, n)
	r.store(p, r.field, r.fieldAt(p))
	if r.kind.isShared() || recordsInsert {
		r.changed(p.host, r.slot(p))
	}
}

// add adds to the counter atomically. It begins a window first, if the slot has none.
func (r *run) add(p place, n uint64) {
	if local := r.want[p.host].local; r.kind.Since != "" && local[r.slot(p)].low == 0 {
		now := uint64(r.hosts[p.host].Now())
		local[r.slot(p)] = exactly(now)
		r.store(p, r.start, now)
	}
	r.must(r.send(p, opAdd, 0, binary.LittleEndian.AppendUint64(nil, n)))
	r.sum += n
}

// connect opens a connection that keeps the element.
func (r *run) connect(p place) {
	if r.kind.References {
		r.add(p, 1)
	}
	r.connections++
	r.must(r.loaded[p.host].connections.Put(r.connections, r.key(p.host)))
}

// disconnect ends all connections.
func (r *run) disconnect(p place) {
	for ; r.connections > 0; r.connections-- {
		r.must(r.loaded[p.host].connections.Delete(r.connections))
		if r.kind.References {
			r.add(p, ^uint64(0))
		}
	}
	r.settle("the end of the connections")
}

func (r *run) remove(p place) {
	r.erase(p)
	r.removed(p, "a delete")
}

// erase deletes the element, and leaves the model alone. In an array, user space writes zeros.
func (r *run) erase(p place) {
	m, zeros := r.loaded[p.host].maps[0], make([]byte, r.valueBytes)
	switch {
	case r.isArray() && r.percpu != "":
		r.must(m.Put(r.key(p.host), slices.Repeat([][]byte{zeros}, r.slots())))
	case r.isArray():
		r.must(m.Put(r.key(p.host), zeros))
	default:
		r.must(r.send(p, opDelete, 0, nil))
	}
}

func (r *run) removed(p place, step string) {
	local := r.want[p.host].local
	r.want[p.host] = absent()
	r.changed(p.host, r.slot(p))
	undoesOneCopy := r.want[p.host].present && r.form == inner
	if undoesOneCopy { // The other inner map never lost its local bytes.
		other := r.slot(place{p.host, !p.last})
		r.want[p.host].local[other] = local[other]
	}
	r.settle(step)
}

// evict inserts other keys until the kernel has evicted the element.
func (r *run) evict(p place) {
	value := make([]byte, r.valueBytes)
	r.state.store(value, 1)
	for n := uint32(1000); ; n++ {
		values, err := r.read(p.host)
		r.must(err)
		if values[0] == nil {
			break
		}
		r.must(send(r.loaded[p.host].programs[0], r.cpu(p), opUpdate, 0, binary.NativeEndian.AppendUint32(nil, n), value))
	}
	r.removed(p, "an eviction")
}
