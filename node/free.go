package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Some programs keep their free ports in a queue (free_queue.go), a stack (free_stack.go) or a map (free_set.go). With MapOptions.Free,
// one law holds for each of them: who writes an element takes its port out of the queue, and who deletes the element gives it back.
// Programs do that for their own elements, and the agent for those that it writes and deletes.
//
// A port lies anywhere in the queue, and only the next one can be read. So the agent notes which ports are
// in doubt, and turns the queue: it takes ports out, and puts those back at the end that are not in doubt.
// Programs always find free ones. Once all of the queue has passed, the agent knows whether it had a port
// in doubt. Nothing has to outlive the agent.
//
// Two hosts may have given out one port. Then two elements here use it, and one of them ends. So before
// the agent gives such a port back, it looks whether another element has it. If the program gives it back,
// the agent takes it out again.
//
// HAZARD: the agent is killed after it has deleted elements and before it has given their ports back: at
// most freeStep, and those that are aside. These are lost until the program makes a new queue.
//
// HAZARD: two hosts have given out one port, to different clients, and the program ends one of these connections.
// If no other port is free, it can give out this one again before the agent has taken it out. If its CPU then stands still
// before it has inserted the element, for as long as the agent looks, the port is free although it is in use.

const (
	freeStep  = 64   // elements written at a time
	freeMany  = 1000 // elements written at once, as in a takeover
	freeShare = 20   // turning the queue takes at most this part of the time
	freeTurn  = 4096 // ports that pass between two looks at the clock
)

// portList is where a program has its free ports.
type portList interface {
	Shape() mapwatch.Shape // a port is a value
	Push(port []byte) error
	Current() error
	Close() error

	// doubted gets each port that comes into doubt.
	doubted(port string)
	// takeNext takes out the ports in use that programs would get next.
	takeNext(f *freePorts)
	// turn lets at least so many ports pass, and ends doubts. passed gets each of them.
	turn(f *freePorts, ports int, passed func(port string))
}

// freePorts is a kernel map whose elements use what is in a queue. Only the owner calls Apply.
type freePorts struct {
	mapwatch.Map // in host form
	kernel       mapwatch.Kernel
	target, at   string // see freeParts
	port         portOf
	turnedPort   portOf            // in the other byte order; its Reference is nil if it has none
	list         portList          // nil: there is none at present
	begun        bool              // see begin
	doubts       map[string]doubt  // by port
	held         map[string]string // ports of elements that wait for a takeover, by key, "" for those that have none here: see free_standby.go
	timed        map[string]string // ports of elements that a timer may end, by key; nil: there are no timers
	shared       map[string]bool   // ports that several elements may use
	sharers      map[string]string // these ports, by the keys of their elements
	taken        map[string]string // ports that were taken out, with the keys of their elements, until verify
	turned       int               // how many ports have passed
	pause        freePause
	proof        freeProof
	err          error // why the queue is not as it should be
}

// withQueue returns m with a queue.
func (n *inventory) withQueue(c MapConfig, m mapwatch.Map, p option.Allocator, port portOf) (mapwatch.Map, error) {
	f := &freePorts{Map: m, kernel: n.kernel, target: p.Target, at: p.At, port: port, held: make(map[string]string)}
	f.turnedPort, _ = compilePort(c, option.Allocator{Port: otherOrder(c, p.Port, m)}, m) // else there is no other one
	if c.Timer != 0 {
		f.timed = make(map[string]string)
	}
	if f.err = f.open(); f.err != nil && !errors.Is(f.err, mapwatch.ErrNotFound) { // else it may come
		return nil, f.err
	}
	f.proof.inherits = c.Apply == ApplyTakeover
	return f, nil
}

func (f *freePorts) open() error {
	list, err := openList(f.kernel, f.target, f.at, f.Map.Shape())
	if err != nil {
		return err
	}
	if has, want := f.port.Bytes(), list.Shape().ValueBytes; has != want {
		list.Close()
		return fmt.Errorf("%w: a port in %s has %d bytes, and the parts that make up a port have %d: add the padding, such as +0x0000, say where the port is, such as at value[0:2], or leave parts out", ErrConfig, f.target, want, has)
	}
	f.list, f.begun, f.proof = list, false, freeProof{known: make(map[string]bool)}
	f.doubts = make(map[string]doubt)
	f.taken, f.shared, f.sharers = make(map[string]string), make(map[string]bool), make(map[string]string)
	clear(f.held) // without a queue, no one noted what ended and began: holdAll and begin do it again
	clear(f.timed)
	return nil
}

