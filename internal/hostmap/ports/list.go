package ports

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// portList is the kernel map in which a program keeps its free ports: a portQueue, a portStack or a
// portSet.
type portList interface {
	Shape() mapwatch.Shape // ValueBytes is the size of a port.
	Push(port []byte) error
	Current() error
	Close() error

	// markedPending tells the list that a port may have to be removed from it or returned to it.
	markedPending(port string)
	// removeNext removes ports in use from the part of the list that programs allocate from next.
	removeNext(p *pool)
	// rotate visits at least the given number of free ports, and calls passed for each. It removes
	// the ports that are in use, and puts back the released ports that are missing from the list.
	rotate(p *pool, ports int, passed func(port string))
}

// openList opens a list of free ports. target and at come from option.Allocator, and of describes
// the map that uses the ports.
func openList(kernel mapwatch.Kernel, target, at string, of mapwatch.Shape) (portList, error) {
	list, err := kernel.FreeList(target)
	if err == nil && at != "" {
		list, err = portsAt(list, at)
	}
	switch {
	case err == nil && list.Shape().Type == mapwatch.TypeStack:
		return portStack{list}, nil
	case err == nil:
		return portQueue{list}, nil
	case !errors.Is(err, mapwatch.ErrType):
		return nil, err
	}
	wrong := fmt.Errorf("%w: %s is no list of ports: name the queue, stack, hash map or array from which your program takes free ones. If it has the number of the next port, say which ports there are, such as from 1024 to 65535", option.ErrConfig, target)
	if at != "" {
		return nil, wrong
	}
	m, err := kernel.Open(target)
	if errors.Is(err, mapwatch.ErrType) {
		return nil, wrong
	} else if err != nil {
		return nil, err
	}
	shape := m.Shape()
	if shape.Type != mapwatch.TypeHash && shape.Type != mapwatch.TypeArray || shape.MaxEntries == 1 || shape.ID == of.ID {
		m.Close()
		return nil, wrong
	}
	return &portSet{Map: m, values: make(map[string][]byte), usual: make([]byte, shape.ValueBytes)}, nil
}

// portQueue is a first-in, first-out portList.
type portQueue struct{ mapwatch.FreeList }

func (portQueue) markedPending(string) {}

// removeNext pops ports until the head of the queue is not in use. If the queues of two hosts
// started in the same order, the ports that the other host has just allocated are at the head.
func (q portQueue) removeNext(p *pool) {
	for len(p.pending) > 0 {
		next, err := q.Next()
		if err != nil || !p.mayBeInUse(string(next)) {
			return
		}
		next, err = p.pop(q)
		if err != nil {
			return
		}
		if !p.remove(string(next)) { // A program took the peeked port first.
			p.push(string(next))
		}
	}
}

// rotate pops ports from the head of the queue and pushes the free ones back. It stops early when the
// ports that it pushed first reappear, because a queue often has far fewer ports than its capacity.
func (q portQueue) rotate(p *pool, ports int, passed func(port string)) {
	// The set "first" remembers the first ports that were pushed back, and "again" counts how many
	// of them were popped again in a row. One such port does not prove that the whole queue has
	// been read, because the queue may hold that port twice.
	first := make(map[string]bool)
	again := 0
	for range ports {
		next, err := p.pop(q)
		if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
			p.err = err
			return
		}
		port := string(next)
		again++
		if !first[port] {
			again = 0
		}
		if err == nil && !p.pass(port, passed) {
			p.push(port)
			if len(first) < batchSize {
				first[port] = true
			}
		}
		if err != nil || again == batchSize/2 { // The whole queue has been seen.
			p.rotated += q.Shape().MaxEntries
			break
		}
		p.rotated++
	}
	p.resolve()
}

// portStack is a last-in, first-out portList. It cannot be rotated, because a pushed port is popped
// next. So the agent "digs": it pops the free ports that lie above the pending ones, and then
// pushes them back in their original order.
//
// The agent seldom digs deep. It releases ports in the same order as the other host's program, so the
// two stacks stay alike, and a port that the other host allocates is near the top of the local stack.
type portStack struct{ mapwatch.FreeList }

