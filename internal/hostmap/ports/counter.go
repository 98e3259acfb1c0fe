package ports

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sched/cputime"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// counterMap manages a kernel map with one port counter, or with many, such as one for each subscriber.
//
// Each host has its own counter, which knows nothing of the ports that connections of other hosts use.
// If the next ports are in use, the agent moves the counter to the middle of the longest run of free
// ports. That leaves the first half of the run to the other hosts' counters. The position depends only
// on the entries and the counter, so it does not matter why the counter is near a port in use: another
// host's connections, a daemon that resets the counter when it starts, or a wraparound.
//
// A counter that never wraps allocates each port once. It only moves up, past all ports in use.
//
// While all connections are local, the program knows their ports, and the agent moves no counter.
// So a wrong option cannot harm a host that has carried all traffic.
type counterMap struct {
	kernel    mapwatch.Kernel
	elements  mapwatch.Map // the map whose elements use the ports
	spec      option.Allocator
	typesFile string
	port      portField
	holder    *schema.Reference // extracts the key of an element's counter; nil for a single counter at index 0

	counters   mapwatch.Map       // nil while the kernel map does not exist
	field      schema.Counter     // where the counter is in a value
	adder      mapwatch.Window    // adds atomically to a counter that never wraps; if nil, counters are overwritten
	bounds     [2]portBound       // the lowest and the highest port
	runs       map[string]freeRun // the free ports ahead of each counter, by its key
	due        map[string]bool    // keys of the counters that may have to move
	started    bool               // whether all entries were read since counters was opened
	adopted    bool               // whether the agent has written an element or seen a remote entry; until then no counter moves
	notBefore  int64              // the time (boot clock) before which no new pass starts, see throttle
	validation counterValidation
	err        error // why the counters may allocate ports that are in use
}

// portBound is the lowest or highest port of a counter: a constant, or a struct member next to the
// counter.
type portBound struct {
	port   uint64
	member *schema.Reference
}

func (b portBound) in(element []byte) uint64 {
	if b.member == nil {
		return b.port
	}
	return nativeUint(b.member.Append(nil, nil, element))
}

// nativeUint reads a number of up to 8 bytes. All supported machines are little-endian.
func nativeUint(b []byte) uint64 {
	var all [8]byte
	copy(all[:], b)
	return binary.LittleEndian.Uint64(all[:])
}

// addCounter opens c and adds it to a. types describes the map whose elements use the ports.
func (a *Allocators) addCounter(c *counterMap, types mapTypes) (err error) {
	if size := c.port.Bytes(); size > 8 {
		return fmt.Errorf("%w: a port of %d bytes is no number: name only its own bytes", option.ErrConfig, size)
	}
	if c.spec.Of != "" {
		c.holder, err = types.reference(c.spec.Of)
		if err != nil {
			return fmt.Errorf("%w: %w", option.ErrConfig, err)
		}
	}
	c.err = c.open()
	if c.err != nil && !errors.Is(c.err, mapwatch.ErrNotFound) { // A missing map may appear later.
		return c.err
	}
	a.counters = slices.Insert(a.counters, 0, c)
	return nil
}

func (c *counterMap) open() error {
	m, err := c.kernel.Open(c.spec.Target)
	if err != nil {
		return err
	}
	types, err := typesOf(m, c.typesFile)
	if err != nil { // The object file may lack this map.
		types, _ = typesOf(m, "")
	}
	if err := c.compile(m.Shape(), types); err != nil {
		m.Close()
		return fmt.Errorf("%w: %s: %w", option.ErrConfig, c.spec.Target, err)
	}
	if c.field.Bytes < types.value.Bytes {
		if err := m.InPlace(types.value.Layout); err != nil { // Only in-place writes preserve the bytes next to the counter.
			m.Close()
			return err
		}
	}
	if c.spec.To == nil && c.field.Bytes >= 4 && c.field.At%c.field.Bytes == 0 {
		field := mapwatch.Counter(c.field)
		// Without the atomic add, the counter is overwritten, and a port that a program allocates
		// in that instant can be allocated again.
		c.adder, err = m.Window(field, []mapwatch.Counter{field}, types.value.Layout)
		if err != nil {
			c.adder = nil
		}
	}
	c.counters = m
	c.started = false
	c.validation = counterValidation{}
	c.runs = make(map[string]freeRun)
	c.due = make(map[string]bool)
	return nil
}