// Close implements mapwatch.Map.
func (f *freePorts) Close() error {
	var err error
	if f.list != nil {
		for key := range f.held { // the next agent takes them out again
			f.release(key)
		}
		for range 3 { // a port can be taken out, turn out to be free, and be missing
			f.verify()
			f.takenOver()
		}
		err = f.list.Close()
	}
	return errors.Join(err, f.Map.Close())
}

// Apply implements mapwatch.Map.
func (f *freePorts) Apply(ops []mapwatch.Op) {
	if f.list == nil { // begin will find what is written until there is one
		f.Map.Apply(ops)
		return
	}
	f.begin()
	before := make([]string, freeStep) // the ports of the elements that are there; "": none
	// A doubt too many does no harm, and a lookup for each of many new elements would hold up a takeover.
	why := portInserted
	if f.port.OfKey() && len(ops) > freeMany {
		why = portWritten
	}
	for len(ops) > 0 {
		step := ops[:min(len(ops), freeStep)]
		ops = ops[len(step):]
		for i := range step {
			if before[i] = f.held[string(step[i].Key)]; before[i] == "" && (why == portInserted || step[i].Delete) {
				before[i] = f.portOf(string(step[i].Key))
			}
		}
		f.Map.Apply(step)
		for i, op := range step {
			was, is := before[i], ""
			if _, waited := f.held[string(op.Key)]; op.Missing && !waited { // a program has deleted it, and gives the port back
				was = ""
			}
			if op.Err == nil {
				delete(f.held, string(op.Key))
				delete(f.timed, string(op.Key))
			}
			if !op.Delete {
				is = f.port.in(op.Key, op.Value)
			}
			if f.timed != nil && op.Err == nil && is != "" {
				f.timed[string(op.Key)] = is
			}
			if op.Err != nil || was == is {
				continue
			}
			if was != "" {
				f.giveBack(was, op.Key)
			}
			if is != "" {
				f.use(is, string(op.Key), why)
			}
		}
	}
	f.takeNext()
}

// use notes that the agent has written an element with this port.
func (f *freePorts) use(port, key string, why portEvent) {
	if d, doubted := f.doubts[port]; doubted && d.inUse() && d.key != key {
		f.shared[port], f.sharers[d.key] = true, port
	}
	f.share(port, key)
	if why == portFound || f.proof.inherits {
		f.proof.known[port] = true
	}
	f.doubt(port, key, why)
}

// share notes that an element uses a port, if others may use that, too.
func (f *freePorts) share(port, key string) {
	if f.shared[port] {
		f.sharers[key] = port
	}
}

// giveBack gives back the port of an element that the agent has deleted.
func (f *freePorts) giveBack(port string, key []byte) {
	d, doubted := f.doubts[port]
	delete(f.sharers, string(key))
	if f.taken[port] == string(key) {
		delete(f.taken, port)
	}
	switch {
	case doubted && d.inUse() && d.key != string(key): // another element has it by now
	case doubted || f.shared[port]: // the queue may have it, or a program use it
		f.doubt(port, string(key), portGiven)
	default:
		f.push(port)
	}
}

// ended is called for each element that has ended on this host. If a timer of the agent did that, no program
// gives its port back. So the agent does, unless the queue or another element has it.
func (f *freePorts) ended(key string) {
	shared, is := f.sharers[key]
	delete(f.sharers, key)
	if port, was := f.timed[key]; was {
		delete(f.timed, key)
		f.shared[port] = true
		f.giveBack(port, []byte(key))
	} else if d, doubted := f.doubts[shared]; is && doubted { // its port may come only now
		d.from, d.again, d.missing = f.turned, true, false
		f.doubts[shared] = d
	} else if is {
		f.doubt(shared, key, portReturned)
	}
}

// portOf returns the port that the element of a key uses; "" if there is none.
func (f *freePorts) portOf(key string) string {
	if port, waits := f.held[key]; waits {
		return port
	}
	if !f.port.when.InKey([]byte(key)) {
		return ""
	}
	value, err := f.Map.Lookup([]byte(key))
	if err != nil {
		return ""
	}
	return f.port.in([]byte(key), value)
}

