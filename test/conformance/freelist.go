package conformance

import (
	"bytes"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// freeListKeepsItsOrder: a queue gives first what was put in first, and a stack what was put in last.
func freeListKeepsItsOrder(t *testing.T, s Subject) {
	freeListGives(t, s, mapwatch.TypeQueue, 1, 2, 3)
	freeListGives(t, s, mapwatch.TypeStack, 3, 2, 1)
}

func freeListGives(t *testing.T, s Subject, mapType string, order ...int) {
	p := s.Create(t, mapwatch.Shape{Type: mapType, ValueBytes: 2, MaxEntries: 3})
	l, err := s.Kernel.FreeList(p.Target())
	must(t, err)
	if shape := l.Shape(); shape.Type != mapType || shape.KeyBytes != 0 || shape.ValueBytes != 2 || shape.MaxEntries != 3 {
		t.Errorf("%+v", shape)
	}
	_, err = l.Next()
	wantError(t, "next of an empty list", err, mapwatch.ErrNotFound)
	for i := range 3 {
		must(t, l.Push(value(2, i+1)))
	}
	wantError(t, "push to a full list", l.Push(value(2, 4)), mapwatch.ErrFull)
	if l.Push(value(3, 4)) == nil {
		t.Error("a value of another size was taken")
	}
	for _, want := range order {
		next, err := l.Next()
		must(t, err)
		got, err := l.Pop()
		must(t, err)
		if !bytes.Equal(next, value(2, want)) || !bytes.Equal(got, next) {
			t.Errorf("next is %x, pop gives %x, want %x", next, got, value(2, want))
		}
	}
	_, err = l.Pop()
	wantError(t, "pop from an empty list", err, mapwatch.ErrNotFound)
	must(t, l.Current())
	p.Unpin(t)
	wantError(t, "current without a pin", l.Current(), mapwatch.ErrGone)
	must(t, l.Close())
	_, err = l.Pop()
	wantError(t, "pop after close", err, mapwatch.ErrGone)
	hash, _ := s.create(t, 4, 4, 4)
	_, err = s.Kernel.FreeList(hash.Target())
	wantError(t, "a hash map as a list", err, mapwatch.ErrType)
	_, err = s.Kernel.FreeList(hash.Target() + "_none")
	wantError(t, "a list that is not there", err, mapwatch.ErrNotFound)
}
