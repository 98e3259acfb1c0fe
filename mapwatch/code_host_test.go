//go:build linux

package mapwatch_test

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/caps"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestUses: what the kernel shows of a loaded program says the same as what the compiler wrote, and
// has the timeout that the loader put into the constants.
func TestUses(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	if !need.HaveTimers(t) { // the gateway uses them
		return
	}
	spec, err := ebpf.LoadCollectionSpec("../test/cmd/gateway/gateway_bpfel.o")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range spec.Maps {
		m.Pinning = ebpf.PinNone
	}
	if err := spec.Variables["idle_ns"].Set(uint64(1e9)); err != nil { // with 0, the kernel leaves a comparison out
		t.Fatal(err)
	}
	c, err := ebpf.NewCollection(spec)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	want, err := os.ReadFile("../internal/bpf/code/testdata/gateway.txt")
	if err != nil {
		t.Fatal(err)
	}
	h := openHost(t)
	timeouts := 0
	for name, m := range c.Maps {
		if name == ".rodata" { // the reader takes its values in place of its members
			continue
		}
		info, err := m.Info()
		if err != nil {
			t.Fatal(err)
		}
		id, _ := info.ID()
		uses, err := h.Uses(t.Context(), []uint32{uint32(id)})
		if err != nil {
			t.Fatal(err)
		}
		var got, expected strings.Builder
		for _, u := range uses {
			switch line := fmt.Sprintf("%s %s\n", name, u); {
			case u.Map != uint32(id):
			case u.After > 0:
				timeouts++
			case u.Does == code.ComparesClock && !strings.Contains(string(want), line): // it shows only once the timeout is a constant
			default:
				got.WriteString(line)
			}
		}
		for line := range strings.Lines(string(want)) {
			if strings.HasPrefix(line, name+" ") && !strings.Contains(line, "times out") && !strings.Contains(line, "keeps the shift") { // uptime_ns is a constant here
				expected.WriteString(line)
			}
		}
		if got.String() != expected.String() {
			t.Errorf("got\n%s\nwant\n%s", &got, &expected)
		}
	}
	if timeouts == 0 {
		t.Error("no element times out after idle_ns")
	}
	runtime.KeepAlive(c)
}

// purposeFacts is what the programs of testdata/purposes.bpf.c do, on every kernel.
//
//go:embed testdata/purposes.txt
var purposeFacts string

func idOfMap(t testing.TB, m *ebpf.Map) uint32 {
	t.Helper()
	info, err := m.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, _ := info.ID()
	return uint32(id)
}

// checkPurposes loads testdata/purposes.bpf.c, and reads the programs with only these capabilities.
func checkPurposes(t *testing.T, h *mapwatch.Host, capabilities ...int) {
	t.Helper()
	spec, err := loadPurposes()
	if err != nil {
		t.Fatal(err)
	}
	c, err := ebpf.NewCollection(spec)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var got strings.Builder
	for _, name := range slices.Sorted(maps.Keys(c.Maps)) {
		id := idOfMap(t, c.Maps[name])
		var uses []code.Use
		read := func() (err error) {
			uses, err = h.Uses(t.Context(), []uint32{id})
			return err
		}
		if err := caps.With(t, read, capabilities...); err != nil {
			t.Fatal(err)
		}
		for _, u := range uses {
			if u.Map == id && name != ".rodata" { // The verifier of some kernels folds constants.
				fmt.Fprintln(&got, name, u)
			}
		}
	}
	if got.String() != purposeFacts {
		t.Errorf("got\n%s\nwant\n%s", &got, purposeFacts)
	}
}

// hostThatHasListed returns a Host in the state that node.New leaves it in.
func hostThatHasListed(t *testing.T) *mapwatch.Host {
	t.Helper()
	need.Root(t)
	need.BPF(t)
	if err := rlimit.RemoveMemlock(); err != nil { // The unit has LimitMEMLOCK for Linux 5.10.
		t.Fatal(err)
	}
	h := openHost(t)
	list := func() error {
		_, err := h.Programs()
		return err
	}
	if err := caps.With(t, list, unix.CAP_BPF, unix.CAP_PERFMON); err != nil {
		t.Fatal(err)
	}
	return h
}

