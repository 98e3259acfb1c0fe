//go:build linux

package mapwatch_test

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestFailedProbesAreLogged: Open goes on without the answer of a probe, and logs that once.
func TestFailedProbesAreLogged(t *testing.T) {
	need.Root(t)
	need.Kernel(t, 6, 5) // a pin can be opened without CAP_BPF
	u32 := &btf.Int{Name: "unsigned int", Size: 4}
	for want, spec := range map[string]*ebpf.MapSpec{
		"cannot test when this kernel's LRU maps evict": {Type: ebpf.LRUHash, KeySize: 4, ValueSize: 4, MaxEntries: 8},
		"cannot test how this kernel walks LPM tries":   {Type: ebpf.LPMTrie, KeySize: 8, ValueSize: 4, MaxEntries: 8, Flags: unix.BPF_F_NO_PREALLOC},
		"cannot read the types of a map":                {Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 8, Key: u32, Value: u32},
	} {
		var log strings.Builder
		pin, h := pinMap(t, filepath.Join(need.BPFFS(t), "map"), spec), openHost(t)
		h.Log = slog.New(slog.NewTextHandler(&log, nil))
		withCapabilities(t, nil, func() {
			for range 2 {
				if m, err := h.Open(pin); err != nil {
					t.Error(err)
				} else {
					m.Close()
				}
			}
		})
		if strings.Count(log.String(), want) != 1 {
			t.Errorf("want %q once in the log:\n%s", want, &log)
		}
	}
}
