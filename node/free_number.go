package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/schema"
)

// Some programs have no list of free ports. They count up: a number says which port is next, and after
// the highest one they begin again at the lowest. Each host has a number of its own, which knows nothing
// of the ports that connections of other hosts use.
//
// So with MapOptions.Free, the agent looks which ports the entries of the map use. If the next ones are in
// use, it moves the number to the middle of the longest stretch of free ports. That leaves other hosts,
// which count up behind it, room to go on. It follows from entries and number alone, so it does not matter
// how the number got where it is: by another host's connections, by a daemon that writes it anew at its
// start, or because the program has begun again.
//
// A program that never begins again hands out each number once. Then the number only moves up, past all
// that are in use.
//
// HAZARD: two hosts give out the same port before either has heard of the other's connection. That takes
// numbers near each other, so it can happen when the first connections begin, and again and again if the
// programs never begin again.

// numberPorts is a kernel map whose elements use ports that a number gives out. A map can have many numbers,
// such as one for each subscriber. Only the owner uses it.
type numberPorts struct {
	mapwatch.Map // in host form
	kernel       mapwatch.Kernel
	option.Allocator
	port   portOf
	holder *schema.Reference // the key of the element with the number; nil: an array has it at index 0
	list   mapwatch.Map      // has the numbers; nil: there is none at present
	number schema.Counter
	adder  mapwatch.Window // moves a number that never goes back; nil: it is written instead
	ports  [2]portBound
	runs   map[string]freeRun // by key in list
	due    map[string]bool    // keys in list: these numbers may have to move
	begun  bool               // all elements were looked at since list was opened
	again  int64              // boot: not earlier, so that it takes at most a part of the time, see freeShare
	proof  numberProof
	err    error // why numbers may lead to ports in use
}

// portBound is the lowest or highest port of a number: always the same, or a member beside the number.
type portBound struct {
	port   uint64
	member *schema.Reference
}

func (b portBound) in(element []byte) uint64 {
	if b.member == nil {
		return b.port
	}
	return numberIn(b.member.Append(nil, nil, element))
}

// numberIn reads a number of 1, 2, 4 or 8 bytes, or of others as far as they go.
func numberIn(b []byte) uint64 {
	var all [8]byte
	if binary.NativeEndian.Uint16([]byte{1, 0}) == 1 {
		copy(all[:], b)
	} else {
		copy(all[max(0, 8-len(b)):], b)
	}
	return binary.NativeEndian.Uint64(all[:])
}