// TestUsesOfLaterPrograms: the capabilities that an agent keeps are enough for a program that comes later.
func TestUsesOfLaterPrograms(t *testing.T) {
	checkPurposes(t, hostThatHasListed(t), unix.CAP_BPF, unix.CAP_PERFMON)
}

func TestUsesNamesTheMissingCapability(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	h := openHost(t)
	read := func() error {
		_, err := h.Uses(t.Context(), nil)
		return err
	}
	if err := caps.With(t, read, unix.CAP_BPF); !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "lacks CAP_PERFMON") {
		t.Errorf("got %v, want ErrPermission for CAP_PERFMON", err)
	}
}

// newVariables returns an array with one value of 8 bytes, and its ID.
func newVariables(t testing.TB, flags uint32) (*ebpf.Map, uint32) {
	t.Helper()
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 1, Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return m, idOfMap(t, m)
}

// loadStamp loads a program that stores the clock in m, after these instructions have changed it in r0.
func loadStamp(t *testing.T, m *ebpf.Map, change ...asm.Instruction) (*ebpf.Program, uint32) {
	t.Helper()
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "stamp", Type: ebpf.SocketFilter, License: "GPL", Instructions: slices.Concat(
		asm.Instructions{asm.FnKtimeGetNs.Call()}, change,
		asm.Instructions{asm.LoadMapValue(asm.R1, m.FD(), 0), asm.StoreMem(asm.R1, 0, asm.R0, asm.DWord), asm.Mov.Imm(asm.R0, 0), asm.Return()})})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Close() })
	info, err := program.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, _ := info.ID()
	return program, uint32(id)
}

// storesClock reports whether programs store the clock in a map, in this unit.
func storesClock(t *testing.T, h *mapwatch.Host, id uint32, unit time.Duration) bool {
	t.Helper()
	uses, err := h.Uses(t.Context(), []uint32{id})
	if err != nil {
		t.Fatal(err)
	}
	return slices.Contains(uses, code.Use{Member: code.Member{Map: id, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: uint64(unit)}, InPlace: true})
}

// TestUsesThroughScratchSpace: only a program that does not use the map reads the clock.
func TestUsesThroughScratchSpace(t *testing.T) {
	h := hostThatHasListed(t)
	scratch, _ := newVariables(t, 0)
	m, id := newVariables(t, 0)
	loadStamp(t, scratch)
	loadStamp(t, m, asm.LoadMapValue(asm.R1, scratch.FD(), 0), asm.LoadMem(asm.R0, asm.R1, 0, asm.DWord))
	if !storesClock(t, h, id, time.Nanosecond) {
		t.Error("the clock is lost in the scratch space")
	}
}

// filler returns instructions that change nothing that matters.
func filler(n int) asm.Instructions {
	return slices.Repeat(asm.Instructions{asm.Mov.Imm(asm.R7, 1)}, n)
}

// TestUsesOfLongPrograms: the instructions end before, at and behind the end of a chunk of 2,048.
func TestUsesOfLongPrograms(t *testing.T) {
	h := hostThatHasListed(t)
	for _, length := range []int{2047, 2048, 2051, 10000} {
		m, id := newVariables(t, 0)
		loadStamp(t, m, filler(length-6)...)
		if !storesClock(t, h, id, time.Nanosecond) {
			t.Errorf("the end of %d instructions was not read", length)
		}
	}
}

