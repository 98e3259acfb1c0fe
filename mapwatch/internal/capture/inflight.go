//go:build linux

package capture

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// inFlightImages is IMAGES in bpf/inflight.bpf.c.
const inFlightImages = 64

// inFlight tells whether writes that hooks see are in progress, see
// bpf/inflight.bpf.c. That takes some microseconds and interrupts no CPU.
//
// After a turn in which every CPU was seen without such a write, each write that
// began before the turn has its record in the ring. A CPU that stands still, or
// a kernel that is slow to end a grace period, delays nothing.
//
// Reads of batches are left out, with or without deletes. Their functions copy to
// user space, so a thread can enter on one CPU and leave on another. The counts of
// both would then be wrong until another program is attached.
//
// inFlight is not safe for concurrent use.
type inFlight struct {
	collection *ebpf.Collection
	turn       uint64
}

// openInFlight is for a capture by ModeFexit with attached programs. If it returns
// an error, the capture relies on gracePeriods. ErrUnsupported is to be expected;
// with any other error, this kernel is not as it should be.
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
	if f.collection, err = ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{Cache: cache}); err != nil {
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

// add adds the function of a hook, if it is hooked and its calls can be counted.
func (f *inFlight) add(c *capture, h hook) error {
	l := c.links[h.program(c.mode)]
	if l == nil || h.moves {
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

// run runs a program that returns 0 if the kernel is not as it expects.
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

// begin begins a turn. Call over until it returns true.
func (f *inFlight) begin() { f.turn++ }

// over reports whether every CPU was seen without a write since begin.
func (f *inFlight) over() (bool, error) {
	var pending uint32
	if err := f.collection.Variables[inflightVarTurn].Set(f.turn); err != nil {
		return false, err
	}
	if err := f.run(inflightProgLook); err != nil {
		return false, err
	}
	err := f.collection.Variables[inflightVarPending].Get(&pending)
	return err == nil && pending == 0, err
}

func (f *inFlight) close() { f.collection.Close() }
