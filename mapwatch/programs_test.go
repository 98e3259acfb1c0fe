//go:build linux

package mapwatch_test

import (
	"runtime"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestPrograms: a loaded program is listed with the maps that it uses, and only with these.
func TestPrograms(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	host := openHost(t)
	if _, err := host.Programs(); err != nil { // The iterator stays loaded, and must see later programs.
		t.Fatal(err)
	}
	var used []mapwatch.ProgramMap
	code := asm.Instructions{}
	for _, spec := range []ebpf.MapSpec{
		{Name: "reh_flows", Type: ebpf.Hash, KeySize: 4, ValueSize: 12, MaxEntries: 1},
		{Name: "reh_ports", Type: ebpf.Queue, ValueSize: 4, MaxEntries: 1},
	} {
		m, err := ebpf.NewMap(&spec)
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		info, err := m.Info()
		if err != nil {
			t.Fatal(err)
		}
		id, _ := info.ID()
		used = append(used, mapwatch.ProgramMap{ID: uint32(id), Type: map[ebpf.MapType]string{ebpf.Hash: mapwatch.TypeHash, ebpf.Queue: mapwatch.TypeQueue}[spec.Type], Name: spec.Name,
			KeyBytes: int(spec.KeySize), ValueBytes: int(spec.ValueSize)})
		code = append(code, asm.LoadMapPtr(asm.R1, m.FD()))
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "reh_balancer", Type: ebpf.SocketFilter, License: "GPL",
		Instructions: append(code, asm.Mov.Imm(asm.R0, 0), asm.Return())})
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	programs, err := host.Programs()
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(programs, func(p mapwatch.Program) bool { return p.Name == "reh_balancer" })
	if at < 0 || !slices.Equal(programs[at].Maps, used) {
		t.Errorf("want program reh_balancer with %+v, got %+v", used, programs)
	}
	runtime.KeepAlive(program)
}

// BenchmarkPrograms lists 200 programs with 8 maps each.
func BenchmarkPrograms(b *testing.B) {
	need.Root(b)
	need.BPF(b)
	var references asm.Instructions
	for range 8 {
		m, _ := newVariables(b, 0)
		references = append(references, asm.LoadMapPtr(asm.R1, m.FD()))
	}
	for range 200 {
		program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "listed", Type: ebpf.SocketFilter, Instructions: append(references, asm.Mov.Imm(asm.R0, 0), asm.Return())})
		if err != nil {
			b.Fatal(err)
		}
		defer program.Close()
	}
	h := openHost(b)
	if _, err := h.Programs(); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if _, err := h.Programs(); err != nil {
			b.Fatal(err)
		}
	}
}
