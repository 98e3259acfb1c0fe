//go:build linux

package capture

import (
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
)

// ledgerMap is the name of the ledger among the maps of a capture.
const ledgerMap = "ledger"

// Words of a ledger, 8 bytes each. Their meaning is part of setFormat.
const (
	// ledgerWatch is the number of the last watch that read the ring, counted
	// from 1.
	ledgerWatch = iota
	// ledgerFinished is the number of the last watch that left nothing behind:
	// all its batches were handled. The upper half has how many bytes of the ring
	// were handled after the watch was closed; releases up to 7e80a18 leave none.
	ledgerFinished
	// ledgerFirstMisses is the result of readMisses before the first map was
	// watched, one word for each hook.
	ledgerFirstMisses
	// ledgerMisses is the number of misses that were answered by a rescan, one
	// word for each hook.
	ledgerMisses = ledgerFirstMisses + hookCount
	// ledgerDropped is the same for dropped records, one word for each slot.
	// The self-test's slot, the last one, needs none: see ledger.activeWord.
	ledgerDropped = ledgerMisses + hookCount
)

// ledger is memory of the kernel that survives the process. In it, each watch
// of a pinned capture leaves notes for the next one. Only the watch that holds
// the lock of the pins writes to it, except in finish.
type ledger struct {
	memory *ebpf.Memory

	// activeWord has a time (Kernel.Now): records up to then may have been
	// delivered, or overwritten by Map.Apply. Releases up to 7e80a18 leave it 0.
	activeWord int

	mu     sync.Mutex
	begun  bool  // the self-test is over
	active int64 // what activeWord has, once begun
}

func ledgerSpec(slots int) *ebpf.MapSpec {
	return &ebpf.MapSpec{
		Name: ledgerMap, Type: ebpf.Array, Flags: bpfMmapable,
		KeySize: 4, ValueSize: 8, MaxEntries: uint32(ledgerDropped + slots),
	}
}

// bpfMmapable is BPF_F_MMAPABLE (Linux 5.5).
const bpfMmapable = 1 << 10

// openLedger maps m into memory. m must follow ledgerSpec. The memory remains
// valid after m is closed.
func openLedger(m *ebpf.Map) (*ledger, error) {
	memory, err := m.Memory()
	if err != nil {
		return nil, fmt.Errorf("map the ledger of the capture: %w: %w", err, bpfmap.ErrUnsupported)
	}
	return &ledger{memory: memory, activeWord: int(m.MaxEntries()) - 1}, nil
}

// get and set cannot fail: ledgerSpec made the memory long enough.
func (l *ledger) get(word int) uint64 {
	var b [8]byte
	_, _ = l.memory.ReadAt(b[:], int64(word)*8)
	return binary.NativeEndian.Uint64(b[:])
}

func (l *ledger) set(word int, value uint64) {
	_, _ = l.memory.WriteAt(binary.NativeEndian.AppendUint64(nil, value), int64(word)*8)
}

// inheritance is what the earlier watches have left in the ledger.
type inheritance struct {
	finished bool   // the last one left nothing behind
	handled  uint64 // bytes at the start of the ring that it has handled
	active   int64  // see ledger.activeWord
}

// begin returns a number for the next watch, and what it takes over.
func (l *ledger) begin() (watch uint64, from inheritance) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.get(ledgerWatch)
	l.set(ledgerWatch, before+1)
	l.begun, l.active = true, int64(l.get(l.activeWord))
	from.active = l.active
	if word := l.get(ledgerFinished); before != 0 && uint32(word) == uint32(before) {
		from.finished, from.handled = true, word>>32
	}
	return before + 1, from
}

// noteActive moves the time of activeWord forward. It is safe for concurrent use.
func (l *ledger) noteActive(at int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.begun && at > l.active {
		l.active = at
		l.set(l.activeWord, uint64(at))
	}
}

// finish notes that the watch left nothing behind, though the ring still has so
// many bytes that it handled. If another watch has already started, finish does
// nothing. If that one starts at the same moment, the watch after it may rescan
// without need.
func (l *ledger) finish(watch, handled uint64) {
	if l.get(ledgerWatch) == watch {
		l.set(ledgerFinished, handled<<32|uint64(uint32(watch)))
	}
}
