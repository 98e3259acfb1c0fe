//go:build linux

package mapwatch

import (
	"encoding/binary"
	"errors"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/lookup.bpf.c.
const (
	lookupHeadBytes = 8
	lookupAbsent    = 1 // RESULT_ABSENT
	lookupFound     = 2 // RESULT_FOUND
)

// Below lookupsSingly keys, system calls are about as fast. A small map never gets the program.
const lookupsSingly = 32

// LookupAll implements BulkReader, by the program of bpf/lookup.bpf.c.
func (m *hostMap) LookupAll(n int, key func(i int) []byte) (values [][]byte) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if n < lookupsSingly || m.closed {
		return nil
	}
	m.openLookups.Do(func() { m.lookups, _ = openLookups(m) }) // without it, lookups only take longer
	o := m.lookups
	if o == nil {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	values = make([][]byte, n)
	size := m.shape.ValueBytes
	valueAt := lookupHeadBytes + roundUp(m.shape.KeyBytes)
	var memory []byte
	for first := 0; first < n; first += operationsAtOnce {
		some := min(n-first, operationsAtOnce)
		clear(o.op)
		for i := range some {
			k := key(first + i)
			copy(o.op[lookupHeadBytes:], k)
			if len(k) != m.shape.KeyBytes || o.put(i) != nil {
				return nil
			}
		}
		if o.run(some) != nil {
			return nil
		}
		for i := range some {
			if o.get(i, o.op) != nil {
				return nil
			}
			switch binary.NativeEndian.Uint64(o.op) {
			case lookupAbsent:
			case lookupFound:
				if len(memory) == 0 {
					memory = make([]byte, (some-i)*size)
				}
				values[first+i], memory = memory[:size:size], memory[size:]
				copy(values[first+i], o.op[valueAt:])
			default: // it did not run
				return nil
			}
		}
	}
	return values
}

func openLookups(m *hostMap) (*operations, error) {
	s := m.shape
	if s.Type != TypeHash || s.ValueBytes > operationValueBytes {
		return nil, ErrUnsupported
	}
	spec, err := sys.ReadObject(_LookupBytes)
	if err != nil {
		return nil, err
	}
	err = errors.Join(
		sys.PrepareLoad(),
		sys.SetVariable(spec, lookupVarKeyRoom, uint32(roundUp(s.KeyBytes))),
		sys.SetVariable(spec, lookupVarValueBytes, uint32(s.ValueBytes)),
	)
	if err != nil {
		return nil, err
	}
	return openOperations(m, spec, lookupProgLookUp, lookupHeadBytes+roundUp(s.KeyBytes)+roundUp(s.ValueBytes), nil)
}
