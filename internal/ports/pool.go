package ports

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	batchSize  = 64   // elements written at a time
	bulkWrite  = 1000 // more writes at once count as a takeover
	rotateStep = 4096 // ports that pass in one iteration of the event loop
)

// pool is a kernel map whose elements use the ports of one list of free ports.
//
// Two hosts may have allocated one port. Then two elements here use the port, and one of them is deleted first. So
// before the agent releases a shared port, it checks whether another element has it. If the program releases the
// port, the agent removes it from the list again.
type pool struct {
	mapwatch.Map // in host form
	kernel       mapwatch.Kernel
	spec         option.Allocator
	port         portField
	swapped      portField              // port in the other byte order
	list         portList               // nil: it does not exist at present
	started      bool                   // see start
	pending      map[string]pendingPort // by port
	held         map[string]string      // by key: the port of an entry that is held until a takeover, or ""
	timed        map[string]string      // by key: the port of an element that a timer may delete; nil without timers
	shared       map[string]bool        // ports that several elements may use
	sharers      map[string]string      // by key: the shared port of an element
	unverified   map[string]string      // by port that was removed from the list: the key of its element, until verify
	rotated      int                    // how many ports have passed
	rotation     rotation
	idle         idleSweep
	validation   poolValidation
	err          error // why the list is not as it should be
}

