//go:build linux

package capture

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// functionNames returns the functions of all hooks.
func functionNames() []string {
	var names []string
	for _, h := range hooks() {
		names = append(names, h.function)
	}
	return names
}

var allTypes = []string{bpfmap.TypeHash, bpfmap.TypeLRUHash, bpfmap.TypeArray, bpfmap.TypeLPMTrie}

// TestSelectPrograms: the object has all programs of each hook, and they are
// for the right function.
func TestSelectPrograms(t *testing.T) {
	kernel := kernelWith(t, nil, functionNames())
	for _, types := range [][]string{{bpfmap.TypeHash}, {bpfmap.TypeLRUHash}, {bpfmap.TypeArray}, {bpfmap.TypeLPMTrie}, allTypes} {
		for _, mode := range []bpfmap.Mode{bpfmap.ModeFexit, bpfmap.ModeFentry} {
			for _, catchers := range []bool{false, true} {
				spec, err := loadCapture()
				if err != nil {
					t.Fatal(err)
				}
				r := newCoverage(types)
				r.findFunctions(kernel)
				if err := r.selectPrograms(spec, kernel, mode, catchers); err != nil {
					t.Fatal(err)
				}
				if len(r.unseen) != 0 || len(r.refused) != 0 {
					t.Errorf("%v, %s: lacking %v, refused %v", types, mode, r.unseen, r.refused)
				}
				want := 0
				for _, h := range hooksOf(types...) {
					names := []string{h.program(mode)}
					if catchers && !h.noCatcher {
						names = append(names, h.catcher(mode))
					}
					for _, name := range names {
						want++
						if program := spec.Programs[name]; program == nil || program.AttachTo != h.function {
							t.Errorf("%v, %s: function %s has program %v", types, mode, h.function, program)
						}
					}
				}
				if len(spec.Programs) != want {
					t.Errorf("%v, %s: %d programs, want %d", types, mode, len(spec.Programs), want)
				}
			}
		}
	}
}

// TestFindFunctions: a function that the kernel lacks affects only the map
// types that use it.
func TestFindFunctions(t *testing.T) {
	for i, h := range hooks() {
		kernel := kernelWith(t, nil, slices.Delete(functionNames(), i, i+1))
		r := newCoverage(allTypes)
		r.findFunctions(kernel)
		for _, mapType := range allTypes {
			concerned := slices.Contains(h.types, mapType)
			switch err := r.refused[mapType]; {
			case (err != nil) != (concerned && h.unseen == ""):
				t.Errorf("without %s: %s: %v", h.function, mapType, err)
			case err != nil && (!errors.Is(err, bpfmap.ErrUnsupported) || !strings.Contains(err.Error(), h.function)):
				t.Errorf("without %s: %s: %v", h.function, mapType, err)
			}
			if got := len(r.unseen[mapType]) == 1 && strings.Contains(r.unseen[mapType][0], h.function); got != (concerned && h.unseen != "") {
				t.Errorf("without %s: %s lacks %q", h.function, mapType, r.unseen[mapType])
			}
		}
		if err := r.err(); err != nil {
			t.Errorf("without %s: %v", h.function, err)
		}
	}
}

// TestFindFunctionsBefore: an operation that the kernel lacks needs no hook.
func TestFindFunctionsBefore(t *testing.T) {
	integer := &btf.Int{Name: "int", Size: 4}
	var functions []btf.Type
	for _, name := range functionNames() {
		if name != "__htab_map_lookup_and_delete_elem" {
			functions = append(functions, &btf.Func{Name: name, Type: &btf.FuncProto{Return: integer}, Linkage: btf.StaticFunc})
		}
	}
	for operation, want := range map[string]int{"map_delete_elem": 0, "map_lookup_and_delete_elem": 1} {
		operations := &btf.Struct{Name: "bpf_map_ops", Size: 4, Members: []btf.Member{{Name: operation, Type: integer}}}
		r := newCoverage(allTypes)
		r.findFunctions(kernelOf(t, append(functions, operations)...))
		if got := len(r.unseen[bpfmap.TypeHash]); got != want {
			t.Errorf("with %s: lacking %q", operation, r.unseen)
		}
	}
}

func TestReachOfNothing(t *testing.T) {
	r := newCoverage([]string{bpfmap.TypeHash, bpfmap.TypeArray, bpfmap.TypeLPMTrie})
	same := errors.New("same")
	r.refuse(bpfmap.TypeHash, same)
	r.refuse(bpfmap.TypeArray, same)
	if err := r.err(); err != nil {
		t.Errorf("with one type left: %v", err)
	}
	r.refuse(bpfmap.TypeLPMTrie, bpfmap.ErrUnsupported)
	if err := r.err(); !errors.Is(err, same) || !errors.Is(err, bpfmap.ErrUnsupported) || strings.Count(err.Error(), "same") != 1 {
		t.Errorf("with none: %v", err)
	}
}
