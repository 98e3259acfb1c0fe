//go:build linux

package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// The yardsticks of hooks are the least programs that could be attached instead. An agent needs two,
// because the kernel skips a program that is already running on the CPU. It also needs the time of each
// change.
const (
	modeNothing mapwatch.Mode = "empty program"
	modeTwo     mapwatch.Mode = "two empty programs"
	modeCopy    mapwatch.Mode = "program that only copies"
	modeLeast   mapwatch.Mode = "two programs, copy and time"
)

// isYardstick reports whether attachLeast attaches the programs of a mode.
func isYardstick(mode mapwatch.Mode) bool {
	return slices.Contains([]mapwatch.Mode{modeNothing, modeTwo, modeCopy, modeLeast}, mode)
}

// attachLeast attaches the programs of a yardstick to updates of hash maps.
func attachLeast(mode mapwatch.Mode) (detach func() error, err error) {
	ring, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.RingBuf, MaxEntries: 16 << 20}) // nobody reads it
	if err != nil {
		return nil, err
	}
	defer ring.Close() // the program keeps it
	empty := asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}
	programs := map[mapwatch.Mode][]asm.Instructions{
		modeNothing: {empty},
		modeTwo:     {empty, empty},
		modeCopy:    {copyInstructions(ring)},
		modeLeast:   {copyInstructions(ring, asm.FnKtimeGetBootNs.Call()), empty},
	}
	var links []link.Link
	detach = func() (err error) {
		for _, l := range links {
			err = errors.Join(err, l.Close())
		}
		return err
	}
	for _, instructions := range programs[mode] {
		l, err := attachToUpdates(instructions)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("attach %s: %w", mode, err), detach())
		}
		links = append(links, l)
	}
	return detach, nil
}

func attachToUpdates(instructions asm.Instructions) (link.Link, error) {
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: ebpf.Tracing, AttachType: ebpf.AttachTraceFExit, AttachTo: "htab_map_update_elem", License: "GPL", Instructions: instructions,
	})
	if err != nil {
		return nil, err
	}
	defer program.Close() // the link keeps it
	return link.AttachTracing(link.TracingOptions{Program: program})
}

// copyInstructions run first, and then copy key and value of an update to the ring buffer. They look
// neither at the map nor at the writer.
func copyInstructions(ring *ebpf.Map, first ...asm.Instruction) asm.Instructions {
	return slices.Concat(asm.Instructions{asm.Mov.Reg(asm.R6, asm.R1)}, first, asm.Instructions{
		asm.LoadMapPtr(asm.R1, ring.FD()),
		asm.Mov.Imm(asm.R2, keyBytes+valueBytes),
		asm.Mov.Imm(asm.R3, 0),
		asm.FnRingbufReserve.Call(),
		asm.JEq.Imm(asm.R0, 0, "full"),
		asm.Mov.Reg(asm.R7, asm.R0),

		asm.Mov.Reg(asm.R1, asm.R7),
		asm.Mov.Imm(asm.R2, keyBytes),
		asm.LoadMem(asm.R3, asm.R6, 8, asm.DWord), // the function's second argument
		asm.FnProbeReadKernel.Call(),

		asm.Mov.Reg(asm.R1, asm.R7),
		asm.Add.Imm(asm.R1, keyBytes),
		asm.Mov.Imm(asm.R2, valueBytes),
		asm.LoadMem(asm.R3, asm.R6, 16, asm.DWord),
		asm.FnProbeReadKernel.Call(),

		asm.Mov.Reg(asm.R1, asm.R7),
		asm.Mov.Imm(asm.R2, 1), // BPF_RB_NO_WAKEUP
		asm.FnRingbufSubmit.Call(),
		asm.Mov.Imm(asm.R0, 0).WithSymbol("full"),
		asm.Return(),
	})
}