// withNumber returns m with a number, or with many.
func (n *inventory) withNumber(c MapConfig, m mapwatch.Map, p option.Allocator, port portOf) (mapwatch.Map, error) {
	if size := port.Bytes(); size > 8 {
		return nil, fmt.Errorf("%w: a port of %d bytes is no number: name only its own bytes", ErrConfig, size)
	}
	f := &numberPorts{Map: m, kernel: n.kernel, Allocator: p, port: port}
	if p.Of != "" {
		key, value, err := option.HostTypes(c, m)
		if err == nil {
			f.holder, err = schema.CompileReference(p.Of, key, value)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
	}
	if f.err = f.open(c.Types); f.err != nil && !errors.Is(f.err, mapwatch.ErrNotFound) { // else it may come
		return nil, f.err
	}
	return f, nil
}

// open opens the map that has the numbers.
func (f *numberPorts) open(types string) error {
	list, err := f.kernel.Open(f.Target)
	if err != nil {
		return err
	}
	shape := list.Shape()
	key, value := list.Layouts()
	if fromKey, fromValue, err := option.FileTypes(types, shape); types != "" && err == nil { // the file may lack this map
		key, value = fromKey, fromValue
	}
	if err := f.find(shape, key, value); err != nil {
		list.Close()
		return fmt.Errorf("%w: %s: %w", ErrConfig, f.Target, err)
	}
	if f.number.Bytes < shape.ValueBytes {
		if err := list.InPlace(value); err != nil { // else what the program writes beside it could get lost
			list.Close()
			return err
		}
	}
	if f.To == "" && f.number.Bytes >= 4 && f.number.At%f.number.Bytes == 0 {
		c := mapwatch.Counter(f.number)
		if f.adder, err = list.Window(c, []mapwatch.Counter{c}, value); err != nil { // docs/free-ports.md says what then
			f.adder = nil
		}
	}
	f.list, f.begun, f.proof = list, false, numberProof{}
	f.runs, f.due = make(map[string]freeRun), make(map[string]bool)
	return nil
}

// find finds the number and its ports in the types of list.
func (f *numberPorts) find(shape mapwatch.Shape, key, value layout.Layout) error {
	switch {
	case shape.CPUs > 0:
		return errors.New("it has a number for each CPU, so your program gives each CPU ports of its own: leave free out")
	case f.holder == nil && !shape.IsArray():
		return errors.New("it has many elements: say which one has the number of a port, such as: of value.client")
	case f.holder != nil && f.holder.Bytes() != shape.KeyBytes:
		return fmt.Errorf("its keys have %d bytes, and %s has %d", shape.KeyBytes, f.Of, f.holder.Bytes())
	}
	in := func(text string) (*schema.Reference, error) {
		return schema.CompileReference(text, schema.Type{Bytes: shape.KeyBytes, Layout: key}, schema.Type{Bytes: shape.ValueBytes, Layout: value})
	}
	number, err := in(cmp.Or(f.At, "value"))
	if err != nil {
		return err
	}
	at, size, is := number.InValue()
	if !is || !slices.Contains([]int{1, 2, 4, 8}, size) {
		return errors.New("say where in its values the number is, such as: at value.next_port")
	}
	f.number = schema.Counter{At: at, Bytes: size}
	for i, text := range []string{f.From, cmp.Or(f.To, strconv.FormatUint(math.MaxUint64, 10))} {
		if f.ports[i].port, err = strconv.ParseUint(text, 10, 64); err == nil {
			if port := f.ports[i].port; port != math.MaxUint64 && port>>(8*size) != 0 {
				return fmt.Errorf("the number has %d bytes, so it never is %d: write ports that your program gives out", size, port)
			}
			continue
		}
		if f.ports[i].member, err = in(text); err != nil {
			return err
		}
	}
	return nil
}

// Close implements mapwatch.Map.
func (f *numberPorts) Close() error {
	return errors.Join(f.closeList(), f.Map.Close())
}

func (f *numberPorts) closeList() (err error) {
	if f.adder != nil {
		err = f.adder.Close()
	}
	if f.list != nil {
		err = errors.Join(err, f.list.Close())
	}
	f.list, f.adder = nil, nil
	return err
}

// element returns the element that has a number; nil: there is none.
func (f *numberPorts) element(key string) []byte {
	value, err := f.list.Lookup([]byte(key))
	if shape := f.list.Shape(); errors.Is(err, mapwatch.ErrNotFound) && shape.IsArray() { // it has zeros
		return make([]byte, shape.ValueBytes)
	}
	return value
}

func (f *numberPorts) load(element []byte) uint64 {
	return numberIn(element[f.number.At:][:f.number.Bytes])
}

func (f *numberPorts) store(element []byte, number uint64) {
	switch to := element[f.number.At:]; f.number.Bytes {
	case 1:
		to[0] = byte(number)
	case 2:
		binary.NativeEndian.PutUint16(to, uint16(number))
	case 4:
		binary.NativeEndian.PutUint32(to, uint32(number))
	default:
		binary.NativeEndian.PutUint64(to, number)
	}
}

// keyOf returns the key in list of the number that gives out the port of an entry, and the port. is: it has one.
func (f *numberPorts) keyOf(t *translated, e crdt.Entry) (holder string, port uint64, is bool) {
	key, value := t.showKey(e.Key), t.showValue(e.Value)
	if !f.port.when.Holds(key, value) {
		return "", 0, false
	}
	if f.holder == nil {
		holder = f.only()
	} else {
		holder = string(f.holder.Append(nil, key, value))
	}
	return holder, numberIn(f.port.Append(nil, key, value)), true
}

// noteNumbers looks at entries that have won, and moves numbers that would give out their ports soon.
func (n *owner) noteNumbers(b *binding, saved []crdt.Slot) {
	for _, f := range b.numberPorts() {
		n.noteNumber(b, f, saved)
	}
}

func (n *owner) noteNumber(b *binding, f *numberPorts, saved []crdt.Slot) {
	if f.list == nil || !f.begun || f.proof.failed {
		return
	}
	t := b.translation()
	for _, slot := range saved {
		e, known := b.Store.At(slot)
		if !known || e.Deleted || e.Version.Member == n.config.Node {
			continue
		}
		key, port, is := f.keyOf(t, e)
		if !is {
			continue
		}
		r, known := f.runs[key]
		if !known {
			f.due[key] = true
			continue
		}
		if ahead := r.distance(r.from, port); r.has(port) && ahead < r.free {
			r.free = ahead
			f.follow(key, r, f.element(key))
		}
	}
	n.moveNumbers(b, f)
}

// tendNumbers looks each second whether programs have come near to ports in use, or begun anew. It follows a
// program that makes a new map for its numbers.
func (n *owner) tendNumbers(b *binding) {
	for _, f := range b.numberPorts() {
		n.tendNumber(b, f)
	}
}

func (n *owner) tendNumber(b *binding, f *numberPorts) {
	if f.proof.failed || b.stage != live {
		return
	}
	if f.list != nil && errors.Is(f.list.Current(), mapwatch.ErrGone) {
		f.closeList() // before open, or two maps would have one name
	}
	if f.list == nil {
		if f.err = f.open(b.Types); f.err != nil {
			return
		}
	}
	if f.err = n.numbersStay(b, f); f.err != nil {
		return
	}
	if !f.begun {
		t := b.translation()
		for e := range b.Store.All() {
			if e.Deleted {
				continue
			}
			if key, _, is := f.keyOf(t, e); is {
				f.due[key] = true
			}
		}
		if f.begun = true; f.holder == nil {
			f.due[f.only()] = true
		}
	}
	began := n.kernel.Now()
	if began < f.again {
		return
	}
	there := make(map[string]freeRun, len(f.runs))
	f.err = f.eachNumber(func(key string, element []byte) {
		if r, known := f.runs[key]; known {
			f.follow(key, r, element)
			there[key] = f.runs[key]
		}
	})
	if f.err == nil {
		f.runs = there // without those of subscribers that are gone
	}
	if n.proveNumber(b, f); !f.proof.failed {
		n.moveNumbers(b, f)
	}
	f.rest(began)
}

// rest keeps what began at a time (boot) from taking more than its part of the time. What took longer than a tick stood
// still.
func (f *numberPorts) rest(began int64) {
	end := f.kernel.Now()
	f.again = end + freeShare*min(end-began, int64(tick))
}

// follow notes where a program has come to. If it is near a port in use, the number is due.
func (f *numberPorts) follow(key string, r freeRun, element []byte) {
	if element != nil {
		r = r.at(f.load(element), f.kernel.Now())
	}
	if f.runs[key] = r; r.free <= r.few || element == nil {
		f.due[key] = true
	}
}

// eachNumber passes the elements that have the numbers.
func (f *numberPorts) eachNumber(fn func(key string, element []byte)) error {
	if f.holder == nil {
		key := f.only()
		fn(key, f.element(key))
		return nil
	}
	shape := f.list.Shape()
	return f.list.Scan(context.Background(), func(keys, values []byte, n int) error {
		for i := range n {
			fn(string(keys[i*shape.KeyBytes:][:shape.KeyBytes]), values[i*shape.ValueBytes:][:shape.ValueBytes])
		}
		return nil
	})
}

// only returns the key of the only number, in an array.
func (f *numberPorts) only() string { return string(make([]byte, f.list.Shape().KeyBytes)) }

// numbersStay returns an error if the numbers are replicated. Then those of one host would lead the
// others to the same ports.
func (n *owner) numbersStay(b *binding, f *numberPorts) error {
	id := f.list.Shape().ID
	for o := range n.withKernel() {
		if !slices.Contains(o.kernel.ids(), id) {
			continue
		}
		if t := o.translation(); t != nil {
			keep := t.schema.Value.Keep(nil, make([]byte, t.schema.Value.Bytes()), nil)
			if !slices.ContainsFunc(keep[f.number.At:][:f.number.Bytes], func(b byte) bool { return b != 0xff }) {
				continue
			}
		}
		return fmt.Errorf("map %s has the number of the next port, which each host needs for itself: leave that map out, or write there, in fields, %s: local initial", o.Name, cmp.Or(f.At, "value"))
	}
	return nil
}

// moveNumbers moves the numbers that are due, unless that has just taken long.
func (n *owner) moveNumbers(b *binding, f *numberPorts) {
	began := n.kernel.Now()
	if len(f.due) == 0 || began < f.again {
		return
	}
	t, used := b.translation(), make(map[string][]uint64, len(f.due))
	for e := range b.Store.All() {
		if e.Deleted {
			continue
		}
		if key, port, is := f.keyOf(t, e); is && f.due[key] {
			used[key] = append(used[key], port)
		}
	}
	due := f.due
	f.due = make(map[string]bool)
	known := n.upto // until then, the store has all connections that programs have begun
	if mode, _ := n.captureOf(b); mode == mapwatch.ModeScan {
		known = b.readFrom
	}
	f.move(due, used, known)
	f.rest(began)
}

// move looks at numbers, and moves them away from ports in use. Those that it moves stay due. used has
// the ports of all connections that programs began before a time (boot).
func (f *numberPorts) move(due map[string]bool, used map[string][]uint64, before int64) {
	var ops []mapwatch.Op
	var adds []mapwatch.WindowOp
	for key := range due {
		element := f.element(key)
		if element == nil {
			delete(f.runs, key)
			continue
		}
		ports := portRange{f.ports[0].in(element), f.ports[1].in(element)}
		if ports.high < ports.low || ports.high == 0 { // there are none yet
			delete(f.runs, key)
			continue
		}
		is := f.load(element)
		var last freeRun
		if known, ok := f.runs[key]; ok && !ports.endless() {
			last = known.at(is, f.kernel.Now())
		}
		slices.Sort(used[key])
		r := ports.place(is, slices.Clone(used[key]))
		if lately := last.lately(before, f.Map.Shape().MaxEntries); len(lately) > 0 {
			inUse := append(lately, used[key]...)
			slices.Sort(inUse)
			if all := ports.place(is, inUse); all.free > 0 { // else it has gone round in that time
				r = all
			}
		}
		r.given = last.given
		if f.runs[key] = r; r.from == is {
			continue
		}
		if r.from>>(8*f.number.Bytes) != 0 {
			f.err = fmt.Errorf("a connection has port %d, and %s can hold no higher one: if your program begins again after the highest port, say which one that is, such as from 1024 to 65535", r.from-1, f.Target)
			continue
		}
		f.proof.begun = false
		if f.adder != nil { // a program that counts at the same time gives out no port twice
			adds = append(adds, mapwatch.WindowOp{Key: []byte(key), Add: []uint64{r.from - is}, Counts: make([]uint64, 1)})
			continue
		}
		op := mapwatch.Op{Key: []byte(key), Value: element}
		if f.number.Bytes < len(element) {
			op.Keep = bytes.Repeat([]byte{0xff}, len(element))
			clear(op.Keep[f.number.At:][:f.number.Bytes])
		}
		f.store(element, r.from)
		ops = append(ops, op)
	}
	if len(adds) > 0 {
		f.adder.Add(adds)
	}
	for _, op := range adds {
		f.due[string(op.Key)] = true
		if op.Err != nil && !errors.Is(op.Err, mapwatch.ErrNotFound) { // else the subscriber is gone
			f.err = op.Err
		}
	}
	if len(ops) > 0 {
		f.list.Apply(ops)
	}
	for _, op := range ops {
		f.due[string(op.Key)] = true // a program that does not count atomically may just have undone it
		if op.Err != nil {
			f.err = op.Err
		}
	}
}
