//go:build linux

package mapwatch_test

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestFailedProbesAreLogged: Open goes on without the answer of a probe, and logs that once.
func TestFailedProbesAreLogged(t *testing.T) {
	need.Root(t)
	u32 := &btf.Int{Name: "unsigned int", Size: 4}
	for want, spec := range map[string]*ebpf.MapSpec{
		"cannot test when this kernel's LRU maps evict": {Type: ebpf.LRUHash, KeySize: 4, ValueSize: 4, MaxEntries: 8},
		"cannot test how this kernel walks LPM tries":   {Type: ebpf.LPMTrie, KeySize: 8, ValueSize: 4, MaxEntries: 8, Flags: unix.BPF_F_NO_PREALLOC},
		"cannot read the types of a map":                {Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 8, Key: u32, Value: u32},
	} {
		var log strings.Builder
		pin, h := pinMap(t, filepath.Join(need.BPFFS(t), "map"), spec), openHost(t)
		h.Log = slog.New(slog.NewTextHandler(&log, nil))
		withCapabilities(t, []int{unix.CAP_BPF}, func() {
			if err := refuseNewMaps(); err != nil {
				t.Errorf("set the filter: %v", err)
			}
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

// refuseNewMaps makes BPF_MAP_CREATE fail on this thread.
func refuseNewMaps() error {
	const number, firstArgument = 0, 16 // offsets in struct seccomp_data
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: number},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_BPF, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: firstArgument},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.BPF_MAP_CREATE, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errno
	}
	return nil
}
