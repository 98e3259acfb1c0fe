//go:build linux

package mapwatch_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// caps.With runs fn on its own thread with only these capabilities.
func withCapabilities(t *testing.T, capabilities []int, fn func()) {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		defer close(done)      // also after t.FailNow
		runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
		var data [2]unix.CapUserData
		for _, c := range capabilities {
			data[c/32].Effective |= 1 << (c % 32)
			data[c/32].Permitted |= 1 << (c % 32)
		}
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &data[0])
		if err != nil {
			done <- err
			return
		}
		fn()
	}()
	if err := <-done; err != nil {
		t.Fatalf("give up capabilities: %v", err)
	}
}

func TestPinPathNeedsNoAdmin(t *testing.T) {
	need.Root(t)
	p := newProgram(t, filepath.Join(need.BPFFS(t), "map"), mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 4})
	h := openHost(t)
	withCapabilities(t, []int{unix.CAP_BPF, unix.CAP_PERFMON}, func() {
		m, err := h.Open(p.Target())
		if err != nil {
			t.Errorf("open a pin with CAP_BPF and CAP_PERFMON: %v", err)
			return
		}
		defer m.Close()
		if err := m.Current(); err != nil {
			t.Error(err)
		}
		ops := tenUpdates()[:1]
		m.Apply(ops)
		if ops[0].Err != nil {
			t.Error(ops[0].Err)
		}
		if _, err := m.Lookup(ops[0].Key); err != nil {
			t.Error(err)
		}
		if elements(t, m) != 1 {
			t.Errorf("%d elements, want 1", elements(t, m))
		}
		for _, target := range []string{"id:4294967295", "name:flows"} {
			_, err := h.Open(target)
			if !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "CAP_SYS_ADMIN") {
				t.Errorf("open %s: error is %v, want ErrPermission that names CAP_SYS_ADMIN", target, err)
			}
		}
	})
}

// TestPinFileMode: the mode of the pin's file applies to processes that cannot
// override it.
func TestPinFileMode(t *testing.T) {
	need.Root(t)
	dir := need.BPFFS(t)
	p := newProgram(t, filepath.Join(dir, "map"), mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 4})
	if err := p.Update([]byte{1, 0, 0, 0}, []byte{1, 2, 3, 4}); err != nil {
		t.Fatal(err)
	}
	h := openHost(t)
	chmod := func(path string, mode os.FileMode) {
		if err := os.Chmod(path, mode); err != nil {
			t.Error(err)
		}
	}
	withCapabilities(t, []int{unix.CAP_BPF, unix.CAP_PERFMON}, func() {
		chmod(p.path, 0o400)
		m, err := h.Open(p.Target())
		if err != nil {
			t.Errorf("open a pin that is read-only: %v", err)
			return
		}
		defer m.Close()
		if elements(t, m) != 1 {
			t.Errorf("%d elements, want 1", elements(t, m))
		}
		ops := []mapwatch.Op{{Key: []byte{2, 0, 0, 0}, Value: make([]byte, 4)}, {Key: []byte{1, 0, 0, 0}, Delete: true}}
		m.Apply(ops)
		for i, op := range ops {
			if !errors.Is(op.Err, mapwatch.ErrFrozen) || !strings.Contains(op.Err.Error(), "file mode") {
				t.Errorf("op %d: error is %v, want ErrFrozen that names the file mode", i, op.Err)
			}
		}
		for _, mode := range []os.FileMode{0, 0o200} {
			chmod(p.path, mode)
			_, err := h.Open(p.Target())
			if !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "file mode") {
				t.Errorf("open a pin of mode %o: error is %v, want ErrPermission that names the file mode", mode, err)
			}
			if err := m.Current(); !errors.Is(err, mapwatch.ErrPermission) || errors.Is(err, mapwatch.ErrGone) {
				t.Errorf("current of a pin of mode %o: error is %v, want ErrPermission only", mode, err)
			}
		}
		chmod(p.path, 0o600)
		chmod(dir, 0)
		if _, err := h.Open(p.Target()); !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "directory") {
			t.Errorf("open a pin in a closed directory: error is %v, want ErrPermission that names the directory", err)
		}
		chmod(dir, 0o700)
	})
}

// TestTypesNeedNoAdmin: the agent of the systemd unit knows the names of fields, also if there are
// so many that a program reads their types in several parts.
func TestTypesNeedNoAdmin(t *testing.T) {
	need.Root(t)
	path := filepath.Join(need.BPFFS(t), "typed")
	u32 := &btf.Int{Name: "unsigned int", Size: 4}
	value := &btf.Struct{Name: "value"}
	for i := range 2000 {
		value.Members = append(value.Members, btf.Member{Name: fmt.Sprint("member", i), Type: u32, Offset: btf.Bits(32 * i)})
		value.Size += 4
	}
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: value.Size, MaxEntries: 4, Key: u32, Value: value})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.Pin(path); err != nil {
		t.Fatal(err)
	}
	h := openHost(t)
	withCapabilities(t, []int{unix.CAP_BPF, unix.CAP_PERFMON}, func() {
		opened, err := h.Open(path)
		if err != nil {
			t.Error(err)
			return
		}
		defer opened.Close()
		key, value := opened.Layouts()
		if part, err := value.Find("member1999"); err != nil || part.Offset != 1999*32 || key.Kind != layout.Int {
			t.Errorf("key %+v, last member %+v: %v", key, part, err)
		}
	})
}

// TestReopenWithUnreadableTypes: a replacement of the same sizes can have its members elsewhere.
func TestReopenWithUnreadableTypes(t *testing.T) {
	need.Root(t)
	path := filepath.Join(need.BPFFS(t), "typed")
	pin := func(first, second string) {
		u32 := &btf.Int{Name: "unsigned int", Size: 4}
		value := &btf.Struct{Name: "value", Size: 8, Members: []btf.Member{{Name: first, Type: u32}, {Name: second, Type: u32, Offset: 32}}}
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 4, Key: u32, Value: value})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		_ = os.Remove(path) // The first call finds no pin.
		if err := m.Pin(path); err != nil {
			t.Fatal(err)
		}
	}
	pin("tenant", "port")
	h := openHost(t)
	old, err := h.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	pin("port", "tenant")
	withCapabilities(t, []int{unix.CAP_BPF}, func() {
		if _, err := h.Reopen(old); !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "CAP_PERFMON") {
			t.Errorf("error is %v, want ErrPermission that names CAP_PERFMON", err)
		}
	})
	withCapabilities(t, []int{unix.CAP_BPF, unix.CAP_PERFMON}, func() {
		again, err := h.Reopen(old)
		if err != nil {
			t.Error(err)
			return
		}
		defer again.Close()
		if _, value := again.Layouts(); value.Fields[0].Name != "port" {
			t.Errorf("the value has the type %+v", value)
		}
	})
}
