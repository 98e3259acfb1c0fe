//go:build linux

package capture

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// inFlightImages is the maximum number of trampoline images that inFlight tracks (IMAGES in
// bpf/inflight.bpf.c).
const inFlightImages = 64

// inFlight detects whether calls of hooked functions are in progress (bpf/inflight.bpf.c). A poll takes
// some microseconds and interrupts no CPU.
//
// A round ends when polls have found each CPU at least once with no call in progress. Each write that began
// before the round then has its record in the ring. Unlike a grace period, a round does not wait for a CPU
// that stalls elsewhere.
//
// Batch lookups, with or without deletes, are not tracked. They copy to user space, so a thread can enter
// on one CPU and leave on another. The counts of both CPUs would then be wrong until another program is
// attached.
//
// inFlight is not safe for concurrent use.
type inFlight struct {
	collection *ebpf.Collection
	round      uint64
}

// openInFlight starts to track the attached hooks of c. It returns ErrUnsupported for ModeFentry and before
// Linux 5.19; any other error is unexpected. After an error, the caller must use gracePeriods.
func openInFlight(c *capture, cache *btf.Cache) (_ *inFlight, err error) {
	if c.mode != bpfmap.ModeFexit || len(c.links) == 0 {
		return nil, fmt.Errorf("look for writes in progress: only trampolines with fexit programs count them: %w", bpfmap.ErrUnsupported)
	}
	if sys.LacksHelper(asm.FnMapLookupPercpuElem) {
		return nil, fmt.Errorf("look for writes in progress: programs can read the counts of all CPUs since Linux 5.19: %w", bpfmap.ErrUnsupported)
	}
	cpus, err := ebpf.PossibleCPU()
	if err != nil {
		return nil, fmt.Errorf("look for writes in progress: %w", err)
	}
	spec, err := loadInflight()
	if err != nil {
		return nil, fmt.Errorf("read the program that looks for writes in progress: %w", err)
	}
	if err := sys.SetVariable(spec, inflightVarCpus, uint32(cpus)); err != nil {
		return nil, err
	}
	spec.Maps[inflightMapOffsets].MaxEntries = uint32(cpus)
	spec.Maps[inflightMapQuiet].MaxEntries = uint32(inFlightImages * cpus)
	f := &inFlight{}
	if f.collection, err = ebpf.NewCollectionWithOptions(spec, *sys.LoadOptions(cache, nil)); err != nil {
		return nil, fmt.Errorf("load the program that looks for writes in progress: %w", err)
	}
	defer func() {
		if err != nil {
			f.close()
		}
	}()
	if err := f.run(inflightProgFindOffsets); err != nil {
		return nil, err
	}
	for _, h := range hooks() {
		if err := f.add(c, h); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// add tracks the calls of a hook's function, unless the hook is detached or its calls can migrate between
// CPUs.
func (f *inFlight) add(c *capture, h hook) error {
	l := c.links[h.program(c.mode)]
	if l == nil || h.migrates {
		return nil
	}
	var fd int
	var pinned uint32
	switch l := l.(type) {
	case fileLink:
		fd, pinned = int(l.file.Fd()), 1
	case interface{ FD() int }:
		fd = l.FD()
	default:
		return fmt.Errorf("look for writes in progress: a link of type %T has no descriptor", l)
	}
	err := errors.Join(
		f.collection.Variables[inflightVarLinkFd].Set(uint32(fd)),
		f.collection.Variables[inflightVarLinkPinned].Set(pinned),
	)
	if err != nil {
		return fmt.Errorf("look for writes in progress: %w", err)
	}
	return f.run(inflightProgAddFunction)
}

// run runs a program of bpf/inflight.bpf.c once. It fails if the program does not recognise the kernel's
// data structures.
func (f *inFlight) run(program string) error {
	// The programs ignore the packet, but the kernel needs one.
	result, err := f.collection.Programs[program].Run(&ebpf.RunOptions{Data: make([]byte, sys.PacketBytes)})
	if err != nil {
		return fmt.Errorf("look for writes in progress: run %s: %w", program, err)
	}
	if result == 0 {
		return fmt.Errorf("look for writes in progress: %s does not know this kernel", program)
	}
	return nil
}

// begin starts a round of polling. Call done until it returns true.
func (f *inFlight) begin() { f.round++ }

// done polls the CPUs, and reports whether each CPU has been free of hooked calls at some poll since begin.
func (f *inFlight) done() (bool, error) {
	var pending uint32
	if err := f.collection.Variables[inflightVarTurn].Set(f.round); err != nil {
		return false, err
	}
	if err := f.run(inflightProgLook); err != nil {
		return false, err
	}
	err := f.collection.Variables[inflightVarPending].Get(&pending)
	return err == nil && pending == 0, err
}

func (f *inFlight) close() { f.collection.Close() }
