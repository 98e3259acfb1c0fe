//go:build guest

package mapwatch_test

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// setSysctl sets a sysctl until the end of the test.
func setSysctl(t *testing.T, name, value string) {
	t.Helper()
	need.Guest(t)
	path := "/proc/sys/" + strings.ReplaceAll(name, ".", "/")
	before, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, []byte(value), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.WriteFile(path, before, 0); err != nil {
			t.Error(err)
		}
	})
}

// TestUsesOnAHardenedKernel wants the same facts from every kernel, with the capabilities of the unit.
func TestUsesOnAHardenedKernel(t *testing.T) {
	setSysctl(t, "kernel.kptr_restrict", "2")
	setSysctl(t, "kernel.unprivileged_bpf_disabled", "2")
	setSysctl(t, "net.core.bpf_jit_harden", "1")
	h := hostThatHasListed(t)
	checkPurposes(t, h, unix.CAP_BPF, unix.CAP_PERFMON)
}

// TestBlindedProgramHidesOnlyItsMaps: the kernel blinds the programs that it loads while
// bpf_jit_harden is 2. The reader has proved itself before.
func TestBlindedProgramHidesOnlyItsMaps(t *testing.T) {
	need.Guest(t)
	earlier, earlierID := newVariables(t, 0)
	loadStamp(t, earlier)
	h := hostThatHasListed(t)
	storesClock(t, h, earlierID, time.Nanosecond)
	setSysctl(t, "net.core.bpf_jit_harden", "2")
	blinded, blindedID := newVariables(t, 0)
	loadStamp(t, blinded)
	if _, err := h.Uses(t.Context(), []uint32{blindedID}); !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "net.core.bpf_jit_harden") {
		t.Errorf("got %v, want ErrPermission that names the sysctl", err)
	}
	if !storesClock(t, h, earlierID, time.Nanosecond) {
		t.Error("the earlier program was not read")
	}
}

// TestUsesOfExtensions: libxdp attaches a program as the extension of a dispatcher.
func TestUsesOfExtensions(t *testing.T) {
	need.Guest(t)
	h := hostThatHasListed(t)
	m, id := newVariables(t, 0)
	context := &btf.Pointer{Target: &btf.Struct{Name: "xdp_md"}}
	signature := &btf.FuncProto{Return: &btf.Int{Name: "int", Size: 4, Encoding: btf.Signed}, Params: []btf.FuncParam{{Name: "ctx", Type: context}}}
	begin := func(name string, ins asm.Instruction) asm.Instruction {
		ins = ins.WithSymbol(name).WithSource(asm.Comment(name))
		return btf.WithFuncMetadata(ins, &btf.Func{Name: name, Type: signature, Linkage: btf.GlobalFunc})
	}
	load := func(spec ebpf.ProgramSpec) *ebpf.Program {
		program, err := ebpf.NewProgram(&spec)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { program.Close() })
		return program
	}
	dispatcher := load(ebpf.ProgramSpec{Type: ebpf.XDP, License: "GPL", Instructions: asm.Instructions{
		begin("dispatch", asm.Call.Label("slot")), asm.Return(), begin("slot", asm.Mov.Imm(asm.R0, 2)), asm.Return()}})
	const ingressIfindex = 12 // in struct xdp_md
	load(ebpf.ProgramSpec{Type: ebpf.Extension, License: "GPL", AttachTarget: dispatcher, AttachTo: "slot", Instructions: asm.Instructions{
		begin("learn", asm.LoadMem(asm.R0, asm.R1, ingressIfindex, asm.Word)),
		asm.LoadMapValue(asm.R1, m.FD(), 0), asm.StoreMem(asm.R1, 0, asm.R0, asm.Word), asm.Return()}})
	wantUse(t, h, code.Use{Member: code.Member{Map: id, Bytes: 4}, Does: code.StoresInterface, InPlace: true})
}

func wantUse(t *testing.T, h *mapwatch.Host, want code.Use) {
	t.Helper()
	if uses, err := h.Uses(t.Context(), []uint32{want.Map}); err != nil || !slices.Contains(uses, want) {
		t.Errorf("got %v and %v, want %v", uses, err, want)
	}
}

// TestUsesOfNewerKernels counts in an element, with features that the kernel rewrites in their own way.
func TestUsesOfNewerKernels(t *testing.T) {
	need.Guest(t)
	h := hostThatHasListed(t)
	mayGoto := asm.Instruction{OpCode: 0xe5, Offset: 1}
	for name, test := range map[string]struct {
		major, minor int
		kind         ebpf.MapType
		between      asm.Instructions
	}{
		"a hash map": {5, 10, ebpf.Hash, nil},
		"may_goto":   {6, 9, ebpf.Hash, asm.Instructions{mayGoto, asm.Mov.Imm(asm.R7, 0)}},
		"RHASH":      {7, 2, mapwatch.RHash, nil},
	} {
		t.Run(name, func(t *testing.T) {
			need.Kernel(t, test.major, test.minor)
			m, err := ebpf.NewMap(&ebpf.MapSpec{Type: test.kind, KeySize: 4, ValueSize: 32, MaxEntries: 4, Flags: unix.BPF_F_NO_PREALLOC})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Close()
			program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, License: "GPL", Instructions: slices.Concat(
				asm.Instructions{asm.StoreImm(asm.RFP, -4, 0, asm.Word), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -4), asm.LoadMapPtr(asm.R1, m.FD()),
					asm.FnMapLookupElem.Call(), asm.JEq.Imm(asm.R0, 0, "end")}, test.between,
				asm.Instructions{asm.Mov.Imm(asm.R1, 1), asm.AddAtomic.Mem(asm.R0, asm.R1, asm.DWord, 8), asm.Mov.Imm(asm.R0, 0).WithSymbol("end"), asm.Return()})})
			if err != nil {
				t.Fatal(err)
			}
			defer program.Close()
			wantUse(t, h, code.Use{Member: code.Member{Map: idOfMap(t, m), At: 8, Bytes: 8}, Does: code.Adds, InPlace: true})
		})
	}
}