func (f *freePorts) push(port string) {
	if !f.proof.known[port] {
		return
	}
	if f.err = f.list.Push([]byte(port)); errors.Is(f.err, mapwatch.ErrFull) { // it has all ports
		f.err = nil
	}
}

func (f *freePorts) pop(from mapwatch.FreeList) (port []byte, err error) {
	if port, err = from.Pop(); err == nil {
		f.proof.known[string(port)] = true
	}
	return port, err
}

func (f *freePorts) takeNext() { f.list.takeNext(f) }

// takeOut reports whether a port that has come out of the list stays out, because it may be in use.
func (f *freePorts) takeOut(port string) bool {
	switch d, doubted := f.doubts[port]; {
	case !doubted || d.why == portGiven:
		return false
	case d.again || d.why == portReturned:
		f.setAside(port, d)
	default:
		f.takenOut(port)
	}
	return true
}

// pass reports whether a port that passes stays out until its doubt ends. So if it was there twice, it comes back once.
func (f *freePorts) pass(port string, passed func(port string)) bool {
	passed(port)
	d, doubted := f.doubts[port]
	if doubted {
		f.setAside(port, d)
	}
	return doubted
}

// turnOnce lets all ports pass. That ends each doubt, but for ports that neither the queue nor an element has.
func (f *freePorts) turnOnce(passed func(port string)) {
	f.list.turn(f, f.list.Shape().MaxEntries, passed)
}

func ignorePort(string) {}

// eachPort calls fn with the port and the key of each element.
func (f *freePorts) eachPort(fn func(port, key string)) error {
	for key, port := range f.held {
		if port != "" {
			fn(port, key)
		}
	}
	shape := f.Map.Shape()
	return f.Map.Scan(context.Background(), func(keys, values []byte, n int) error {
		for i := range n {
			key, value := keys[i*shape.KeyBytes:][:shape.KeyBytes], values[i*shape.ValueBytes:][:shape.ValueBytes]
			if port := f.port.in(key, value); port != "" {
				fn(port, string(key))
			}
		}
		return nil
	})
}

// begin looks at the elements that are there already. An earlier run may have been killed after it had
// written them, or had no Free, or the program has made a new queue.
func (f *freePorts) begin() {
	if f.begun {
		return
	}
	f.err = f.eachPort(func(port, key string) {
		f.use(port, key, portFound)
		if f.timed != nil {
			f.timed[key] = port
		}
	})
	if f.begun = f.err == nil; !f.begun {
		return
	}
	f.turnOnce(ignorePort)
	f.err = errors.Join(f.err, f.eachPort(func(port, _ string) { f.proof.known[port] = true })) // programs have gone on
}

// freeQueues are those of one map.
type freeQueues []*freePorts

// takenOver takes the ports in use out of the queues at once.
func (all freeQueues) takenOver() {
	for _, f := range all {
		f.sweep()
	}
}

// tend does each second what is left to do.
func (all freeQueues) tend() {
	for _, f := range all {
		f.tend(tick / freeShare / time.Duration(len(all)))
		f.pause.doubts = min(f.pause.doubts, len(f.doubts)) // or the next ones would not look like more
	}
}

func (f *freePorts) takenOver() {
	if f.list != nil && len(f.doubts) > 0 {
		f.turnOnce(ignorePort)
	}
}

// tend takes at most so long, or lets a few ports pass. It follows a program that makes a new queue.
func (f *freePorts) tend(most time.Duration) {
	if f.proof.failed {
		return
	}
	if f.list != nil && errors.Is(f.list.Current(), mapwatch.ErrGone) {
		f.list.Close() // before open, or two maps would have one name
		f.list = nil
	}
	if f.list == nil {
		if f.err = f.open(); f.err != nil {
			return
		}
	}
	f.begin()
	f.verify()
	f.takeNext()
	for began := time.Now(); len(f.doubts) > 0 && time.Since(began) < most; {
		if f.list.turn(f, min(freeTurn, f.list.Shape().MaxEntries), ignorePort); f.err != nil {
			return
		}
	}
}

// problem says why the list may have ports in use, or returns nil.
func (f *freePorts) problem() error {
	if f.err != nil {
		return fmt.Errorf("free: %w", f.err)
	}
	return f.misnamed()
}
