package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// portSet is a portList in a map whose keys are ports. A hash map has the free ones. An array has all, and the free ones are zero.
// Nothing has to pass here: the agent looks each port in doubt up.
type portSet struct {
	mapwatch.Map
	values map[string][]byte // of a hash map: what the ports had that the agent took out
	usual  []byte            // what one of them had, for those that an earlier run took out
	writes []mapwatch.Op     // for flush
	fresh  []string          // ports that have come into doubt since takeNext
}

// openList opens the list of free ports of a map. target and at are those of freeParts.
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
	wrong := fmt.Errorf("%w: %s is no list of ports: name the queue, stack, hash map or array from which your program takes free ones. If it has the number of the next port, say which ports there are, such as from 1024 to 65535", ErrConfig, target)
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

func (s *portSet) Shape() mapwatch.Shape {
	shape := s.Map.Shape()
	shape.KeyBytes, shape.ValueBytes = 0, shape.KeyBytes
	return shape
}

// Push gives a port back with the next flush.
func (s *portSet) Push(port []byte) error {
	op := mapwatch.Op{Key: bytes.Clone(port), Delete: s.Shape().IsArray()}
	if !op.Delete {
		if op.Value = s.values[string(port)]; op.Value == nil {
			op.Value = s.usual
		}
		delete(s.values, string(port))
	}
	s.writes = append(s.writes, op)
	return nil
}

// take takes ports out, and returns those that were free.
func (s *portSet) take(ports []string) (took []string, err error) {
	if err := s.flush(); err != nil {
		return nil, err
	}
	var ops []mapwatch.Op
	shape := s.Map.Shape()
	taken := append([]byte{1}, make([]byte, shape.ValueBytes-1)...) // all supported machines are little-endian
	for _, port := range ports {
		key := []byte(port)
		switch value, err := s.Lookup(key); {
		case !shape.IsArray() && err == nil:
			s.values[port], s.usual = value, value
			ops = append(ops, mapwatch.Op{Key: key, Delete: true})
		case shape.IsArray() && errors.Is(err, mapwatch.ErrNotFound) && int64(binary.NativeEndian.Uint32(key)) < int64(shape.MaxEntries):
			ops = append(ops, mapwatch.Op{Key: key, Value: taken})
		}
	}
	err = s.write(ops)
	for _, op := range ops {
		if op.Err == nil && !op.Missing { // else a program was faster
			took = append(took, string(op.Key))
		}
	}
	return took, err
}

// each calls fn with each free port.
func (s *portSet) each(fn func(port string)) error {
	shape, there := s.Map.Shape(), make(map[string]bool)
	err := s.Scan(context.Background(), func(keys, values []byte, n int) error {
		for key := range slices.Chunk(keys[:n*shape.KeyBytes], shape.KeyBytes) {
			there[string(key)] = true
		}
		if n > 0 {
			s.usual = bytes.Clone(values[:shape.ValueBytes])
		}
		return nil
	})
	if err != nil || !shape.IsArray() {
		for port := range there {
			fn(port)
		}
		return err
	}
	for i := range uint32(shape.MaxEntries) { // a scan leaves zeros out
		if port := string(binary.NativeEndian.AppendUint32(nil, i)); !there[port] {
			fn(port)
		}
	}
	return nil
}

// flush writes many ports by one call.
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

func (s *portSet) Close() error { return errors.Join(s.flush(), s.Map.Close()) }

// takeFrom takes ports out of a set, and calls fn with those that it had.
func (f *freePorts) takeFrom(s *portSet, ports []string, fn func(port string)) {
	took, err := s.take(ports)
	for _, port := range took {
		f.proof.known[port] = true
		fn(port)
	}
	f.err, s.fresh = cmp.Or(err, f.err), nil
}

func (s *portSet) doubted(port string) { s.fresh = append(s.fresh, port) }

func (s *portSet) takeNext(f *freePorts) {
	slices.Sort(s.fresh)
	inUse := slices.DeleteFunc(slices.Compact(s.fresh), func(port string) bool {
		d, doubted := f.doubts[port]
		return !doubted || d.why == portGiven
	})
	f.takeFrom(s, inUse, func(port string) { f.takeOut(port) })
}

// turn looks the ports in doubt up. The others pass only if all are asked for.
func (s *portSet) turn(f *freePorts, ports int, passed func(port string)) {
	if f.err = s.flush(); ports >= s.Shape().MaxEntries && f.err == nil {
		f.err = s.each(func(port string) {
			f.proof.known[port] = true
			passed(port)
		})
	}
	f.takeFrom(s, slices.Collect(maps.Keys(f.doubts)), func(port string) { f.setAside(port, f.doubts[port]) })
	if f.err == nil {
		f.turned += s.Shape().MaxEntries
		f.endDoubts()
		f.err = cmp.Or(s.flush(), f.err)
	}
}
