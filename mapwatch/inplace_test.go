//go:build linux

package mapwatch_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

func valueLayout(m mapwatch.Map) layout.Layout {
	_, value := m.Layouts()
	return value
}

// newCountedMap creates a map whose values have a lock, a counter and a state.
// count runs a program that looks key 0 up and adds step to the counter, exactly n
// times: a signal can end a run early, and the library then repeats all of it.
func newCountedMap(t *testing.T, mapType ebpf.MapType, step int32) (m mapwatch.Map, count func(n uint32)) {
	t.Helper()
	u32 := &btf.Int{Name: "unsigned int", Size: 4}
	u64 := &btf.Int{Name: "unsigned long long", Size: 8}
	var lock btf.Type = &btf.Struct{Name: "bpf_spin_lock", Size: 4, Members: []btf.Member{{Name: "val", Type: u32}}}
	if mapType != ebpf.Hash && mapType != ebpf.Array { // the kernel allows no locks there
		lock = u32
	}
	path := pinMap(t, filepath.Join(need.BPFFS(t), "counted"), &ebpf.MapSpec{
		Type: mapType, KeySize: 4, ValueSize: 24, MaxEntries: 1024,
		Key: u32,
		Value: &btf.Struct{Name: "counted", Size: 24, Members: []btf.Member{
			{Name: "lock", Type: lock}, {Name: "flags", Type: u32, Offset: 32},
			{Name: "packets", Type: u64, Offset: 64}, {Name: "state", Type: u64, Offset: 128},
		}},
	})
	m, err := openHost(t).Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	raw, err := ebpf.LoadPinnedMap(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { raw.Close() })
	load := func(left *ebpf.Map) (*ebpf.Program, error) {
		return ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, License: "GPL", Instructions: asm.Instructions{
			asm.StoreImm(asm.RFP, -4, 0, asm.Word),
			asm.LoadMapPtr(asm.R1, left.FD()),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, -4),
			asm.FnMapLookupElem.Call(),
			asm.JEq.Imm(asm.R0, 0, "out"),
			asm.LoadMem(asm.R1, asm.R0, 0, asm.Word),
			asm.JEq.Imm(asm.R1, 0, "out"),
			asm.Sub.Imm(asm.R1, 1),
			asm.StoreMem(asm.R0, 0, asm.R1, asm.Word),
			asm.LoadMapPtr(asm.R1, raw.FD()),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, -4),
			asm.FnMapLookupElem.Call(),
			asm.JEq.Imm(asm.R0, 0, "out"),
			asm.Mov.Imm(asm.R1, step),
			asm.AddAtomic.Mem(asm.R0, asm.R1, asm.DWord, 8),
			asm.Mov.Imm(asm.R0, 0).WithSymbol("out"),
			asm.Return(),
		}})
	}
	return m, func(n uint32) {
		left, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1})
		if err != nil {
			t.Error(err)
			return
		}
		defer left.Close()
		prog, err := load(left)
		if err != nil {
			t.Errorf("load a program that counts: %+v", err)
			return
		}
		defer prog.Close()
		if err = left.Put(uint32(0), n); err == nil {
			_, err = prog.Run(&ebpf.RunOptions{Data: make([]byte, 64), Repeat: n})
		}
		if err != nil {
			t.Error(err)
		}
	}
}

func linuxBefore(t *testing.T, major, minor uint32) bool {
	t.Helper()
	version, err := features.LinuxVersionCode()
	if err != nil {
		t.Fatal(err)
	}
	return version < major<<16|minor<<8
}

// reachesAllCPUs reports whether programs can write each value of an element. If not, the map must say so.
func reachesAllCPUs(t *testing.T, m mapwatch.Map) bool {
	t.Helper()
	if m.Shape().CPUs == 0 || !linuxBefore(t, 5, 19) {
		return true
	}
	if err := m.InPlace(valueLayout(m)); !errors.Is(err, mapwatch.ErrUnsupported) {
		t.Errorf("in place in a per-CPU map: %v, want ErrUnsupported", err)
	}
	return false
}

