package conformance

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// perCPUTypes are the types whose elements have a value for each CPU.
func perCPUTypes() []string {
	return []string{mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash, mapwatch.TypePerCPUArray}
}

// sameOnAllCPUs shows the per-CPU maps of a kernel like others, so that the same tests run on
// them: it writes each value for all CPUs, and wants to read equal ones.
type sameOnAllCPUs struct {
	mapwatch.Kernel
	t *testing.T
}

func (k sameOnAllCPUs) wrap(m mapwatch.Map, err error) (mapwatch.Map, error) {
	if err != nil || m.Shape().CPUs == 0 {
		return m, err
	}
	return sameMap{m, k.t}, nil
}

func unwrap(m mapwatch.Map) mapwatch.Map {
	if same, is := m.(sameMap); is {
		return same.Map
	}
	return m
}

func (k sameOnAllCPUs) Open(target string) (mapwatch.Map, error) {
	return k.wrap(k.Kernel.Open(target))
}

func (k sameOnAllCPUs) Reopen(m mapwatch.Map) (mapwatch.Map, error) {
	return k.wrap(k.Kernel.Reopen(unwrap(m)))
}

func (k sameOnAllCPUs) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	var all []mapwatch.Map
	for _, m := range maps {
		all = append(all, unwrap(m))
	}
	w, err := k.Kernel.Watch(all, options)
	if err != nil {
		return nil, err
	}
	return sameWatch{w}, nil
}

type sameWatch struct{ mapwatch.Watch }

func (w sameWatch) Replace(i int, m mapwatch.Map) error { return w.Watch.Replace(i, unwrap(m)) }

type sameMap struct {
	mapwatch.Map
	t *testing.T
}

// forAll returns what Apply takes for an element with that value on each CPU.
func forAll(s mapwatch.Shape, value []byte) []byte {
	if len(value) != s.ValueBytes {
		return value // a test of errors
	}
	all := make([]byte, s.ElementBytes())
	for cpu := range s.CPUs {
		copy(s.Slot(all, cpu), value)
	}
	return all
}

// equal reports whether an element has the same value on each CPU.
func (m sameMap) equal(element []byte) bool {
	s := m.Shape()
	for cpu := range s.CPUs {
		if !bytes.Equal(s.Slot(element, cpu), s.Slot(element, 0)) {
			return false
		}
	}
	return true
}

func (m sameMap) one(element []byte) []byte {
	if !m.Shape().IsArray() && !m.equal(element) { // the kernel copies arrays without a lock
		m.t.Errorf("the CPUs have different values: %x", element)
	}
	return m.Shape().Slot(element, 0)
}

// Lookup reads again while somebody writes the values of the CPUs, one after the other. No number of
// tries suffices, because a virtual CPU can stall in the middle of that write.
func (m sameMap) Lookup(key []byte) ([]byte, error) {
	for began := time.Now(); ; {
		element, err := m.Map.Lookup(key)
		if err != nil {
			return nil, err
		}
		if m.equal(element) || time.Since(began) > patience {
			return bytes.Clone(m.one(element)), nil
		}
	}
}

func (m sameMap) Apply(ops []mapwatch.Op) {
	all := make([]mapwatch.Op, len(ops))
	for i, op := range ops {
		all[i] = mapwatch.Op{Key: op.Key, Delete: op.Delete, Value: forAll(m.Shape(), op.Value)}
		if op.Keep != nil {
			all[i].Keep = forAll(m.Shape(), op.Keep)
		}
	}
	m.Map.Apply(all)
	for i := range ops {
		ops[i].Err, ops[i].Missing = all[i].Err, all[i].Missing
	}
}

func (m sameMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	size := m.Shape().ElementBytes()
	return m.Map.Scan(ctx, func(keys, elements []byte, n int) error {
		var values []byte
		for i := range n {
			values = append(values, m.one(elements[i*size:][:size])...)
		}
		return fn(keys, values, n)
	})
}

// cpusHaveValuesOfTheirOwn writes different values for each CPU, and keeps one that a CPU has.
func cpusHaveValuesOfTheirOwn(t *testing.T, s Subject) {
	p, _ := s.create(t, 4, 5, 600)
	m, err := s.Kernel.(sameOnAllCPUs).Kernel.Open(p.Target())
	must(t, err)
	defer m.Close()
	shape := m.Shape()
	if shape.CPUs < 1 || shape.ValueBytes != 5 || shape.ElementBytes() != 8*shape.CPUs {
		t.Fatalf("shape is %+v, with elements of %d bytes", shape, shape.ElementBytes())
	}
	element := func(from int) []byte {
		all := make([]byte, shape.ElementBytes())
		for cpu := range shape.CPUs {
			copy(shape.Slot(all, cpu), value(5, from+cpu))
		}
		return all
	}
	want := make(map[string][]byte)
	var ops []mapwatch.Op
	for i := range 500 {
		ops = append(ops, update(s.key(4, i), element(1000*i)))
		want[string(s.key(4, i))] = element(1000 * i)
	}
	apply(t, m, ops...)
	check := func() {
		t.Helper()
		read := 0
		must(t, m.Scan(t.Context(), func(keys, values []byte, n int) error {
			read += n
			for i := range n {
				key := keys[i*4:][:4]
				if got := values[i*len(element(0)):][:len(element(0))]; !bytes.Equal(got, want[string(key)]) {
					t.Errorf("key %x has %x, want %x", key, got, want[string(key)])
				}
				if got, err := m.Lookup(key); err != nil || !bytes.Equal(got, want[string(key)]) {
					t.Errorf("lookup of key %x: %x, want %x: %v", key, got, want[string(key)], err)
				}
			}
			return nil
		}))
		if read != len(want) {
			t.Errorf("%d elements, want %d", read, len(want))
		}
	}
	check()
	last := shape.CPUs - 1
	op := update(s.key(4, 7), element(1))
	op.Keep = make([]byte, len(op.Value))
	copy(shape.Slot(op.Keep, last), []byte{0xff, 0xff, 0xff, 0xf0, 0xff})
	was := shape.Slot(want[string(op.Key)], last)
	merged := element(1)
	copy(shape.Slot(merged, last), was)
	shape.Slot(merged, last)[3] = was[3]&0xf0 | shape.Slot(op.Value, last)[3]&0x0f
	want[string(op.Key)] = merged
	apply(t, m, op)
	check()
	if _, err := m.Lookup(s.key(4, 599)); !errors.Is(err, mapwatch.ErrNotFound) {
		t.Errorf("lookup of an absent key: %v", err)
	}
}