// compile finds the counter and its bounds in the types of the map that has the counters.
func (c *counterMap) compile(shape mapwatch.Shape, types mapTypes) error {
	switch {
	case shape.CPUs > 0:
		return errors.New("it has a number for each CPU, so your program gives each CPU ports of its own: leave free out")
	case c.holder == nil && !shape.IsArray():
		return errors.New("it has many elements: say which one has the number of a port, such as: of value.client")
	case c.holder != nil && c.holder.Bytes() != shape.KeyBytes:
		return fmt.Errorf("its keys have %d bytes, and %s has %d", shape.KeyBytes, c.spec.Of, c.holder.Bytes())
	}
	field, err := types.reference(cmp.Or(c.spec.At, "value"))
	if err != nil {
		return err
	}
	at, size, ok := field.InValue()
	if !ok || !slices.Contains([]int{1, 2, 4, 8}, size) {
		return errors.New("say where in its values the number is, such as: at value.next_port")
	}
	c.field = schema.Counter{At: at, Bytes: size}
	for i, bound := range []*option.Bound{c.spec.From, cmp.Or(c.spec.To, &option.Bound{Port: math.MaxUint64})} {
		c.bounds[i].port = bound.Port
		if bound.Member != "" {
			c.bounds[i].member, err = types.reference(bound.Member)
			if err != nil {
				return err
			}
		} else if bound.Port != math.MaxUint64 && bound.Port>>(8*size) != 0 {
			return fmt.Errorf("the number has %d bytes, so it never is %d: write ports that your program gives out", size, bound.Port)
		}
	}
	return nil
}

func (c *counterMap) close() (err error) {
	if c.adder != nil {
		err = c.adder.Close()
	}
	if c.counters != nil {
		err = errors.Join(err, c.counters.Close())
	}
	c.counters = nil
	c.adder = nil
	return err
}

// onlyKey returns the key of index 0, where an array stores its single counter.
func (c *counterMap) onlyKey() string { return string(make([]byte, c.counters.Shape().KeyBytes)) }

// element returns the map value that contains the counter with this key, or nil.
func (c *counterMap) element(key string) []byte {
	value, err := c.counters.Lookup([]byte(key))
	if shape := c.counters.Shape(); errors.Is(err, mapwatch.ErrNotFound) && shape.IsArray() { // An all-zero element reads as missing.
		return make([]byte, shape.ValueBytes)
	}
	return value
}

// eachElement calls fn with the key and the value of each counter.
func (c *counterMap) eachElement(fn func(key string, element []byte)) error {
	if c.holder == nil {
		key := c.onlyKey()
		fn(key, c.element(key))
		return nil
	}
	return scan.Elements(context.Background(), c.counters, func(key, value []byte) { fn(string(key), value) })
}

func (c *counterMap) load(element []byte) uint64 {
	return nativeUint(element[c.field.At:][:c.field.Bytes])
}

// portOf returns the port of an entry, if it has one, and the key of the counter that allocates
// this port.
func (c *counterMap) portOf(v view, e crdt.Entry) (counter string, port uint64, ok bool) {
	return c.portIn(v.HostKey(e.Key), v.HostValue(e.Value))
}

// portIn is like portOf, but takes a key and a value in host form.
func (c *counterMap) portIn(key, value []byte) (counter string, port uint64, ok bool) {
	if !c.port.when.Holds(key, value) {
		return "", 0, false
	}
	if c.holder == nil {
		counter = c.onlyKey()
	} else {
		counter = string(c.holder.Append(nil, key, value))
	}
	return counter, nativeUint(c.port.Append(nil, key, value)), true
}