// TestKeepWhileAProgramCounts: nothing is lost of what a program adds to an
// element while Apply writes the bytes around the counter, or the bits below it.
func TestKeepWhileAProgramCounts(t *testing.T) {
	need.Long(t)
	const rounds, each = 200, 500
	for _, mapType := range []ebpf.MapType{ebpf.Hash, ebpf.LRUHash, ebpf.Array, ebpf.PerCPUHash, ebpf.LRUCPUHash, ebpf.PerCPUArray} {
		for _, flagBits := range []int{0, 6} {
			t.Run(fmt.Sprintf("%s/%d", mapType, flagBits), func(t *testing.T) {
				m, count := newCountedMap(t, mapType, 1<<flagBits)
				if !reachesAllCPUs(t, m) {
					return
				}
				if err := m.InPlace(valueLayout(m)); err != nil {
					t.Fatal(err)
				}
				shape := m.Shape()
				cpus := max(shape.CPUs, 1)
				value, keep := make([]byte, shape.ElementBytes()), make([]byte, shape.ElementBytes())
				flags := func(state uint64) uint64 { return state & (1<<flagBits - 1) }
				write := func(state uint64) {
					for cpu := range cpus {
						binary.NativeEndian.PutUint64(shape.Slot(keep, cpu)[8:], ^uint64(0)<<flagBits)
						binary.NativeEndian.PutUint64(shape.Slot(value, cpu)[8:], flags(state))
						binary.NativeEndian.PutUint64(shape.Slot(value, cpu)[16:], state)
					}
					ops := []mapwatch.Op{{Key: make([]byte, 4), Value: value, Keep: keep}}
					if m.Apply(ops); ops[0].Err != nil {
						t.Error(ops[0].Err)
					}
				}
				write(1)
				counted := make(chan struct{})
				go func() {
					defer close(counted)
					for range rounds {
						count(each)
					}
				}()
				state := uint64(1)
				for done := false; !done; {
					select {
					case <-counted:
						done = true
					default:
					}
					state++
					write(state)
				}
				got, err := m.Lookup(make([]byte, 4))
				if err != nil {
					t.Fatal(err)
				}
				packets := uint64(0)
				for cpu := range cpus {
					own := shape.Slot(got, cpu)
					counter, now := binary.NativeEndian.Uint64(own[8:]), binary.NativeEndian.Uint64(own[16:])
					packets += counter >> flagBits
					if now != state || flags(counter) != flags(state) {
						t.Errorf("state %d and flags %#x, want %d and %#x", now, flags(counter), state, flags(state))
					}
				}
				lossy := flagBits > 0 && linuxBefore(t, 5, 12) // see write_in_place_5_10
				if packets != rounds*each && !lossy {
					t.Errorf("%d packets, want %d", packets, rounds*each)
				}
			})
		}
	}
}

// TestInPlaceCapabilities: CAP_BPF and CAP_PERFMON are enough. For values with a lock, the
// process must know where it is.
func TestInPlaceCapabilities(t *testing.T) {
	need.Root(t)
	m, _ := newCountedMap(t, ebpf.Hash, 1)
	h := openHost(t)
	withCapabilities(t, []int{unix.CAP_BPF}, func() {
		again, err := h.Open(m.Shape().Target)
		if err != nil {
			t.Error(err)
			return
		}
		defer again.Close()
		// The verifier of Linux 7.3 needs no more.
		if err := again.InPlace(valueLayout(m)); err != nil && (!errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "CAP_PERFMON")) {
			t.Errorf("error is %v, want ErrPermission that names CAP_PERFMON", err)
		}
	})
	withCapabilities(t, []int{unix.CAP_BPF, unix.CAP_PERFMON}, func() {
		for _, value := range []layout.Layout{{}, valueLayout(m)} {
			again, err := h.Open(m.Shape().Target)
			if err != nil {
				t.Error(err)
				return
			}
			defer again.Close()
			err = again.InPlace(value)
			if value.Known() && err != nil {
				t.Error(err)
			}
			if !value.Known() && (!errors.Is(err, mapwatch.ErrUnsupported) || !strings.Contains(err.Error(), "types")) {
				t.Errorf("error is %v, want ErrUnsupported that asks for the types", err)
			}
		}
	})
}