// addPool opens p, which wraps a.Map, and makes it the outermost pool.
func (a *Allocators) addPool(p *pool, c Config) error {
	p.held, p.idle.throttle = make(map[string]string), sweepThrottle()
	if c.Timers {
		p.timed = make(map[string]string)
	}
	if p.err = p.open(); p.err != nil && !errors.Is(p.err, mapwatch.ErrNotFound) { // else the list may appear later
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
	p.list, p.started, p.validation = list, false, poolValidation{known: make(map[string]bool)}
	p.pending = make(map[string]pendingPort)
	p.unverified, p.shared, p.sharers = make(map[string]string), make(map[string]bool), make(map[string]string)
	clear(p.held) // without a list, nothing kept these up to date: holdAll and start fill them again
	clear(p.timed)
	return nil
}

// Close implements mapwatch.Map.
func (p *pool) Close() error {
	var err error
	if p.list != nil {
		for key := range p.held { // the next agent removes their ports again
			p.endHold(key)
		}
		for range 3 { // a port can be removed, turn out to be free, and be missing
			if p.verify(); len(p.pending) > 0 {
				p.rotateAll(ignorePort)
			}
		}
		err = p.list.Close()
	}
	return errors.Join(err, p.Map.Close())
}

// Apply implements mapwatch.Map.
func (p *pool) Apply(ops []mapwatch.Op) {
	if p.list == nil { // start finds these elements once there is a list
		p.Map.Apply(ops)
		return
	}
	p.start()
	before := make([]string, batchSize) // the ports of the elements that are overwritten, or ""
	// A needless pending port does no harm, and a lookup for each of many new elements would delay a takeover.
	why := portInserted
	if p.port.OfKey() && len(ops) > bulkWrite {
		why = portWritten
	}
	for batch := range slices.Chunk(ops, batchSize) {
		for i := range batch {
			if before[i] = p.held[string(batch[i].Key)]; before[i] == "" && (why == portInserted || batch[i].Delete) {
				before[i] = p.lookupPort(string(batch[i].Key))
			}
		}
		p.Map.Apply(batch)
		for i, op := range batch {
			if op.Err != nil {
				continue
			}
			was, is := before[i], ""
			if _, held := p.held[string(op.Key)]; op.Missing && !held { // a program has deleted it, and releases the port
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
		p.shared[port], p.sharers[w.key] = true, port
	}
	if other, removed := p.unverified[port]; removed && other != key && p.lookupPort(other) == port { // the list may have had the port twice
		p.shared[port], p.sharers[other] = true, port
	}
	p.share(port, key)
	if why == portFound || p.validation.inherits {
		p.validation.known[port] = true
	}
	p.markPending(port, key, why)
}

// share notes that an element uses a port, if other elements may use that port, too.
func (p *pool) share(port, key string) {
	if p.shared[port] {
		p.sharers[key] = port
	}
}

// release returns the port of an element that the agent has deleted to the list.
func (p *pool) release(port, key string) {
	w, pending := p.pending[port]
	delete(p.sharers, key)
	if p.unverified[port] == key {
		delete(p.unverified, port)
	}
	switch {
	case pending && w.inUse() && w.key != key: // another element has the port by now
	case pending || p.shared[port]: // the list may have the port, or a program may use it
		p.markPending(port, key, portReleased)
	default:
		p.push(port)
	}
}

// deleted notes that an element is gone from this host. If a timer of the agent has deleted it, no program
// releases its port. So the agent does, unless the list or another element has the port.
func (p *pool) deleted(key string) {
	shared, isShared := p.sharers[key]
	delete(p.sharers, key)
	if port, timed := p.timed[key]; timed {
		delete(p.timed, key)
		p.shared[port] = true
		p.release(port, key)
	} else if w, pending := p.pending[shared]; isShared && pending { // the port may reach the list only now
		w.from, w.twice, w.missing = p.rotated, true, false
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

// push adds a port to the list, unless the list never had it.
func (p *pool) push(port string) {
	if !p.validation.known[port] {
		return
	}
	if p.err = p.list.Push([]byte(port)); errors.Is(p.err, mapwatch.ErrFull) { // the list has all ports
		p.err = nil
	}
}

func (p *pool) pop(from mapwatch.FreeList) (port []byte, err error) {
	if port, err = from.Pop(); err == nil {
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

// start allocates the ports of the elements that exist already, once for each list. An earlier run may have been
// killed after it had written them, or had no option "free", or the program has created a new list.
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
	if p.started = p.err == nil; !p.started {
		return
	}
	p.rotateAll(ignorePort)
	p.err = errors.Join(p.err, p.eachPort(func(port, _ string) { p.validation.known[port] = true })) // programs have continued
}

// maintain takes the first step of a rotation that resolves the pending ports. All steps overrun the budget by at most one.
func (p *pool) maintain(budget time.Duration) {
	if p.validation.failed {
		return
	}
	if p.list != nil && errors.Is(p.list.Current(), mapwatch.ErrGone) {
		p.list.Close() // before open, or two maps would have one name
		p.list = nil
	}
	if p.list == nil {
		if p.err = p.open(); p.err != nil {
			return
		}
	}
	p.start()
	p.verify()
	p.list.removeNext(p)
	p.rotation.budget, p.rotation.until = budget, math.MaxInt // A small list can pass several times in the first step.
	until := p.rotated + p.list.Shape().MaxEntries
	p.step()
	p.rotation.until = until
}

// On standby, the connections of the active host are held in the store. Their ports leave the list all the same, as
// if the elements were in the kernel map. So when traffic arrives, the next ports are free, however many
// connections there are, and even before the command to take over.

// follow allocates the ports of entries that are newly held. It releases those of entries that were deleted,
// also by a timer.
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

// holdAll catches up with entries that became held, or ceased to be, without a change: the role has changed, the
// agent has just started, or a program has deleted elements on standby.
func (p *pool) holdAll(v view) {
	if p.list == nil || p.validation.failed || !v.Live || v.Held == len(p.held) {
		return
	}
	filled, waiting := v.Filled(), make(map[string]bool)
	for slot := range v.Store.Slots() {
		held, queued := v.Waiting(slot) // queued: a takeover is in progress
		if !held && !queued {
			continue
		}
		e, _ := v.Store.At(slot)
		key := v.HostKey(e.Key)
		if waiting[string(key)] = !e.Deleted; !queued {
			p.hold(string(key), p.port.in(key, v.HostValue(e.Value)), filled)
		}
	}
	for key := range p.held {
		if !waiting[key] {
			p.endHold(key)
		}
	}
}

// hold notes that an entry is held. isNew says that the list should have its port. Until the map is filled, an
// earlier run may have removed that port.
func (p *pool) hold(key, port string, isNew bool) {
	if was, held := p.held[key]; held && was == port {
		return
	}
	p.unhold(key)
	switch p.held[key] = port; {
	case port == "":
	case isNew:
		p.allocate(port, key, portInserted)
	default:
		p.allocate(port, key, portFound)
	}
}

// endHold is unhold if the kernel map may have the element: an earlier run has written it, or it is an older version. Whoever
// deletes that element releases the port.
func (p *pool) endHold(key string) {
	port := p.held[key]
	if delete(p.held, key); port != "" && p.lookupPort(key) != port {
		p.release(port, key)
	}
}

// unhold notes that an entry is no longer held, and that the kernel map does not have it.
func (p *pool) unhold(key string) {
	port := p.held[key]
	if delete(p.held, key); port != "" {
		p.release(port, key)
	}
}
