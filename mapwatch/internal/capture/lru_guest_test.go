//go:build guest

package capture_test

import (
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestSpreadAppliesLeaveNoRecord: the hooks know the agent's thread on each CPU that it moves to.
func TestSpreadAppliesLeaveNoRecord(t *testing.T) {
	const share = 200
	h := openTestHost(t)
	raw, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: 4, ValueSize: 4, Flags: unix.BPF_F_NO_COMMON_LRU,
		MaxEntries: uint32(share * ebpf.MustPossibleCPU())})
	must(t, err)
	defer raw.Close()
	opened := openTestMap(t, h, raw)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	ops := make([]mapwatch.Op, h.CPUs().Reachable*share*9/10)
	for i := range ops {
		ops[i] = mapwatch.Op{Key: key32(uint32(i)), Value: make([]byte, 4)}
	}
	opened.Apply(ops)
	w.want("own applies, and no eviction")
	if counts := w.Counts(0); counts.Own+counts.Missed != uint64(len(ops)) {
		t.Errorf("counts %+v, want %d own", counts, len(ops))
	}
}
