//go:build linux

package mapwatch_test

import (
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestDescribeGlobals: with BTF, the kernel says what a data section is, whatever its name.
// Without, the name does. Flags say nothing.
func TestDescribeGlobals(t *testing.T) {
	need.Root(t)
	dir := need.BPFFS(t)
	h := openHost(t)
	program, err := ebpf.LoadCollectionSpec("internal/capture/capture_bpfel.o")
	if err != nil {
		t.Fatal(err)
	}
	section := func(name, as string) *ebpf.MapSpec {
		spec := program.Maps[name].Copy()
		spec.Name = as
		return spec
	}
	array := func(name string, entries, flags uint32) *ebpf.MapSpec {
		return &ebpf.MapSpec{Name: name, Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: entries, Flags: flags}
	}
	typed := array("lb.data", 1, 0)
	typed.Key, typed.Value = &btf.Int{Name: "u32", Size: 4}, &btf.Int{Name: "u64", Size: 8}
	for pin, test := range map[string]struct {
		spec    *ebpf.MapSpec
		globals bool
	}{
		"bss":           {section(".bss", ".bss"), true},
		"renamed":       {section(".bss", "counters"), true},
		"rodata":        {section(".rodata", "lb.rodata"), true},
		"no_btf":        {array("lb.bss", 1, 0), true},
		"long":          {array("xdp_lb_kern.bss", 1, unix.BPF_F_MMAPABLE), true},
		"suffix":        {array(".rodata.cst16", 1, unix.BPF_F_RDONLY_PROG), true},
		"cut":           {array("xdp_balancer.ro", 1, 0), true},
		"typed":         {typed, false}, // a program's own element, with a type for its key
		"mapped":        {array("state", 1, unix.BPF_F_MMAPABLE), false},
		"settings":      {array("settings", 1, unix.BPF_F_RDONLY_PROG|unix.BPF_F_MMAPABLE), false},
		"my_data":       {array("my_data", 1, 0), false},
		"database":      {array("my.database", 1, 0), false},
		"many_elements": {array("my.data", 8, 0), false},
		"hash":          {&ebpf.MapSpec{Name: "my.data", Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 1}, false},
	} {
		path := pinMap(t, filepath.Join(dir, pin), test.spec)
		var d mapwatch.Description
		var err error
		withCapabilities(t, []int{unix.CAP_BPF, unix.CAP_PERFMON}, func() { d, err = h.Describe(path) }) // as the unit has them
		if err != nil || d.Globals != test.globals || d.ID == 0 {
			t.Errorf("%s is %+v, %v; want globals %t", pin, d, err, test.globals)
		}
	}
}

// TestNamedLikeGlobals has the names that loaders give.
func TestNamedLikeGlobals(t *testing.T) {
	for name, want := range map[string]bool{
		".bss": true, "lb.bss": true, ".data.read_most": true, "my_obje.kconfig": true, ".percpu": true, "a.b.rodata": true,
		"": false, "bss": false, "lb_bss": false, "lb.bs": false, ".": false, "data.v2": false, ".datax": false,
	} {
		s := mapwatch.Shape{Name: name, Type: mapwatch.TypeArray, MaxEntries: 1}
		if s.NamedLikeGlobals() != want {
			t.Errorf("%q: want %t", name, want)
		}
	}
}