func (portStack) markedPending(string) {}

// dig pops ports while more returns true, and reports whether it reached the bottom of the stack.
// It then pushes back the ports for which stays returns true.
func (s portStack) dig(p *pool, more func(held int) bool, stays func(port string) bool) (empty bool) {
	var held []string
	for most := 2 * s.Shape().MaxEntries; most > 0 && more(len(held)); most-- { // Programs keep pushing, so bound the loop.
		next, err := p.pop(s)
		empty = errors.Is(err, mapwatch.ErrNotFound)
		if err != nil {
			if !empty {
				defer func() { p.err = err }() // Deferred, because push overwrites p.err.
			}
			break
		}
		if stays(string(next)) {
			held = append(held, string(next))
		}
	}
	for _, port := range slices.Backward(held) {
		p.push(port)
	}
	return empty
}

// removeNext removes the ports in use from the top of the stack. It searches past up to batchSize
// free ports, because the other host's connections do not arrive in the exact order in which they
// took their ports.
func (s portStack) removeNext(p *pool) {
	s.dig(p, func(held int) bool { return held < batchSize && len(p.pending) > 0 }, func(port string) bool { return !p.remove(port) })
}

// rotate pops the whole stack, whatever number of ports is requested, and pushes back the ports
// that stay free.
func (s portStack) rotate(p *pool, _ int, passed func(port string)) {
	if s.dig(p, func(int) bool { return true }, func(port string) bool { return !p.pass(port, passed) }) {
		p.rotated += s.Shape().MaxEntries
		p.resolve()
	}
}

// partList adapts a queue or stack whose elements contain more than the port, such as a use count,
// and exposes only the ports. Push restores the other bytes as they were popped, or writes zeros if
// a program popped the port.
type partList struct {
	mapwatch.FreeList
	from, to int               // the port's byte range within an element
	popped   map[string][]byte // the whole popped elements, by port
}

// portsAt wraps a list whose elements store the port in the given byte range. After an error, list
// is closed.
func portsAt(list mapwatch.FreeList, at string) (mapwatch.FreeList, error) {
	if r, err := schema.CompileReference(at, schema.Type{}, schema.Type{Bytes: list.Shape().ValueBytes}); err == nil {
		if from, size, ok := r.InValue(); ok {
			return &partList{list, from, from + size, make(map[string][]byte)}, nil
		}
	}
	list.Close()
	return nil, fmt.Errorf("%w: at %s: name the bytes of the port among the %d of an element there, such as value[0:2]", option.ErrConfig, at, list.Shape().ValueBytes)
}

func (l *partList) Shape() mapwatch.Shape {
	shape := l.FreeList.Shape()
	shape.ValueBytes = l.to - l.from
	return shape
}

func (l *partList) Next() ([]byte, error) {
	element, err := l.FreeList.Next()
	if err != nil {
		return nil, err
	}
	return element[l.from:l.to], nil
}

func (l *partList) Pop() ([]byte, error) {
	element, err := l.FreeList.Pop()
	if err != nil {
		return nil, err
	}
	port := element[l.from:l.to]
	l.popped[string(port)] = bytes.Clone(element)
	return port, nil
}

func (l *partList) Push(port []byte) error {
	element := l.popped[string(port)]
	delete(l.popped, string(port))
	if element == nil {
		element = make([]byte, l.FreeList.Shape().ValueBytes)
		copy(element[l.from:], port)
	}
	return l.FreeList.Push(element)
}

// portSet is a portList in a map whose keys are ports. A hash map contains only the free ports. An
// array contains all ports, and the free ones have the value zero. A set needs no rotation, because
// each pending port can be looked up.
type portSet struct {
	mapwatch.Map
	values map[string][]byte // for a hash map, the values of the ports that the agent has removed
	usual  []byte            // a sample value, used for ports that a previous agent process removed
	writes []mapwatch.Op     // the writes that wait for flush
	fresh  []string          // ports that the next removeNext must look up, because they may be in use
}

