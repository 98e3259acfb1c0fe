//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/operations.h. Its variables and maps have the same names in each object.
const (
	operationValueBytes = InPlaceLimit // VALUE_LIMIT
	noLock              = 0xffffffff   // NO_LOCK
)

// operationsAtOnce is how many operations one call of the kernel takes. More would not be faster.
const operationsAtOnce = 512

// operations runs a program that carries out operations on the elements of one map, see
// bpf/operations.h.
type operations struct {
	m          *hostMap
	collection *ebpf.Collection
	program    *ebpf.Program
	memory     *ebpf.Memory // of the map ops

	mu     sync.Mutex // held from the first put to the last get, unless the caller has a lock of its own
	op     []byte     // one operation, as the program reads it
	closed bool
}

// openOperations loads one program of spec for m. Its operations have opBytes bytes. more replaces
// other maps of spec.
func openOperations(m *hostMap, spec *ebpf.CollectionSpec, program string, opBytes int, more map[string]*ebpf.Map) (*operations, error) {
	s := m.shape
	spec = sys.CopySettings(spec)
	spec.Programs = map[string]*ebpf.ProgramSpec{program: spec.Programs[program]}
	ops, target := spec.Maps[inplaceMapOps], spec.Maps[inplaceMapTarget]
	ops.ValueSize = uint32(opBytes)
	ops.MaxEntries = uint32(max(operationsAtOnce, s.CPUs))
	target.Type, target.Flags = m.m.Type(), m.m.Flags()
	target.KeySize = uint32(s.KeyBytes)
	target.ValueSize = uint32(s.ValueBytes)
	target.MaxEntries = uint32(s.MaxEntries)
	replacements := map[string]*ebpf.Map{inplaceMapTarget: m.m}
	maps.Copy(replacements, more)
	c, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: replacements})
	if err != nil {
		return nil, err
	}
	memory, err := c.Maps[inplaceMapOps].Memory()
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("share memory with the program: %w", err)
	}
	return &operations{m: m, collection: c, program: c.Programs[program], memory: memory, op: make([]byte, opBytes)}, nil
}

// put makes o.op the operation with this index.
func (o *operations) put(index int) error {
	_, err := o.memory.WriteAt(o.op, int64(index*len(o.op)))
	return err
}

// get reads the first bytes of the operation with this index. They have its result.
func (o *operations) get(index int, first []byte) error {
	_, err := o.memory.ReadAt(first, int64(index*len(o.op)))
	return err
}

// run carries out the first n operations, at most operationsAtOnce or one for each CPU. The program
// takes one in each run: the one whose index is in its variable next, unless that is stop.
func (o *operations) run(n int) error {
	// A signal can end the run early, and the run is then repeated. The
	// program goes on with the next operation, and does nothing after the last.
	err := errors.Join(
		o.collection.Variables[inplaceVarStop].Set(uint32(n)),
		o.collection.Variables[inplaceVarNext].Set(uint32(0)),
	)
	if err != nil {
		return err
	}
	return runRepeatedly(o.program, n)
}

// counterPlaces returns the offsets and sizes of counters, as the programs take them.
func counterPlaces(counters []Counter) (at, bytes [CountersLimit]uint32) {
	for i, c := range counters {
		at[i] = uint32(c.At)
		bytes[i] = uint32(c.Bytes)
	}
	return at, bytes
}

// countInRuns locks o and passes ops to run, at most operationsAtOnce in each call. It stops at the
// first error, and returns the operations of that call and all later ones.
func countInRuns[Op TallyOp | WindowOp](o *operations, ops []Op, run func([]Op) error) (failed []Op, err error) {
	o.m.mu.RLock()
	defer o.m.mu.RUnlock()
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed || o.m.closed {
		return ops, errClosed("count in", o.m.shape)
	}
	for err = o.m.closedToUs(); err == nil && len(ops) > 0; {
		n := min(len(ops), operationsAtOnce)
		if err = run(ops[:n]); err == nil {
			ops = ops[n:]
		}
	}
	return ops, err
}

// Close implements Timers and Window.
func (o *operations) Close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.closed {
		o.closed = true
		o.collection.Close()
	}
	return nil
}

// roundUp pads a size to the 8-byte alignment of the arguments of our programs.
func roundUp(bytes int) int { return (bytes + 7) &^ 7 }