// eachPort calls fn with the counter and the port of each live entry. It includes elements whose
// delete is still queued, because the agent undoes that delete if a program uses the element.
func (c *counterMap) eachPort(v view, fn func(counter string, port uint64)) {
	for slot := range v.Store.Slots() {
		e, ok := v.Store.At(slot)
		if !ok {
			continue
		}
		key, value := v.HostKey(e.Key), e.Value
		if !e.Deleted {
			value = v.HostValue(value)
		} else if _, queued := v.Waiting(slot); !queued {
			continue
		} else {
			value, _ = c.elements.Lookup(key)
			if value == nil {
				continue
			}
		}
		if counter, port, ok := c.portIn(key, value); ok {
			fn(counter, port)
		}
	}
}

// adopt records that some connections use ports that this host may not have allocated. From then
// on, counters may move.
func (c *counterMap) adopt() {
	if !c.adopted {
		c.adopted = true
		for key := range c.runs {
			c.due[key] = true
		}
	}
}

// follow moves a counter away if it would soon allocate a port that one of the changed remote
// entries uses. It also considers this host's own entries if another member has sent them, as
// happens after a reboot.
func (c *counterMap) follow(v view, changed []crdt.Slot, received bool) {
	if c.counters == nil || !c.started || c.validation.failed {
		return
	}
	for _, slot := range changed {
		e, ok := v.Store.At(slot)
		if !ok || e.Deleted || e.Version.Member == v.Self && !(received && c.adopted) {
			continue
		}
		key, port, ok := c.portOf(v, e)
		if !ok {
			continue
		}
		c.adopt()
		if r, known := c.runs[key]; !known {
			c.due[key] = true
		} else if ahead := r.distance(r.from, port); r.has(port) && ahead < r.free {
			r.free = ahead
			c.advance(key, r, c.element(key))
		}
	}
	c.moveDue(v)
}

// maintain moves the counters that have come close to ports in use, or were reset.
func (c *counterMap) maintain(v view) {
	if c.validation.failed || !v.Live {
		return
	}
	if c.counters != nil && errors.Is(c.counters.Current(), mapwatch.ErrGone) {
		// Close the replaced map first, or a lookup by name would find both it and its successor.
		c.close()
	}
	if c.counters == nil {
		c.err = c.open()
		if c.err != nil {
			return
		}
	}
	c.err = nil
	if name, ok := v.Replicates(c.counters.Shape().ID, c.field); ok { // A replicated counter leads all hosts to the same ports.
		c.err = fmt.Errorf("map %s has the number of the next port, which each host needs for itself: leave that map out, or write there, in fields, %s: local initial", name, cmp.Or(c.spec.At, "value"))
		return
	}
	if !c.started {
		for e := range v.entries() {
			if key, _, ok := c.portOf(v, e); ok {
				c.due[key] = true
				c.adopted = c.adopted || e.Version.Member != v.Self
			}
		}
		c.started = true
		if c.holder == nil {
			c.due[c.onlyKey()] = true
		}
	}
	if c.kernel.Now() < c.notBefore {
		return
	}
	stop := cputime.For(c.kernel)()
	present := make(map[string]freeRun, len(c.runs))
	c.err = c.eachElement(func(key string, element []byte) {
		if r, known := c.runs[key]; known {
			c.advance(key, r, element)
			present[key] = c.runs[key]
		}
	})
	if c.err == nil {
		c.runs = present // This drops the counters that were deleted.
	}
	c.validate(v)
	if !c.validation.failed {
		c.moveDue(v)
	}
	c.throttle(stop())
}

// throttle delays the next pass over the entries or counters in proportion to the work of the pass
// that has just ended.
func (c *counterMap) throttle(work time.Duration) {
	t := throttle.Throttle{Factor: cpuShare, MaxWork: tick}
	c.notBefore = c.kernel.Now() + int64(t.Cost(work))
}

// advance records how far the program has counted, and marks the counter as due to move if it is
// near a port in use.
func (c *counterMap) advance(key string, r freeRun, element []byte) {
	if element != nil {
		r = r.at(c.load(element), c.kernel.Now())
	}
	c.runs[key] = r
	if r.free <= r.few || element == nil {
		c.due[key] = true
	}
}

