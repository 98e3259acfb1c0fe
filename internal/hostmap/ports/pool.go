package ports

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	batchSize  = 64   // how many elements are written at a time
	bulkWrite  = 1000 // A larger batch of writes is treated as a takeover.
	rotateStep = 4096 // how many ports are rotated in one iteration of the event loop
)

// pool wraps a kernel map whose elements use ports from one free list, and keeps that list
// consistent with the agent's writes.
//
// Two hosts may have allocated the same port. Two elements then share the port, and one of them is
// deleted first. So before the agent releases a shared port, it checks whether another element uses
// it. If the program releases the port, the agent removes it from the list again.
type pool struct {
	mapwatch.Map // in host form
	kernel       mapwatch.Kernel
	spec         option.Allocator
	port         portField
	swapped      portField              // the field port, read in the opposite byte order
	list         portList               // nil while the list's kernel map does not exist
	started      bool                   // whether the ports of pre-existing elements were removed from this list
	pending      map[string]pendingPort // by port
	held         map[string]string      // by key, the port (or "") of each entry that a standby has not written yet
	timed        map[string]string      // the port of each element that a timer may delete, by key; nil without timers
	shared       map[string]bool        // ports that several elements may use
	sharers      map[string]string      // the port of each element that uses a shared port, by key
	unverified   map[string]string      // the element key of each port that was removed from the list, until verify runs
	rotated      int                    // how many ports have been rotated in total
	rotation     rotation
	idle         idleSweep
	validation   poolValidation
	err          error // why the list may be incorrect
}

// addPool opens p, which wraps a.Map, and makes it the outermost pool.
func (a *Allocators) addPool(p *pool, c Config) error {
	p.held = make(map[string]string)
	p.idle.throttle = sweepThrottle()
	if c.Timers {
		p.timed = make(map[string]string)
	}
	p.err = p.open()
	if p.err != nil && !errors.Is(p.err, mapwatch.ErrNotFound) { // A missing list may appear later.
		return p.err
	}
	p.validation.inherits = c.Takeover
	a.Map, a.pools = p, slices.Insert(a.pools, 0, p)
	return nil
}

func (p *pool) open() error {
	list, err := openList(p.kernel, p.spec.Target, p.spec.At, p.Map.Shape())
	if err != nil {
		return err
	}
	if has, want := p.port.Bytes(), list.Shape().ValueBytes; has != want {
		list.Close()
		return fmt.Errorf("%w: a port in %s has %d bytes, and the parts that make up a port have %d: add the padding, such as +0x0000, say where the port is, such as at value[0:2], or leave parts out", option.ErrConfig, p.spec.Target, want, has)
	}
	p.list = list
	p.started = false
	p.validation = poolValidation{known: make(map[string]bool)}
	p.pending = make(map[string]pendingPort)
	p.unverified = make(map[string]string)
	p.shared = make(map[string]bool)
	p.sharers = make(map[string]string)
	clear(p.held) // held and timed went stale without a list. holdAll and start refill them.
	clear(p.timed)
	return nil
}

// Close implements mapwatch.Map.
func (p *pool) Close() error {
	var err error
	if p.list != nil {
		// Return the ports of the entries that a standby has not written. The next agent process
		// removes them again.
		for key := range p.held {
			p.endHold(key)
		}
		// A port can need three rounds: it is removed from the list, its element turns out to be
		// deleted, and a further round confirms that the list lacks the port before it is pushed back.
		for range 3 {
			p.verify()
			if len(p.pending) > 0 {
				p.rotateAll(ignorePort)
			}
		}
		err = p.list.Close()
	}
	return errors.Join(err, p.Map.Close())
}

