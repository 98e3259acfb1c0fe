//go:build linux

package mapwatch_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// allocatingMap returns a per-CPU map that allocates each element, and n updates for it.
func allocatingMap(t *testing.T, n int) (mapwatch.Map, []mapwatch.Op) {
	t.Helper()
	pin := filepath.Join(need.BPFFS(t), "map")
	created, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.PerCPUHash, KeySize: 4, ValueSize: 8, MaxEntries: 16, Flags: unix.BPF_F_NO_PREALLOC})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(created.Pin(pin), created.Close()); err != nil {
		t.Fatal(err)
	}
	m, err := openHost(t).Open(pin)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	ops := tenUpdates()[:n]
	for i := range ops {
		ops[i].Value = make([]byte, m.Shape().ElementBytes())
	}
	return m, ops
}

func TestApplyOutlastsShortageOfPerCPUMemory(t *testing.T) {
	for name, n := range map[string]int{"batch": 10, "single write": 1} {
		t.Run(name, func(t *testing.T) {
			m, ops := allocatingMap(t, n)
			refusals := map[byte]int{0: 30, 7: 30}
			mapwatch.RefuseWrites(m, func(key []byte) error {
				if refusals[key[0]] == 0 {
					return nil
				}
				refusals[key[0]]--
				return unix.ENOMEM
			})
			m.Apply(ops)
			for i, op := range ops {
				if op.Err != nil {
					t.Errorf("op %d: %v", i, op.Err)
				}
			}
		})
	}
}

// TestApplyWaitsOnceAtMemoryLimit checks that the agent's retries of refused writes do not stall it.
func TestApplyWaitsOnceAtMemoryLimit(t *testing.T) {
	m, ops := allocatingMap(t, 10)
	refused := mapwatch.RefuseWrites(m, func([]byte) error { return unix.ENOMEM })
	m.Apply(ops)
	if err := ops[9].Err; !errors.Is(err, mapwatch.ErrBusy) || !strings.Contains(err.Error(), "memory limit") {
		t.Errorf("got %v, want ErrBusy with the remedy", err)
	}
	refused.Store(0)
	m.Apply(ops)
	if got := refused.Load(); got != int64(len(ops)) {
		t.Errorf("the second Apply has tried %d writes, want %d", got, len(ops))
	}
}
