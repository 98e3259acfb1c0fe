//go:build linux

package capture

import (
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// ledgerMap is the name of the ledger among the maps of a capture.
const ledgerMap = "ledger"

// These constants index the ledger's 8-byte words. Their meaning is part of setFormat.
const (
	// ledgerWatch is the number of the last watch that read the ring, counted
	// from 1.
	ledgerWatch = iota
	// ledgerFinished holds, in its lower half, the number of the last watch whose batches were all released.
	// The upper half counts the ring bytes that were released after that watch closed.
	ledgerFinished
	// ledgerFirstMisses stores capture.firstMisses, one word for each hook.
	ledgerFirstMisses
	// ledgerMisses counts the misses for which a rescan was already requested, one word for each hook.
	ledgerMisses = ledgerFirstMisses + hookCount
	// ledgerDropped counts the drops for which a rescan was already requested, one word for each slot. The
	// word of the self-test's slot serves as ledger.activeWord instead.
	ledgerDropped = ledgerMisses + hookCount
)

// ledger is a pinned array map in which each watch of a pinned capture saves its progress for the next
// watch. Only the watch that has locked the pin directory writes to the ledger, except in finish.
type ledger struct {
	memory *ebpf.Memory

	// activeWord indexes the word with the time of the agent's last activity (CLOCK_BOOTTIME). Earlier records
	// may have been delivered, or overwritten by Map.Apply.
	activeWord int

	mu     sync.Mutex
	begun  bool  // begun is false during the self-test, whose writes do not count as activity.
	active int64 // active caches the time that is stored at activeWord.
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

// get reads a word of the ledger. Neither get nor set can fail, because ledgerSpec sizes the map for all
// words.
func (l *ledger) get(word int) uint64 {
	var b [8]byte
	_, _ = l.memory.ReadAt(b[:], int64(word)*8)
	return binary.NativeEndian.Uint64(b[:])
}

func (l *ledger) set(word int, value uint64) {
	_, _ = l.memory.WriteAt(binary.NativeEndian.AppendUint64(nil, value), int64(word)*8)
}

// inheritance is the progress that earlier watches have saved in the ledger.
type inheritance struct {
	finished bool   // finished is set if the previous watch was closed and all its batches were released.
	handled  uint64 // handled counts the bytes at the start of the ring that need no second delivery.
	active   int64  // active is the time of the previous agent's last activity.
}

// begin registers a new watch, and returns its sequence number and the progress of its predecessor.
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

// noteActive advances the saved time of the agent's last activity. It is safe for concurrent use.
func (l *ledger) noteActive(at int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.begun && at > l.active {
		l.active = at
		l.set(l.activeWord, uint64(at))
	}
}

// finish records that all batches of a closed watch were released, so the next watch can skip handled bytes
// of the ring. It does nothing if the next watch has already started. A race with that start can cause one
// needless rescan later.
func (l *ledger) finish(watch, handled uint64) {
	if l.get(ledgerWatch) == watch {
		l.set(ledgerFinished, handled<<32|uint64(uint32(watch)))
	}
}
