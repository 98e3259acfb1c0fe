//go:build guest

package mapwatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// TestScanOfRHashThatChanges: while a program deletes and inserts keys, each scan
// passes all of the others.
func TestScanOfRHashThatChanges(t *testing.T) {
	spec := &ebpf.MapSpec{Type: RHash, Flags: unix.BPF_F_NO_PREALLOC, KeySize: 8, ValueSize: 4, MaxEntries: 1024}
	probe, err := ebpf.NewMap(spec)
	if errors.Is(err, unix.EINVAL) { // before Linux 7.2
		t.Log("this kernel has no rhash")
		return
	}
	must(t, err)
	must(t, probe.Close())
	spec.MaxEntries = 1 << 20
	m, err := ebpf.NewMap(spec)
	must(t, err)
	defer m.Close()
	h, err := OpenHost()
	must(t, err)
	defer h.Close()
	info, err := bpfMapInfo(m.FD())
	must(t, err)
	opened, err := h.Open(fmt.Sprintf("id:%d", info.id))
	must(t, err)
	defer opened.Close()

	const stay, change, scans = 500, 50, 50
	ops := make([]Op, stay+change)
	for n := range ops {
		ops[n] = Op{Key: binary.BigEndian.AppendUint64(nil, uint64(n)), Value: binary.BigEndian.AppendUint32(nil, uint32(n))}
	}
	for len(ops) > 0 { // while the map grows, it refuses some
		opened.Apply(ops)
		ops = slices.DeleteFunc(ops, func(op Op) bool { return op.Err == nil })
	}
	// scan returns how many keys that stay it missed, and how often it passed a key again.
	scan := func() (missed, twice int) {
		seen := make(map[uint64]bool)
		must(t, opened.Scan(t.Context(), func(keys, _ []byte, n int) error {
			for key := range slices.Chunk(keys, len(keys)/n) {
				k := binary.BigEndian.Uint64(key)
				if seen[k] {
					twice++
				}
				seen[k] = true
			}
			return nil
		}))
		for k := range uint64(stay) {
			if !seen[k] {
				missed++
			}
		}
		return missed, twice
	}
	for missed, twice := scan(); missed+twice > 0; missed, twice = scan() { // it still grows
	}
	var stop atomic.Bool
	ended := make(chan int)
	go func() {
		changes := 0
		for ; !stop.Load(); changes++ {
			key := binary.BigEndian.AppendUint64(nil, uint64(stay+changes%change))
			_, _ = m.Delete(key), m.Put(key, uint32(0))
		}
		ended <- changes
	}()
	missed := 0
	for range scans {
		lacks, _ := scan()
		missed += lacks
	}
	stop.Store(true)
	if changes := <-ended; missed > 0 {
		t.Errorf("%d scans during %d changes missed %d keys", scans, changes, missed)
	}
}