func (s *portSet) Shape() mapwatch.Shape {
	shape := s.Map.Shape()
	shape.KeyBytes, shape.ValueBytes = 0, shape.KeyBytes
	return shape
}

// Push queues the release of a port until the next flush.
func (s *portSet) Push(port []byte) error {
	op := mapwatch.Op{Key: bytes.Clone(port), Delete: s.Shape().IsArray()}
	if !op.Delete {
		op.Value = s.values[string(port)]
		if op.Value == nil {
			op.Value = s.usual
		}
		delete(s.values, string(port))
	}
	s.writes = append(s.writes, op)
	return nil
}

func (s *portSet) Close() error { return errors.Join(s.flush(), s.Map.Close()) }

func (s *portSet) markedPending(port string) { s.fresh = append(s.fresh, port) }

func (s *portSet) removeNext(p *pool) {
	slices.Sort(s.fresh)
	inUse := slices.DeleteFunc(slices.Compact(s.fresh), func(port string) bool { return !p.mayBeInUse(port) })
	s.take(p, inUse, func(port string) { p.remove(port) })
}

// rotate looks up each port that may have to be removed or returned, and corrects the set. It lists
// the other free ports only if the caller requests at least as many ports as the map can hold.
func (s *portSet) rotate(p *pool, ports int, passed func(port string)) {
	p.err = s.flush()
	if ports >= s.Shape().MaxEntries && p.err == nil {
		p.err = s.each(func(port string) {
			p.validation.known[port] = true
			passed(port)
		})
	}
	s.take(p, slices.Collect(maps.Keys(p.pending)), func(port string) { p.setAside(port, p.pending[port]) })
	if p.err == nil {
		p.rotated += s.Shape().MaxEntries
		p.resolve()
		p.err = cmp.Or(s.flush(), p.err)
	}
}

// take marks ports as used, and calls took for each one that was free.
func (s *portSet) take(p *pool, ports []string, took func(port string)) {
	s.fresh = nil
	if err := s.flush(); err != nil {
		p.err = err
		return
	}
	var ops []mapwatch.Op
	shape := s.Map.Shape()
	used := append([]byte{1}, make([]byte, shape.ValueBytes-1)...) // all supported machines are little-endian
	for _, port := range ports {
		key := []byte(port)
		switch value, err := s.Lookup(key); {
		case !shape.IsArray() && err == nil:
			s.values[port] = value
			s.usual = value
			ops = append(ops, mapwatch.Op{Key: key, Delete: true})
		case shape.IsArray() && errors.Is(err, mapwatch.ErrNotFound) && int64(binary.NativeEndian.Uint32(key)) < int64(shape.MaxEntries):
			ops = append(ops, mapwatch.Op{Key: key, Value: used})
		}
	}
	p.err = cmp.Or(s.write(ops), p.err)
	for _, op := range ops {
		if op.Err == nil && !op.Missing { // Otherwise a program took the port first.
			port := string(op.Key)
			p.validation.known[port] = true
			took(port)
		}
	}
}

// each calls fn with each free port.
func (s *portSet) each(fn func(port string)) error {
	shape := s.Map.Shape()
	present := make(map[string]bool)
	err := scan.Elements(context.Background(), s.Map, func(key, value []byte) {
		if len(present) == 0 {
			s.usual = bytes.Clone(value)
		}
		present[string(key)] = true
	})
	if err != nil || !shape.IsArray() {
		for port := range present {
			fn(port)
		}
		return err
	}
	for i := range uint32(shape.MaxEntries) { // A scan skips all-zero array elements.
		if port := string(binary.NativeEndian.AppendUint32(nil, i)); !present[port] {
			fn(port)
		}
	}
	return nil
}

// flush writes the pushed ports in one batch.
func (s *portSet) flush() error {
	writes := s.writes
	s.writes = nil
	return s.write(writes)
}

func (s *portSet) write(ops []mapwatch.Op) error {
	if len(ops) > 0 {
		s.Apply(ops)
	}
	if at := slices.IndexFunc(ops, func(op mapwatch.Op) bool { return op.Err != nil }); at >= 0 {
		return ops[at].Err
	}
	return nil
}
