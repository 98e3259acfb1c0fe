package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cilium/ebpf/asm"
)

// clockAhead returns how far the monotonic clock of this process is ahead of the kernel's: its time
// namespace says it (Linux 5.6). BPF programs read the kernel's.
func clockAhead() (time.Duration, error) {
	file, err := os.Open("/proc/self/timens_offsets")
	if err != nil {
		return 0, err
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		var seconds, ns int64
		if n, _ := fmt.Sscanf(lines.Text(), "monotonic %d %d", &seconds, &ns); n == 2 {
			return time.Duration(seconds)*time.Second + time.Duration(ns), nil
		}
	}
	return 0, errors.New("/proc/self/timens_offsets does not have the monotonic clock")
}

// later returns the instructions of a program for a host that has been up for longer: it adds to
// each time that the kernel gives the program.
func later(code asm.Instructions, ahead time.Duration) asm.Instructions {
	clock := func(i asm.Instruction) bool {
		return i.IsBuiltinCall() && (i.Constant == int64(asm.FnKtimeGetNs) || i.Constant == int64(asm.FnKtimeGetBootNs) || i.Constant == int64(asm.FnKtimeGetCoarseNs))
	}
	return patched(code, func(i asm.Instruction) asm.Instructions {
		if !clock(i) {
			return asm.Instructions{i}
		}
		return asm.Instructions{i, asm.LoadImm(asm.R1, int64(ahead), asm.DWord), asm.Add.Reg(asm.R0, asm.R1)} // a call leaves nothing in R1
	})
}

// redirecting returns the instructions of a program whose bpf_redirect fails for any interface but
// one. A test run sends no packet, so the kernel would take any index.
func redirecting(code asm.Instructions, device uint32) asm.Instructions {
	const invalidFlags = 1 << 20
	return patched(code, func(i asm.Instruction) asm.Instructions {
		if !i.IsBuiltinCall() || i.Constant != int64(asm.FnRedirect) {
			return asm.Instructions{i}
		}
		check := asm.Instruction{OpCode: asm.JEq.Imm32(asm.R1, 0, "").OpCode, Dst: asm.R1, Constant: int64(device), Offset: 1, Metadata: i.Metadata}
		return asm.Instructions{check, asm.Mov.Imm(asm.R2, invalidFlags), asm.FnRedirect.Call()}
	})
}

// patched replaces each instruction by what replace returns for it, and corrects the jumps. replace
// must leave jumps as they are.
func patched(code asm.Instructions, replace func(asm.Instruction) asm.Instructions) (result asm.Instructions) {
	// Jumps count in units of 8 bytes.
	moved := make(map[int]int) // where an instruction was, and is
	was, is := 0, 0
	for _, i := range code {
		moved[was] = is
		was, is = was+int(i.Size()/asm.InstructionSize), is+int(replace(i).Size()/asm.InstructionSize)
	}
	was = 0
	for _, i := range code {
		here := was
		was += int(i.Size() / asm.InstructionSize)
		if op := i.OpCode.JumpOp(); i.OpCode.Class().IsJump() && op != asm.Call && op != asm.Exit && op != asm.InvalidJumpOp && i.Reference() == "" {
			i.Offset = int16(moved[was+int(i.Offset)] - moved[here] - 1)
		}
		result = append(result, replace(i)...)
	}
	return result
}