// Apply implements mapwatch.Map.
func (p *pool) Apply(ops []mapwatch.Op) {
	if p.list == nil { // start picks up these elements once the list exists.
		p.Map.Apply(ops)
		return
	}
	p.start()
	before := make([]string, batchSize) // the ports of the elements that are overwritten, or ""
	// A large batch skips the lookup of each element, which would delay a takeover. The agent may
	// then search the free list for a port that it has already removed, which is harmless.
	why := portInserted
	if p.port.OfKey() && len(ops) > bulkWrite {
		why = portWritten
	}
	for batch := range slices.Chunk(ops, batchSize) {
		for i := range batch {
			before[i] = p.held[string(batch[i].Key)]
			if before[i] == "" && (why == portInserted || batch[i].Delete) {
				before[i] = p.lookupPort(string(batch[i].Key))
			}
		}
		p.Map.Apply(batch)
		for i, op := range batch {
			if op.Err != nil {
				continue
			}
			was := before[i]
			is := ""
			// If a program deleted the element first, that program releases the port, and the agent
			// must not.
			if _, held := p.held[string(op.Key)]; op.Missing && !held {
				was = ""
			}
			delete(p.held, string(op.Key))
			delete(p.timed, string(op.Key))
			if !op.Delete {
				is = p.port.in(op.Key, op.Value)
			}
			if p.timed != nil && is != "" {
				p.timed[string(op.Key)] = is
			}
			if was != is && was != "" {
				p.release(was, string(op.Key))
			}
			if was != is && is != "" {
				p.allocate(is, string(op.Key), why)
			}
		}
	}
	p.list.removeNext(p)
}

// allocate notes that an element uses a port, which therefore must leave the list.
func (p *pool) allocate(port, key string, why portEvent) {
	if w, ok := p.pending[port]; ok && w.inUse() && w.key != key {
		p.shared[port] = true
		p.sharers[w.key] = port
	}
	// If the agent has removed this port for another element that still uses it, the list may have
	// had the port twice.
	if other, removed := p.unverified[port]; removed && other != key && p.lookupPort(other) == port {
		p.shared[port] = true
		p.sharers[other] = port
	}
	p.share(port, key)
	if why == portFound || p.validation.inherits {
		p.validation.known[port] = true
	}
	p.markPending(port, key, why)
}

// share records the key of an element whose port is shared with other elements.
func (p *pool) share(port, key string) {
	if p.shared[port] {
		p.sharers[key] = port
	}
}

// release returns a port to the free list after the agent has deleted the element that used it.
func (p *pool) release(port, key string) {
	w, pending := p.pending[port]
	delete(p.sharers, key)
	if p.unverified[port] == key {
		delete(p.unverified, port)
	}
	switch {
	case pending && w.inUse() && w.key != key: // Another element uses the port by now.
	case pending || p.shared[port]: // The list may have the port already, or a program may be using it.
		p.markPending(port, key, portReleased)
	default:
		p.push(port)
	}
}

// deleted handles the deletion of an element on this host. If one of the agent's timers deleted the
// element, no program releases its port. So the agent releases it, unless the list or another
// element has the port.
func (p *pool) deleted(key string) {
	shared, isShared := p.sharers[key]
	delete(p.sharers, key)
	if port, timed := p.timed[key]; timed {
		delete(p.timed, key)
		p.shared[port] = true
		p.release(port, key)
	} else if w, pending := p.pending[shared]; isShared && pending {
		// The program may have just released the port into a part of the list that was already
		// searched, so search all of it again.
		w.from = p.rotated
		w.twice = true
		w.missing = false
		p.pending[shared] = w
	} else if isShared {
		p.markPending(shared, key, portReturned)
	}
}

// lookupPort returns the port that the element of a key uses, or "".
func (p *pool) lookupPort(key string) string {
	if port, held := p.held[key]; held {
		return port
	}
	if !p.port.when.InKey([]byte(key)) {
		return ""
	}
	value, err := p.Map.Lookup([]byte(key))
	if err != nil {
		return ""
	}
	return p.port.in([]byte(key), value)
}

// push returns a port to the list, unless the list has never contained that port.
func (p *pool) push(port string) {
	if !p.validation.known[port] {
		return
	}
	p.err = p.list.Push([]byte(port))
	if errors.Is(p.err, mapwatch.ErrFull) { // A full list has every port already.
		p.err = nil
	}
}

func (p *pool) pop(from mapwatch.FreeList) (port []byte, err error) {
	port, err = from.Pop()
	if err == nil {
		p.validation.known[string(port)] = true
	}
	return port, err
}

// eachPort calls fn with the port and the key of each element and of each held entry.
func (p *pool) eachPort(fn func(port, key string)) error {
	for key, port := range p.held {
		if port != "" {
			fn(port, key)
		}
	}
	return scan.Elements(context.Background(), p.Map, func(key, value []byte) {
		if port := p.port.in(key, value); port != "" {
			fn(port, string(key))
		}
	})
}