func TestTooLargeProgramHidesOnlyItsMaps(t *testing.T) {
	h := hostThatHasListed(t)
	hidden, hiddenID := newVariables(t, 0)
	other, otherID := newVariables(t, 0)
	_, large := loadStamp(t, hidden, filler(1<<18)...)
	loadStamp(t, hidden)
	loadStamp(t, other)
	for range 2 {
		uses, err := h.Uses(t.Context(), []uint32{hiddenID})
		if len(uses) > 0 || !errors.Is(err, mapwatch.ErrUnsupported) || !strings.Contains(err.Error(), fmt.Sprintf("stamp (ID %d): it is too large", large)) {
			t.Errorf("got %v and %v, want only an error that names the program", uses, err)
		}
	}
	if mapwatch.AnalysisOf(h, large) == nil {
		t.Error("the failure is not cached")
	}
	uses, err := h.Uses(t.Context(), []uint32{hiddenID, otherID})
	if len(uses) == 0 || mapwatch.Unread(err, otherID) != nil || mapwatch.Unread(err, hiddenID) == nil {
		t.Errorf("got %v and %v, want the uses of the other map, and an error for the first one alone", uses, err)
	}
}

func TestCanceledAnalysisIsNoFailure(t *testing.T) {
	h := hostThatHasListed(t)
	m, id := newVariables(t, 0)
	loadStamp(t, m, filler(2000)...)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := h.Uses(ctx, []uint32{id}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the end of the context", err)
	}
	if !storesClock(t, h, id, time.Nanosecond) {
		t.Error("the next call has no result")
	}
}

func TestAnalysisIsSharedAndEndsWithItsProgram(t *testing.T) {
	h := hostThatHasListed(t)
	m, id := newVariables(t, 0)
	first, firstID := loadStamp(t, m)
	storesClock(t, h, id, time.Nanosecond)
	analysis := mapwatch.AnalysisOf(h, firstID)
	_, secondID := loadStamp(t, m)
	storesClock(t, h, id, time.Nanosecond)
	if analysis == nil || mapwatch.AnalysisOf(h, firstID) != analysis || mapwatch.AnalysisOf(h, secondID) != analysis {
		t.Error("equal programs were analyzed more than once")
	}
	first.Close()
	// A child process of another test can hold the descriptor until its exec.
	for deadline := time.Now().Add(time.Minute); mapwatch.AnalysisOf(h, firstID) != nil; time.Sleep(time.Millisecond) {
		if _, err := h.Programs(); err != nil || time.Now().After(deadline) {
			t.Fatalf("the analysis has outlived its program: %v", err)
		}
	}
	if !storesClock(t, h, id, time.Nanosecond) {
		t.Error("the other program has lost its analysis")
	}
}

// TestUsesAfterALateFreeze: the loader freezes the unit of a time after the program was first read.
func TestUsesAfterALateFreeze(t *testing.T) {
	h := hostThatHasListed(t)
	m, id := newVariables(t, 0)
	constants, _ := newVariables(t, unix.BPF_F_RDONLY_PROG)
	if err := constants.Put(uint32(0), uint64(time.Second)); err != nil {
		t.Fatal(err)
	}
	loadStamp(t, m, asm.LoadMapValue(asm.R1, constants.FD(), 0), asm.LoadMem(asm.R1, asm.R1, 0, asm.DWord), asm.Div.Reg(asm.R0, asm.R1))
	if storesClock(t, h, id, time.Second) {
		t.Error("a variable counts as a constant")
	}
	if err := constants.Freeze(); err != nil {
		t.Fatal(err)
	}
	if !storesClock(t, h, id, time.Second) {
		t.Error("the frozen unit was not read")
	}
}

func TestProgramsWithoutTheCodeIterator(t *testing.T) {
	repair := mapwatch.BreakCodeIterator()
	defer repair()
	h := hostThatHasListed(t)
	m, id := newVariables(t, 0)
	_, program := loadStamp(t, m)
	programs, err := h.Programs()
	if err != nil || !slices.ContainsFunc(programs, func(p mapwatch.Program) bool { return p.ID == program }) {
		t.Errorf("the program is not listed: %v", err)
	}
	if _, err := h.Uses(t.Context(), []uint32{id}); err == nil {
		t.Error("Uses has hidden the failure")
	}
	repair()
	if !storesClock(t, h, id, time.Nanosecond) {
		t.Error("Uses has not loaded the iterator again")
	}
}
