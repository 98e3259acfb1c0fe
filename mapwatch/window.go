//go:build linux

package mapwatch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/window.bpf.c.
const (
	windowAbsent = 1  // RESULT_ABSENT
	windowDone   = 2  // RESULT_DONE
	windowHead   = 16 // struct head, in bytes
)

// hostWindow runs the program of bpf/window.bpf.c.
type hostWindow struct {
	numbers  int // where an operation has those of its counters
	since    Counter
	counters []Counter

	*operations
}

// Window implements Map.
func (m *hostMap) Window(since Counter, counters []Counter, value layout.Layout) (Window, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return nil, errClosed("count in", m.shape)
	}
	w, err := openWindow(m, since, counters, value)
	if err != nil {
		return nil, fmt.Errorf("count in map %s: %w", m.shape.Target, err)
	}
	return w, nil
}

func openWindow(m *hostMap, since Counter, counters []Counter, value layout.Layout) (*hostWindow, error) {
	s := m.shape
	if s.Type == TypeLPMTrie {
		return nil, unsuitedMap("in an LPM trie, a program that looks a prefix up may find a shorter one")
	}
	if err := sys.PrepareLoad(); err != nil {
		return nil, err
	}
	spec, err := sys.ReadObject(_WindowBytes)
	if err != nil {
		return nil, fmt.Errorf("read the program: %w", err)
	}
	at, sizes := counterPlaces(counters)
	keyRoom := roundUp(s.KeyBytes)
	err = errors.Join(
		sys.SetVariable(spec, windowVarKeyRoom, uint32(keyRoom)),
		sys.SetVariable(spec, windowVarLockAt, lockOf(value)),
		sys.SetVariable(spec, windowVarPercpu, uint32(min(s.CPUs, 1))),
		sys.SetVariable(spec, windowVarSinceAt, uint32(since.At)),
		sys.SetVariable(spec, windowVarSinceBytes, uint32(since.Bytes)),
		sys.SetVariable(spec, windowVarCounters, uint32(len(counters))),
		spec.Variables[windowVarCounterAt].Set(at),
		spec.Variables[windowVarCounterBytes].Set(sizes),
	)
	if err != nil {
		return nil, err
	}
	numbers := windowHead + keyRoom
	ops, err := openOperations(m, spec, windowProgAddInWindow, numbers+16*len(counters), nil)
	if err != nil {
		return nil, explainNoInPlace(s, value, err)
	}
	return &hostWindow{numbers: numbers, since: since, counters: slices.Clone(counters), operations: ops}, nil
}

// Add implements Window.
func (w *hostWindow) Add(ops []WindowOp) {
	add := w.add
	if w.m.shape.Evicts() {
		add = w.addOrRead
	}
	failed, err := countInRuns(w.operations, ops, add)
	for i := range failed {
		failed[i].Err = err
	}
}

// addOrRead is add for an LRU map. The program's lookup marks an element as used, so a system call
// serves the operations that add nothing. LRU maps have no locks.
func (w *hostWindow) addOrRead(ops []WindowOp) error {
	var adding []WindowOp
	var at []int
	var key []byte // of value and missing
	var missing error
	value := make([]byte, w.m.shape.ElementBytes())
	for i := range ops {
		op := &ops[i]
		if slices.ContainsFunc(op.Add, func(n uint64) bool { return n != 0 }) {
			adding = append(adding, *op)
			at = append(at, i)
			continue
		}
		if !bytes.Equal(key, op.Key) { // the operations for the CPUs of one element follow each other
			key, missing = op.Key, w.m.read(op.Key, value)
			if missing != nil && !errors.Is(missing, unix.ENOENT) {
				return w.m.explain("count in", missing)
			}
		}
		if missing != nil || op.CPU >= max(w.m.shape.CPUs, 1) {
			op.Err = w.errAbsent()
			continue
		}
		slot := w.m.shape.Slot(value, op.CPU)
		op.Err, op.Since = nil, w.since.load(slot)
		for j := range op.Counts {
			op.Counts[j] = w.counters[j].load(slot)
		}
	}
	if len(adding) == 0 {
		return nil
	}
	err := w.add(adding)
	for i, op := range adding {
		ops[at[i]] = op
	}
	return err
}

func (c Counter) load(value []byte) uint64 {
	return layout.Layout{Kind: layout.Int, Bytes: c.Bytes}.Load(value[c.At:])
}

func (w *hostWindow) errAbsent() error {
	return fmt.Errorf("count in map %s: %w", w.m.shape.Target, ErrNotFound)
}

// add is Add for at most operationsAtOnce operations.
func (w *hostWindow) add(ops []WindowOp) error {
	clear(w.op)
	for i, op := range ops {
		binary.NativeEndian.PutUint32(w.op[4:], uint32(op.CPU))
		binary.NativeEndian.PutUint64(w.op[8:], op.Only)
		copy(w.op[windowHead:], op.Key)
		for j, add := range op.Add {
			binary.NativeEndian.PutUint64(w.op[w.numbers+16*j:], add)
		}
		if err := w.put(i); err != nil {
			return err
		}
	}
	if err := w.run(len(ops)); err != nil {
		return w.m.explain("count in", err)
	}
	for i := range ops {
		op := &ops[i]
		if err := w.get(i, w.op); err != nil {
			return err
		}
		switch binary.NativeEndian.Uint32(w.op) {
		case windowAbsent:
			op.Err = w.errAbsent()
		case windowDone:
			op.Err = nil
			op.Since = binary.NativeEndian.Uint64(w.op[8:])
			for j := range op.Counts {
				op.Counts[j] = binary.NativeEndian.Uint64(w.op[w.numbers+16*j+8:])
			}
		default:
			return w.m.explain("count in", unix.EINTR) // it did not run
		}
	}
	return nil
}