// moveDue moves the counters that may be near a port in use. That reads all entries, so it does
// nothing if the previous pass was too recent for the CPU budget.
func (c *counterMap) moveDue(v view) {
	if len(c.due) == 0 || c.kernel.Now() < c.notBefore {
		return
	}
	stop := cputime.For(c.kernel)()
	due := c.due
	used := make(map[string][]uint64, len(c.due))
	if c.adopted {
		c.eachPort(v, func(counter string, port uint64) {
			if due[counter] {
				used[counter] = append(used[counter], port)
			}
		})
	}
	c.due = make(map[string]bool)
	c.move(due, used, v.Watermark())
	c.throttle(stop())
}

// move moves the counters whose keys are in due away from ports in use. A moved counter is checked
// again in the next pass. used lists the ports in use for each counter. It is complete up to the
// boot time watermark; later connections may be missing.
func (c *counterMap) move(due map[string]bool, used map[string][]uint64, watermark int64) {
	var ops []mapwatch.Op
	var adds []mapwatch.WindowOp
	for key := range due {
		element := c.element(key)
		r, ok := c.place(key, element, used[key], watermark)
		if !ok {
			delete(c.runs, key)
			continue
		}
		next := c.load(element)
		c.runs[key] = r
		if r.from == next {
			continue
		}
		if r.from>>(8*c.field.Bytes) != 0 {
			c.err = fmt.Errorf("a connection has so high a port that %s can hold no higher one: if your program begins again after the highest port, say which one that is, such as from 1024 to 65535", c.spec.Target)
			continue
		}
		c.validation.started = false
		if c.adder != nil { // With an atomic add, a program that counts concurrently allocates no port twice.
			adds = append(adds, mapwatch.WindowOp{Key: []byte(key), Add: []uint64{r.from - next}, Counts: make([]uint64, 1)})
			continue
		}
		op := mapwatch.Op{Key: []byte(key), Value: element}
		if c.field.Bytes < len(element) {
			op.Keep = bytes.Repeat([]byte{0xff}, len(element))
			clear(op.Keep[c.field.At:][:c.field.Bytes])
		}
		copy(element[c.field.At:][:c.field.Bytes], binary.LittleEndian.AppendUint64(nil, r.from))
		ops = append(ops, op)
	}
	if len(adds) > 0 {
		c.adder.Add(adds)
	}
	for _, op := range adds {
		c.due[string(op.Key)] = true
		if op.Err != nil && !errors.Is(op.Err, mapwatch.ErrNotFound) { // A missing counter was deleted meanwhile.
			c.err = op.Err
		}
	}
	if len(ops) > 0 {
		c.counters.Apply(ops)
	}
	for _, op := range ops {
		c.due[string(op.Key)] = true // A program that does not count atomically may have just undone the write.
		c.err = cmp.Or(op.Err, c.err)
	}
}

// place returns the value that a counter should have, and how many ports are free from there on. ok
// is false if the counter's element is gone, or if its range of ports is not set yet.
func (c *counterMap) place(key string, element []byte, used []uint64, watermark int64) (r freeRun, ok bool) {
	if element == nil {
		return r, false
	}
	ports := portRange{c.bounds[0].in(element), c.bounds[1].in(element)}
	next := c.load(element)
	if ports.high < ports.low || ports.high == 0 {
		return r, false
	}
	var last freeRun
	if known, ok := c.runs[key]; ok && !ports.endless() {
		last = known.at(next, c.kernel.Now())
	}
	slices.Sort(used)
	r = ports.place(next, slices.Clone(used))
	if recent := last.allocatedSince(watermark, c.elements.Shape().MaxEntries); len(recent) > 0 && c.adopted {
		used = append(recent, used...)
		slices.Sort(used)
		// Avoid the recently allocated ports too, unless that leaves no free port.
		if all := ports.place(next, used); all.free > 0 {
			r = all
		}
	}
	r.recent = last.recent
	return r, true
}
