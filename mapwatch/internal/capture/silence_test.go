//go:build linux

package capture

import (
	"errors"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestCallsForNothing: the calls that look for silent hooks reach the functions
// that have the hooks, and change nothing. These errors come from there.
func TestCallsForNothing(t *testing.T) {
	need.Root(t)
	for mapType, want := range map[string]struct{ update, delete error }{
		bpfmap.TypeHash:          {unix.ENOENT, unix.ENOENT},
		bpfmap.TypeLRUHash:       {unix.ENOENT, unix.ENOENT},
		bpfmap.TypePerCPUHash:    {unix.ENOENT, unix.ENOENT},
		bpfmap.TypeLRUPerCPUHash: {unix.ENOENT, unix.ENOENT},
		bpfmap.TypeLPMTrie:       {unix.EINVAL, unix.EINVAL},
		bpfmap.TypeArray:         {unix.E2BIG, unix.EINVAL},
		bpfmap.TypePerCPUArray:   {unix.E2BIG, unix.EINVAL},
	} {
		spec := selfTestMap(mapType)
		spec.MaxEntries = 1
		m, err := ebpf.NewMap(spec)
		if err != nil {
			t.Fatal(err)
		}
		if err := updateNothing(m); !errors.Is(err, want.update) {
			t.Errorf("update of %s: %v, want %v", mapType, err, want.update)
		}
		if err := deleteNothing(m); !errors.Is(err, want.delete) {
			t.Errorf("delete of %s: %v, want %v", mapType, err, want.delete)
		}
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	}
}
