//go:build linux

package mapwatch_test

import (
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/conformance"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/seed"
)

// subject returns this machine's kernel for the conformance suite.
func subject(t *testing.T) conformance.Subject {
	t.Helper()
	need.Root(t) // for id: and name: targets
	dir := need.BPFFS(t)
	h := openHost(t)
	maps, pins := 0, 0
	hasNetwork := false
	s := conformance.Subject{
		Seed:   seed.Base(),
		Kernel: h,
		Create: func(t *testing.T, shape mapwatch.Shape) conformance.Program {
			maps++
			return newProgram(t, filepath.Join(dir, fmt.Sprintf("map%d", maps)), shape)
		},
		Outer: func(t *testing.T, inner ...conformance.Program) string { return pinOuter(t, dir, inner) },
		Attach: func(t *testing.T, device string, used ...conformance.Program) {
			if !hasNetwork {
				hasNetwork = true
				enterNetwork(t)
			}
			var maps []*ebpf.Map
			for _, p := range used {
				maps = append(maps, p.(*program).m)
			}
			attachXDP(t, device, usesOf(maps...))
		},
		Pins: func(*testing.T) string {
			pins++
			return filepath.Join(dir, fmt.Sprintf("pins%d", pins))
		},
		Kill: func(_ *testing.T, w mapwatch.Watch) { mapwatch.AbandonWatch(w) },
		Refused: map[string]error{
			dir:                              mapwatch.ErrNotMap,
			pinProgram(t, dir):               mapwatch.ErrNotMap,
			ordinaryFile(t):                  mapwatch.ErrNotMap,
			filepath.Join(t.TempDir(), "no"): mapwatch.ErrNotFound,
			"/dev/null":                      mapwatch.ErrNotMap,
		},
	}
	if m, err := ebpf.NewMap(&ebpf.MapSpec{Type: mapwatch.RHash, KeySize: 4, ValueSize: 4, MaxEntries: 4, Flags: unix.BPF_F_NO_PREALLOC}); err != nil {
		s.Lacks = append(s.Lacks, mapwatch.TypeRHash) // before Linux 7.2
	} else {
		m.Close()
	}
	for mapType, spec := range refusedTypes() {
		s.Refused[pinMap(t, filepath.Join(dir, mapType), spec)] = mapwatch.ErrType
	}
	return s
}

func openHost(t testing.TB) *mapwatch.Host {
	t.Helper()
	h, err := mapwatch.OpenHost()
	if err != nil {
		t.Fatal(err)
	}
	mapwatch.ShareKernelBTF(h)
	t.Cleanup(func() {
		if err := h.Close(); err != nil {
			t.Error(err)
		}
	})
	return h
}

func refusedTypes() map[string]*ebpf.MapSpec {
	inner := &ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1}
	return map[string]*ebpf.MapSpec{
		"queue":         {Type: ebpf.Queue, ValueSize: 4, MaxEntries: 4},
		"ringbuf":       {Type: ebpf.RingBuf, MaxEntries: uint32(os.Getpagesize())},
		"prog_array":    {Type: ebpf.ProgramArray, KeySize: 4, ValueSize: 4, MaxEntries: 4},
		"hash_of_maps":  {Type: ebpf.HashOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 4, InnerMap: inner},
		"array_of_maps": {Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 4, InnerMap: inner},
	}
}

func pinMap(t testing.TB, path string, spec *ebpf.MapSpec) string {
	t.Helper()
	m, err := ebpf.NewMap(spec)
	if err != nil {
		t.Fatalf("create map %s: %v", path, err)
	}
	defer m.Close()
	if err := m.Pin(path); err != nil {
		t.Fatal(err)
	}
	return path
}

func pinOuter(t *testing.T, dir string, inner []conformance.Program) string {
	t.Helper()
	path := filepath.Join(dir, "outer")
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	outer, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 8,
		InnerMap: &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 4}})
	if err != nil {
		t.Fatal(err)
	}
	defer outer.Close()
	for i, p := range inner {
		if err := outer.Put(uint32(2*i), p.(*program).m); err != nil {
			t.Fatal(err)
		}
	}
	if err := outer.Pin(path); err != nil {
		t.Fatal(err)
	}
	return path
}

func pinProgram(t *testing.T, dir string) string {
	t.Helper()
	prog, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type:         ebpf.SocketFilter,
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()},
		License:      "GPL",
	})
	if err != nil {
		t.Fatalf("load a socket filter: %v", err)
	}
	defer prog.Close()
	path := filepath.Join(dir, "prog")
	if err := prog.Pin(path); err != nil {
		t.Fatal(err)
	}
	return path
}