// start removes the ports of pre-existing elements from the list, once for each list. They can
// still be listed if a previous agent process was killed after writing the elements or ran without
// the option "free", or if the program has created a new list.
func (p *pool) start() {
	if p.started {
		return
	}
	p.err = p.eachPort(func(port, key string) {
		p.allocate(port, key, portFound)
		if p.timed != nil {
			p.timed[key] = port
		}
	})
	p.started = p.err == nil
	if !p.started {
		return
	}
	p.rotateAll(ignorePort)
	p.err = errors.Join(p.err, p.eachPort(func(port, _ string) { p.validation.known[port] = true })) // Programs have inserted more meanwhile.
}

// maintain starts to cycle through the free list, to remove the ports in use and return the released
// ones. It takes the first step itself. All steps together exceed the time budget by at most one step.
func (p *pool) maintain(budget time.Duration) {
	if p.validation.failed {
		return
	}
	if p.list != nil && errors.Is(p.list.Current(), mapwatch.ErrGone) {
		// Close the replaced list first, or a lookup by name would find both it and its successor.
		p.list.Close()
		p.list = nil
	}
	if p.list == nil {
		p.err = p.open()
		if p.err != nil {
			return
		}
	}
	p.start()
	p.verify()
	p.list.removeNext(p)
	// The first step may rotate a small list several times.
	p.rotation.budget = budget
	p.rotation.until = math.MaxInt
	until := p.rotated + p.list.Shape().MaxEntries
	p.step()
	p.rotation.until = until
}

// On standby, the connections of the active host are held in the store and not written to the
// kernel map. Their ports are removed from the free list anyway. So when traffic arrives, the next
// ports in the list are really free, however many connections there are, and even before the
// command to take over.

// follow updates the free list for changed entries. It removes the ports of entries that wait on
// standby for a takeover. It releases the ports of deleted entries, including those that a timer
// deleted.
func (p *pool) follow(v view, changed []crdt.Slot) {
	if p.list == nil || !p.started || p.validation.failed || p.timed == nil && len(p.shared) == 0 && !v.Standby {
		return
	}
	filled := v.Filled()
	for _, slot := range changed {
		e, ok := v.Store.At(slot)
		if !ok {
			continue
		}
		key := string(v.HostKey(e.Key))
		if e.Deleted {
			p.unhold(key)
			p.deleted(key)
			continue
		}
		port := p.port.in([]byte(key), v.HostValue(e.Value))
		if held, _ := v.Waiting(slot); held {
			p.hold(key, port, filled)
		}
		p.share(port, key)
	}
	p.list.removeNext(p)
}

// holdAll rebuilds p.held, the entries that wait on standby for a takeover, from the store. An
// entry can start or stop waiting without changing: when the role changes, when the agent starts,
// or when a program deletes elements on standby.
func (p *pool) holdAll(v view) {
	if p.list == nil || p.validation.failed || !v.Live || v.Held == len(p.held) {
		return
	}
	filled := v.Filled()
	waiting := make(map[string]bool)
	for slot := range v.Store.Slots() {
		held, queued := v.Waiting(slot) // An entry is queued while a takeover is in progress.
		if !held && !queued {
			continue
		}
		e, _ := v.Store.At(slot)
		key := v.HostKey(e.Key)
		waiting[string(key)] = !e.Deleted
		if !queued {
			p.hold(string(key), p.port.in(key, v.HostValue(e.Value)), filled)
		}
	}
	for key := range p.held {
		if !waiting[key] {
			p.endHold(key)
		}
	}
}

// hold records that an entry waits on standby for a takeover, and marks its port for removal from
// the list. isNew is whether the list should still have the port. Pass false until the initial sync
// is done, because a previous agent process may have removed the port already.
func (p *pool) hold(key, port string, isNew bool) {
	if was, held := p.held[key]; held && was == port {
		return
	}
	p.unhold(key)
	p.held[key] = port
	switch {
	case port == "":
	case isNew:
		p.allocate(port, key, portInserted)
	default:
		p.allocate(port, key, portFound)
	}
}

// endHold records that an entry no longer waits for a takeover, and releases its port unless the
// kernel element of that key uses the port. Such an element is an older version, or a previous
// agent process wrote it. Whoever deletes it releases the port.
func (p *pool) endHold(key string) {
	port := p.held[key]
	delete(p.held, key)
	if port != "" && p.lookupPort(key) != port {
		p.release(port, key)
	}
}

// unhold releases the port of an entry that no longer waits for a takeover, and was never written
// to the kernel map.
func (p *pool) unhold(key string) {
	port := p.held[key]
	delete(p.held, key)
	if port != "" {
		p.release(port, key)
	}
}
