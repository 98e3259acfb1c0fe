package code

import (
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestFlows reads programs that begin with pointers into three maps: connections in r6, settings in
// r7, and scratch space in r8.
func TestFlows(t *testing.T) {
	const flows, settings, scratch = asm.R6, asm.R7, asm.R8
	names := map[uint32]string{1: "flows", 2: "settings", 3: "scratch", 4: "spare", 5: "constants"}
	maps := map[uint32]Map{1: {ID: 1, KeyBytes: 4, ValueBytes: 16}, 2: {ID: 2, KeyBytes: 4, ValueBytes: 16, Slots: 1},
		3: {ID: 3, KeyBytes: 4, ValueBytes: 16, Slots: 1, PerCPU: true}, 4: {ID: 4, KeyBytes: 4, ValueBytes: 16},
		5: {ID: 5, KeyBytes: 4, ValueBytes: 4, Slots: 1, Constants: "\x01\x00\x00\x00"}, 6: {ID: 6, ValueBytes: 2}}
	zero, clock, metadata := asm.R0, asm.FnKtimeGetNs.Call(), asm.LoadMem(asm.R9, asm.R1, 16, asm.DWord)
	load := func(to, from asm.Register) asm.Instruction { return asm.LoadMem(to, from, 0, asm.Word) }
	store := func(to asm.Register) asm.Instruction { return asm.StoreMem(to, 0, zero, asm.DWord) }
	skip := func(by asm.Register, n int16) asm.Instruction {
		return asm.Instruction{OpCode: asm.JEq.Op(asm.ImmSource), Dst: by, Offset: n, Constant: 1}
	}
	var bytewise asm.Instructions
	for at := range int16(8) {
		bytewise = append(bytewise, asm.Mov.Reg(asm.R1, zero), asm.RSh.Imm(asm.R1, 8*int32(at)), asm.StoreMem(flows, at, asm.R1, asm.Byte))
	}
	for name, test := range map[string]struct {
		programs  []asm.Instructions
		want, not string
	}{
		"an end from a rule": {[]asm.Instructions{{clock, load(asm.R1, settings), asm.Mul.Imm(asm.R1, 1e9), asm.Add.Reg(zero, asm.R1), store(flows)}},
			"flows value[0:8]: stores an end (in place)", "stores something else"},
		"through scratch space into a tail call": {[]asm.Instructions{{clock, asm.Div.Imm(zero, 1e9), asm.StoreMem(scratch, 0, zero, asm.Word)}, {load(zero, scratch), store(flows)}},
			"flows value[0:4]: stores the clock, in ns/1000000000 (in place)", "flows value[4:8]"},
		"byte by byte":  {[]asm.Instructions{append(asm.Instructions{clock}, bytewise...)}, "flows value[0:8]: stores the clock (in place)", "ns/256"},
		"a hash of it":  {[]asm.Instructions{{clock, asm.Xor.Imm(zero, 77), store(flows)}}, "flows value[0:8]: stores something else (in place)", "time"},
		"a way out":     {[]asm.Instructions{{load(zero, settings), store(flows)}, {load(asm.R1, flows), asm.FnRedirect.Call()}}, "settings value[0:4]: is an interface", "escapes"},
		"in a checksum": {[]asm.Instructions{{load(asm.R4, flows), asm.Xor.Imm(asm.R4, 1), asm.FnL4CsumReplace.Call()}}, "flows value[0:4]: goes into packets", "flows key[0:4]: is inert"},
		"an element, or a new one on the stack": {[]asm.Instructions{{asm.Mov.Reg(asm.R9, asm.RFP), asm.Add.Imm(asm.R9, -16), skip(asm.R5, 1), asm.Mov.Reg(asm.R9, flows), clock, store(asm.R9)}},
			"flows value[0:8]: stores the clock (in place)", "may be"},
		"an offset that is not known":       {[]asm.Instructions{{asm.Add.Reg(flows, asm.R5), clock, store(flows)}}, "flows value[0:8]: stores the clock (every 8 bytes) (in place)", "something else"},
		"from a function that is not known": {[]asm.Instructions{{asm.FnGetSmpProcessorId.Call(), store(flows)}}, "flows value[0:8]: stores something unknown (in place)", "time"},
		"to a function that is not known":   {[]asm.Instructions{{load(asm.R2, settings), asm.FnSkbUnderCgroup.Call()}}, "settings value[0:4]: escapes", "settings key[0:4]: is inert"},
		"statistics":                        {[]asm.Instructions{{load(zero, scratch), asm.Add.Imm(zero, 1), asm.StoreMem(scratch, 0, zero, asm.Word)}}, "scratch key[0:4]: is inert", "packets"},
		"a port counter for each CPU": {[]asm.Instructions{{load(zero, scratch), asm.Add.Imm(zero, 1), asm.StoreMem(scratch, 0, zero, asm.Word), asm.StoreMem(asm.R5, 0, zero, asm.Half)}},
			"scratch value[0:4]: goes into packets", "scratch key[0:4]: is inert"},
		"the clock in metadata": {[]asm.Instructions{{metadata, clock, store(asm.R9)}, {metadata, asm.LoadMem(zero, asm.R9, 0, asm.DWord), store(flows)}},
			"flows value[0:8]: stores the clock (in place)", "stores something else"},
		"a way out in metadata": {[]asm.Instructions{{metadata, load(zero, flows), store(asm.R9)}, {metadata, load(asm.R1, asm.R9), asm.FnRedirect.Call()}},
			"flows value[0:4]: is an interface", "escapes"},
		"a way out in the packet": {[]asm.Instructions{{load(zero, flows), store(asm.R5)}, {load(asm.R1, asm.R5), asm.FnRedirect.Call()}},
			"flows value[0:4]: escapes", "is an interface"},
		"a constant way out": {[]asm.Instructions{{load(zero, flows), store(asm.R5)}, {asm.Mov.Imm(asm.R1, 3), asm.FnRedirect.Call()}},
			"flows value[0:4]: goes into packets", "escapes"},
		"a constant whose branch the verifier has removed": {[]asm.Instructions{{asm.LoadMapValue(asm.R1, 5, 0), load(asm.R1, asm.R1)}},
			"flows key[0:4]: is inert", "constants key[0:4]: is inert"},
		"a port in network byte order": {[]asm.Instructions{{asm.LoadMapPtr(asm.R1, 6), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -8), asm.FnMapPopElem.Call(),
			asm.LoadMem(zero, asm.RFP, -8, asm.Half), asm.HostTo(asm.BE, zero, asm.Half), asm.StoreMem(asm.RFP, -2, zero, asm.Half),
			asm.LoadMapPtr(asm.R1, 1), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -4), asm.FnMapLookupElem.Call()}}, "flows key[2:4]: takes the port value[0:2] (swapped)", "key[0:2]: takes"},
		"a counter for keys": {[]asm.Instructions{{load(zero, settings), asm.Add.Imm(zero, 1), asm.StoreMem(settings, 0, zero, asm.Word), asm.StoreMem(asm.RFP, -4, zero, asm.Word),
			asm.LoadMapPtr(asm.R1, 1), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -4), asm.FnMapUpdateElem.Call()}}, "settings value[0:4]: goes into keys", "packets"},
		"a round-robin position": {[]asm.Instructions{{load(zero, settings), asm.Add.Imm(zero, 1), asm.StoreMem(settings, 0, zero, asm.Word), asm.StoreMem(asm.RFP, -4, zero, asm.Word),
			asm.LoadMapPtr(asm.R1, 1), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -4), asm.FnMapLookupElem.Call()}}, "settings value[0:4]: adds (in place)", "into keys"},
		"two tables in turn": {[]asm.Instructions{{load(zero, settings), asm.LoadMapPtr(asm.R1, 1), skip(zero, 2), asm.LoadMapPtr(asm.R1, 4), asm.FnMapLookupElem.Call()}},
			"spare key[0:4]: is used in turn by value[0:4]", "scratch key[0:4]: is used in turn"},
	} {
		var r Reader
		for _, body := range test.programs {
			program := slices.Concat(asm.Instructions{asm.LoadMapValue(flows, 1, 0), asm.LoadMapValue(settings, 2, 0), asm.LoadMapValue(scratch, 3, 0)},
				body, asm.Instructions{asm.Mov.Imm(zero, 0), asm.Return()})
			if r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Maps: maps,
				Context: "xdp_buff", Pointers: map[Pointer]string{{"xdp_buff", 16}: Metadata}}) != nil {
				t.Fatalf("%s: not read whole", name)
			}
		}
		var got []string
		for _, u := range r.Uses() {
			got = append(got, names[u.Map]+" "+u.String())
		}
		if all := strings.Join(got, "\n"); !slices.Contains(got, test.want) || strings.Contains(all, test.not) {
			t.Errorf("%s: got\n%s\nwant %q, and not %q", name, all, test.want, test.not)
		}
	}
}