func ordinaryFile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("not a map"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// program owns a pinned map of this machine's kernel.
type program struct {
	m     *ebpf.Map
	path  string
	shape mapwatch.Shape
}

func newProgram(t testing.TB, path string, shape mapwatch.Shape) *program {
	t.Helper()
	spec := &ebpf.MapSpec{
		Name:       fmt.Sprintf("c%08x", crc32.ChecksumIEEE([]byte(path))), // maps of earlier tests, in other folders, are freed late
		Type:       ebpf.Hash,
		KeySize:    uint32(shape.KeyBytes),
		ValueSize:  uint32(shape.ValueBytes),
		MaxEntries: uint32(shape.MaxEntries),
	}
	switch shape.Type {
	case mapwatch.TypeLRUHash:
		spec.Type = ebpf.LRUHash
	case mapwatch.TypeArray:
		spec.Type = ebpf.Array
	case mapwatch.TypeLPMTrie:
		spec.Type, spec.Flags = ebpf.LPMTrie, unix.BPF_F_NO_PREALLOC // tries need the flag
	case mapwatch.TypeRHash:
		spec.Type, spec.Flags = mapwatch.RHash, unix.BPF_F_NO_PREALLOC
	}
	switch shape.Type {
	case mapwatch.TypeQueue:
		spec.Type = ebpf.Queue
	case mapwatch.TypeStack:
		spec.Type = ebpf.Stack
	case mapwatch.TypePerCPUHash:
		spec.Type = ebpf.PerCPUHash
	case mapwatch.TypeLRUPerCPUHash:
		spec.Type = ebpf.LRUCPUHash
	case mapwatch.TypePerCPUArray:
		spec.Type = ebpf.PerCPUArray
	}
	m, err := ebpf.NewMap(spec)
	if err != nil {
		t.Fatalf("create map: %v", err)
	}
	t.Cleanup(func() { m.Close() })
	if err := m.Pin(path); err != nil {
		t.Fatal(err)
	}
	return &program{m, path, shape}
}

func (p *program) Target() string                    { return p.path }
func (p *program) Update(key, value []byte) error    { return p.update(key, value, ebpf.UpdateAny) }
func (p *program) Insert(key, value []byte) error    { return p.update(key, value, ebpf.UpdateNoExist) }
func (p *program) Overwrite(key, value []byte) error { return p.update(key, value, ebpf.UpdateExist) }
func (p *program) Delete(key []byte) error           { return p.m.Delete(key) }

// update writes the value, in a per-CPU map for each CPU.
func (p *program) update(key, value []byte, flags ebpf.MapUpdateFlags) error {
	switch p.m.Type() {
	case ebpf.PerCPUHash, ebpf.LRUCPUHash, ebpf.PerCPUArray:
		return p.m.Update(key, slices.Repeat([][]byte{value}, ebpf.MustPossibleCPU()), flags)
	}
	return p.m.Update(key, value, flags)
}

// Drain deletes all elements in one call, because a single bucket can hold them
// all.
func (p *program) Drain() error {
	n, cpus := p.shape.MaxEntries, 1
	switch p.m.Type() {
	case ebpf.PerCPUHash, ebpf.LRUCPUHash:
		cpus = ebpf.MustPossibleCPU()
	}
	array := func(size, n int) any {
		element := reflect.ArrayOf(size, reflect.TypeFor[byte]())
		return reflect.MakeSlice(reflect.SliceOf(element), n, n).Interface()
	}
	_, err := p.m.BatchLookupAndDelete(new(ebpf.MapBatchCursor), array(p.shape.KeyBytes, n), array(p.shape.ValueBytes, cpus*n), nil)
	if errors.Is(err, ebpf.ErrKeyNotExist) { // these were the last ones
		return nil
	}
	return err
}

func (p *program) Freeze(t *testing.T) {
	t.Helper()
	if err := p.m.Freeze(); err != nil {
		t.Fatal(err)
	}
}

func (p *program) Unpin(t *testing.T) {
	t.Helper()
	if err := os.Remove(p.path); err != nil {
		t.Fatal(err)
	}
}

func (p *program) Replace(t *testing.T) conformance.Program {
	t.Helper()
	p.Unpin(t)
	return newProgram(t, p.path, p.shape)
}

// TestInnerOfLongArray: an outer array with a place for each port is mostly empty.
func TestInnerOfLongArray(t *testing.T) {
	need.Root(t)
	spec := &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 4}
	outer, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 2048, InnerMap: spec})
	if err != nil {
		t.Fatal(err)
	}
	defer outer.Close()
	path := filepath.Join(need.BPFFS(t), "outer")
	for _, port := range []uint32{0, 443, 2047} {
		inner, err := ebpf.NewMap(spec)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(outer.Put(port, inner), inner.Close(), outer.Pin(path)); err != nil {
			t.Fatal(err)
		}
	}
	if inner, err := openHost(t).Inner(path + "/*"); err != nil || len(inner) != 3 {
		t.Errorf("got %v and %v, want 3 maps", inner, err)
	}
}
