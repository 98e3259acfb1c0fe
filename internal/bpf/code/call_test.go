package code

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestReusedStackSlot: a slot has had the clock, a function of the kernel fills a buffer on the stack,
// and the program stores the slot.
func TestReusedStackSlot(t *testing.T) {
	for name, test := range map[string]struct {
		function asm.BuiltinFunc
		at       int32 // of the buffer
		want     Doing
	}{
		"overwritten":             {asm.FnProbeReadKernel, -16, StoresUnknown},
		"perhaps overwritten":     {asm.FnSysctlGetNewValue, -16, MayBeTime},
		"beside the buffer":       {asm.FnProbeReadKernel, -24, StoresClock},
		"beside an unknown write": {asm.FnSysctlGetNewValue, -24, StoresClock},
	} {
		uses := readUses(t, asm.FnKtimeGetNs.Call(), asm.StoreMem(asm.RFP, -16, asm.R0, asm.DWord),
			asm.Mov.Reg(asm.R1, asm.RFP), asm.Add.Imm(asm.R1, test.at), asm.Mov.Imm(asm.R2, 8), test.function.Call(),
			asm.LoadMem(asm.R0, asm.RFP, -16, asm.DWord), asm.StoreMem(asm.R6, 0, asm.R0, asm.DWord))
		does := func(does Doing) bool { return slices.ContainsFunc(uses, func(u Use) bool { return u.Does == does }) }
		if !does(test.want) || does(StoresClock) != (test.want == StoresClock) {
			t.Errorf("%s: %v", name, uses)
		}
	}
}
