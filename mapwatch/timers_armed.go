//go:build linux

package mapwatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/armed.bpf.c.
const armedKeyBytes = 512 // KEY_LIMIT

// fewMissing is how many elements without a timer are listed after the kernel had no memory for one.
const fewMissing = 16

// armedList runs the program of bpf/armed.bpf.c. It has a mutex of its own, so that a run delays no
// command of the timers.
type armedList struct {
	refused atomic.Bool // The kernel has had no memory for a timer since the last read.

	mu      sync.Mutex
	closed  bool
	objects armedObjects
	memory  *ebpf.Memory // of the map hashes
	missing uint32       // how many elements without a timer the last read could list
}

func openArmed(m *hostMap, timerAt int) (*armedList, error) {
	if err := sys.PrepareKernelReads(); err != nil {
		return nil, err
	}
	spec, err := sys.ReadObject(_ArmedBytes)
	if err != nil {
		return nil, err
	}
	s := m.shape
	target := spec.Maps[armedMapTarget]
	err = errors.Join(
		sys.SetVariable(spec, armedVarKeyBytes, uint32(s.KeyBytes)),
		sys.SetVariable(spec, armedVarTimerAt, uint32(timerAt)),
	)
	if err != nil {
		return nil, err
	}
	spec.Maps[armedMapHashes].MaxEntries = uint32(s.MaxEntries)
	target.Type, target.Flags = m.m.Type(), m.m.Flags()
	target.KeySize = uint32(s.KeyBytes)
	target.ValueSize = uint32(s.ValueBytes)
	target.MaxEntries = uint32(s.MaxEntries)
	l := &armedList{missing: uint32(s.MaxEntries)}
	if err := spec.LoadAndAssign(&l.objects, sys.LoadOptions(sys.BTFCache(), map[string]*ebpf.Map{armedMapTarget: m.m})); err != nil {
		return nil, err
	}
	l.memory, err = l.objects.Hashes.Memory()
	if err != nil {
		l.objects.Close()
		return nil, fmt.Errorf("share memory with the program: %w", err)
	}
	return l, nil
}

// Armed reads the whole map, and returns a function that is false for the keys whose timers were
// stopped. Running marks each element that it is asked about as used in an LRU map, and Armed marks
// none. While the kernel has no memory for timers, the function is also false for most keys without
// a timer. Armed returns nil if this kernel does not allow the program.
//
// HAZARD: the read is one system call. A kernel without preemption runs no other task on that CPU
// meanwhile.
func (t *hostTimers) Armed() (func(key []byte) bool, error) {
	if t.armed == nil {
		return nil, nil
	}
	hashes, err := t.armed.read()
	if err != nil {
		return nil, fmt.Errorf("read the timers of map %s: %w", t.m.shape.Target, err)
	}
	slices.Sort(hashes)
	return func(key []byte) bool {
		hash := uint64(0xcbf29ce484222325) // FNV-1a
		for _, b := range key[:min(len(key), armedKeyBytes)] {
			hash = (hash ^ uint64(b)) * 0x100000001b3
		}
		_, is := slices.BinarySearch(hashes, hash)
		return is
	}, nil
}

func (l *armedList) read() ([]uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, ErrGone
	}
	if err := l.limitMissing(); err != nil {
		return nil, err
	}
	listed, err := l.objects.ListArmed.Run(&ebpf.RunOptions{})
	if err != nil || listed == 0 {
		return nil, err
	}
	hashes := make([]uint64, listed)
	list := make([]byte, 8*int(listed))
	if _, err := l.memory.ReadAt(list, 0); err != nil {
		return nil, err
	}
	_, err = binary.Decode(list, binary.NativeEndian, hashes)
	return hashes, err
}

// limitMissing sets how many elements without a timer the next run lists. Running gives such an
// element its timer. If that failed in each scan, idle elements would stay marked as used, and the
// kernel would evict live ones. So the limit falls after a refusal, and doubles while there is none.
func (l *armedList) limitMissing() error {
	all := uint64(l.objects.Hashes.MaxEntries())
	l.missing = uint32(min(2*uint64(l.missing), all))
	refused := l.refused.Swap(false)
	if refused {
		l.missing = fewMissing
	}
	return l.objects.MissingLeft.Set(l.missing)
}

// Close implements Timers.
func (t *hostTimers) Close() error {
	if l := t.armed; l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if !l.closed {
			l.closed = true
			l.objects.Close()
		}
	}
	return t.operations.Close()
}
