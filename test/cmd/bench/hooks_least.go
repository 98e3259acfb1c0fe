//go:build linux

package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// The yardsticks of hooks are the least programs that could be attached instead.
const (
	modeNothing mapwatch.Mode = "empty program"
	modeTwo     mapwatch.Mode = "two empty programs"
	// modeLeast does only what no capture can leave out. The kernel calls a program for all maps of a
	// type, so it must read the map's ID. The kernel skips a program that is already running on the CPU,
	// so a second one must look whether it is. A change needs its key, value, time, thread and CPU.
	modeLeast mapwatch.Mode = "two least programs"
)

// isYardstick reports whether attachLeast attaches the programs of a mode.
func isYardstick(mode mapwatch.Mode) bool {
	return slices.Contains([]mapwatch.Mode{modeNothing, modeTwo, modeLeast}, mode)
}

// attachLeast attaches the programs of a yardstick to updates of hash maps. watched is the ID of a map.
func attachLeast(mode mapwatch.Mode, watched uint32) (detach func() error, err error) {
	idAt, err := mapIDOffset()
	if err != nil {
		return nil, err
	}
	ring, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.RingBuf, MaxEntries: 16 << 20}) // nobody reads it
	if err != nil {
		return nil, err
	}
	defer ring.Close() // the programs keep their maps
	busy, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.PerCPUArray, KeySize: 4, ValueSize: 4, MaxEntries: 1})
	if err != nil {
		return nil, err
	}
	defer busy.Close()
	programs := map[mapwatch.Mode][]asm.Instructions{
		modeNothing: {endInstructions()},
		modeTwo:     {endInstructions(), endInstructions()},
		modeLeast:   {firstInstructions(ring, busy, idAt, watched), secondInstructions(busy)},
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

// mapIDOffset returns where this kernel's struct bpf_map has its ID.
func mapIDOffset() (int16, error) {
	kernel, err := btf.LoadKernelSpec()
	if err != nil {
		return 0, err
	}
	var m *btf.Struct
	if err := kernel.TypeByName("bpf_map", &m); err != nil {
		return 0, err
	}
	i := slices.IndexFunc(m.Members, func(member btf.Member) bool { return member.Name == "id" })
	if i < 0 {
		return 0, errors.New("the kernel's struct bpf_map has no id")
	}
	return int16(m.Members[i].Offset.Bytes()), nil
}

// endInstructions end a program. Their symbol is "end".
func endInstructions() asm.Instructions {
	return asm.Instructions{asm.Mov.Imm(asm.R0, 0).WithSymbol("end"), asm.Return()}
}

// busyInstructions make R0 point to the flag of this CPU.
func busyInstructions(busy *ebpf.Map) asm.Instructions {
	return asm.Instructions{
		asm.StoreImm(asm.RFP, -4, 0, asm.Word),
		asm.LoadMapPtr(asm.R1, busy.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, -4),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "end"),
	}
}

// secondInstructions look whether the first program is busy. They never do its work.
func secondInstructions(busy *ebpf.Map) asm.Instructions {
	return slices.Concat(busyInstructions(busy), asm.Instructions{
		asm.LoadMem(asm.R0, asm.R0, 0, asm.Word),
		asm.JEq.Imm(asm.R0, 0, "end"),
		asm.Mov.Imm(asm.R0, 0),
	}, endInstructions())
}

// firstInstructions call copyInstructions if the map is the watched one. Without that call, the
// program would save registers for all maps.
func firstInstructions(ring, busy *ebpf.Map, idAt int16, watched uint32) asm.Instructions {
	return slices.Concat(asm.Instructions{
		asm.LoadMem(asm.R2, asm.R1, 0, asm.DWord), // the function's first argument
		asm.LoadMem(asm.R2, asm.R2, idAt, asm.Word),
		asm.JNE.Imm(asm.R2, int32(watched), "unwatched"),
		asm.Call.Label("copy"),
		asm.Mov.Imm(asm.R0, 0).WithSymbol("unwatched"),
		asm.Return(),
	}, copyInstructions(ring, busy))
}

// copyInstructions write a record of an update to the ring buffer, while the flag of this CPU is set.
func copyInstructions(ring, busy *ebpf.Map) asm.Instructions {
	const headBytes = 24
	const call, flag, record = asm.R6, asm.R7, asm.R8
	return slices.Concat(asm.Instructions{asm.Mov.Reg(call, asm.R1).WithSymbol("copy")}, busyInstructions(busy), asm.Instructions{
		asm.Mov.Reg(flag, asm.R0),
		asm.StoreImm(flag, 0, 1, asm.Word),

		asm.LoadMapPtr(asm.R1, ring.FD()),
		asm.Mov.Imm(asm.R2, headBytes+keyBytes+valueBytes),
		asm.Mov.Imm(asm.R3, 0),
		asm.FnRingbufReserve.Call(),
		asm.JEq.Imm(asm.R0, 0, "full"),
		asm.Mov.Reg(record, asm.R0),

		asm.FnKtimeGetBootNs.Call(),
		asm.StoreMem(record, 0, asm.R0, asm.DWord),
		asm.FnGetCurrentPidTgid.Call(),
		asm.StoreMem(record, 8, asm.R0, asm.DWord),
		asm.FnGetSmpProcessorId.Call(),
		asm.StoreMem(record, 16, asm.R0, asm.DWord),

		asm.Mov.Reg(asm.R1, record),
		asm.Add.Imm(asm.R1, headBytes),
		asm.Mov.Imm(asm.R2, keyBytes),
		asm.LoadMem(asm.R3, call, 8, asm.DWord),
		asm.FnProbeReadKernel.Call(),

		asm.Mov.Reg(asm.R1, record),
		asm.Add.Imm(asm.R1, headBytes+keyBytes),
		asm.Mov.Imm(asm.R2, valueBytes),
		asm.LoadMem(asm.R3, call, 16, asm.DWord),
		asm.FnProbeReadKernel.Call(),

		asm.Mov.Reg(asm.R1, record),
		asm.Mov.Imm(asm.R2, 1), // BPF_RB_NO_WAKEUP
		asm.FnRingbufSubmit.Call(),
		asm.StoreImm(flag, 0, 0, asm.Word).WithSymbol("full"),
	}, endInstructions())
}