// TestKeepLeavesTimers: unlike other writes, one in place does not end a timer.
func TestKeepLeavesTimers(t *testing.T) {
	if !need.HaveTimers(t) {
		return
	}
	for _, mapType := range []ebpf.MapType{ebpf.Hash, ebpf.LRUHash, ebpf.Array} {
		t.Run(mapType.String(), func(t *testing.T) {
			m, start := newTimerMap(t, mapType)
			if err := m.InPlace(valueLayout(m)); err != nil {
				t.Fatal(err)
			}
			keep := make([]byte, 24)
			copy(keep[16:], []byte{0xff, 0xff, 0xff, 0xff}) // what the timer sets
			write := func(n byte) {
				value := append(bytes.Repeat([]byte{0xff}, 16), 0, 0, 0, 0, n, 0, 0, 0)
				ops := []mapwatch.Op{{Key: make([]byte, 4), Value: value, Keep: keep}}
				if m.Apply(ops); ops[0].Err != nil {
					t.Fatal(ops[0].Err)
				}
			}
			write(1)
			start()
			write(2)
			fired := func() bool {
				got, err := m.Lookup(make([]byte, 4))
				return err == nil && got[16] != 0 && got[20] == 2
			}
			for deadline := time.Now().Add(10 * time.Minute); !fired(); time.Sleep(time.Millisecond) {
				if time.Now().After(deadline) {
					got, err := m.Lookup(make([]byte, 4))
					t.Fatalf("the timer did not fire: value %x, %v", got, err)
				}
			}
		})
	}
}

// TestKeepInLargeValues: where nothing can be written in place, Apply reads the
// element and writes it back, and InPlace says so.
func TestKeepInLargeValues(t *testing.T) {
	const valueBytes = 2000
	p := newProgram(t, filepath.Join(need.BPFFS(t), "large"), mapwatch.Shape{KeyBytes: 4, ValueBytes: valueBytes, MaxEntries: 4})
	m, err := openHost(t).Open(p.Target())
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.InPlace(valueLayout(m)); !errors.Is(err, mapwatch.ErrUnsupported) {
		t.Errorf("error is %v, want ErrUnsupported", err)
	}
	keep := make([]byte, valueBytes)
	keep[7] = 0xff
	for n := range byte(3) {
		ops := []mapwatch.Op{{Key: make([]byte, 4), Value: bytes.Repeat([]byte{n + 1}, valueBytes), Keep: keep}}
		if m.Apply(ops); ops[0].Err != nil {
			t.Fatal(ops[0].Err)
		}
	}
	if got, err := m.Lookup(make([]byte, 4)); err != nil || got[7] != 1 || got[6] != 3 || got[8] != 3 {
		t.Errorf("value begins with %x, want 3 around a 1: %v", got[:10], err)
	}
}

// TestKeepFillsAMap: many new elements are inserted at once, and each gets all of its value.
func TestKeepFillsAMap(t *testing.T) {
	const entries = 3000
	m := openMap(t, entries)
	if err := m.InPlace(valueLayout(m)); err != nil {
		t.Fatal(err)
	}
	keep := []byte{0xff, 0xff, 0, 0}
	var ops []mapwatch.Op
	for i := range uint32(entries + 10) {
		b := binary.BigEndian.AppendUint32(nil, i+1)
		ops = append(ops, mapwatch.Op{Key: b, Value: b, Keep: keep})
	}
	m.Apply(ops[:100]) // these are there then
	m.Apply(ops)
	for i, op := range ops {
		if full := i >= entries; errors.Is(op.Err, mapwatch.ErrFull) != full || !full && op.Err != nil {
			t.Fatalf("op %d: %v", i, op.Err)
		}
	}
	for _, op := range ops[:entries] {
		if got, err := m.Lookup(op.Key); err != nil || !bytes.Equal(got, op.Value) {
			t.Fatalf("key %x has value %x, want the same: %v", op.Key, got, err)
		}
	}
}

func TestInPlaceNamesExclusiveMap(t *testing.T) {
	need.Root(t)
	need.Kernel(t, 6, 18)
	var hash [32]byte
	create := struct {
		mapType, keyBytes, valueBytes, maxEntries uint32
		_                                         [64]byte
		hash                                      unsafe.Pointer
		hashBytes                                 uint32
	}{mapType: uint32(ebpf.Hash), keyBytes: 4, valueBytes: 8, maxEntries: 1, hash: unsafe.Pointer(&hash), hashBytes: uint32(len(hash))}
	fd, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_MAP_CREATE, uintptr(unsafe.Pointer(&create)), unsafe.Sizeof(create))
	if errno != 0 {
		t.Fatal(errno)
	}
	created, err := ebpf.NewMapFromFD(int(fd))
	if err != nil {
		t.Fatal(err)
	}
	defer created.Close()
	pin := need.BPFFS(t) + "/exclusive"
	if err := created.Pin(pin); err != nil {
		t.Fatal(err)
	}
	m, err := openHost(t).Open(pin)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.InPlace(layout.Layout{}); !errors.Is(err, mapwatch.ErrUnsupported) || !strings.Contains(err.Error(), "exclusive to one program") {
		t.Errorf("got %v", err)
	}
}
