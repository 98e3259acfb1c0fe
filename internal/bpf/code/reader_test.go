package code

import (
	"bytes"
	"encoding/binary"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
)

var update = flag.Bool("update", false, "write testdata anew")

// fd stands for a map in the instructions of a test.
type fd int

func (n fd) FD() int { return int(n) }

// call returns the name in the kernel of a helper function.
func call(number int32) string {
	name := "bpf"
	for _, r := range strings.TrimPrefix(asm.BuiltinFunc(number).String(), "Fn") {
		if unicode.IsUpper(r) {
			name += "_"
		}
		name += string(unicode.ToLower(r))
	}
	return strings.ReplaceAll(name, "get64", "get_64")
}

// encode returns instructions as the kernel gets them.
func encode(t testing.TB, instructions asm.Instructions) []Instruction {
	t.Helper()
	var b bytes.Buffer
	var order binary.ByteOrder = binary.LittleEndian
	if binary.NativeEndian.Uint16([]byte{0, 1}) == 1 {
		order = binary.BigEndian
	}
	if err := instructions.Marshal(&b, order); err != nil {
		t.Fatal(err)
	}
	return Decode(b.Bytes())
}

// TestRead reads short programs. Each begins with a look-up in map 1, whose value has 32 bytes, and
// has the pointer to it in r6.
func TestRead(t *testing.T) {
	table := func(register asm.Register, number fd) asm.Instruction {
		ins := asm.LoadMapPtr(register, 0)
		if err := ins.AssociateMap(number); err != nil {
			t.Fatal(err)
		}
		return ins
	}
	function := func(register asm.Register, name string) asm.Instruction {
		return asm.Instruction{OpCode: asm.LoadImmOp(asm.DWord), Dst: register, Src: asm.PseudoFunc, Constant: -1}.WithReference(name)
	}
	clock, six, zero := asm.FnKtimeGetNs.Call(), asm.R6, asm.R0
	load := func(dst asm.Register, at int16) asm.Instruction { return asm.LoadMem(dst, six, at, asm.DWord) }
	store := func(at int16) asm.Instruction { return asm.StoreMem(six, at, zero, asm.DWord) }
	atomic := func(op asm.AtomicOp, src asm.Register) asm.Instruction {
		ins := op.Mem(six, src, asm.DWord, 8)
		ins.Constant = int64(op >> 8) // v0.22 of the package writes nothing else
		return ins
	}
	for name, test := range map[string]struct {
		program asm.Instructions
		want    string
	}{
		"last seen":        {asm.Instructions{clock, store(8)}, "value[8:16]: stores the clock (in place)"},
		"in seconds":       {asm.Instructions{clock, asm.Div.Imm(zero, 1e9), asm.StoreMem(six, 8, zero, asm.Word)}, "value[8:12]: stores the clock, in ns/1000000000 (in place)"},
		"ends in a second": {asm.Instructions{clock, asm.Add.Imm(zero, 1e9), store(8)}, "value[8:16]: stores an end (in place)\nvalue[8:16]: times out after 1s"},
		"jiffies":          {asm.Instructions{asm.FnJiffies64.Call(), asm.RSh.Imm(zero, 8), store(0)}, "value[0:8]: stores the clock, in jiffies/256 (in place)"},
		"how long it may live": {asm.Instructions{clock, load(asm.R1, 16), asm.Add.Reg(zero, asm.R1), store(8)},
			"value[8:16]: stores an end (in place)\nvalue[16:24]: is a duration"},
		"age":            {asm.Instructions{clock, load(asm.R1, 0), asm.Sub.Reg(zero, asm.R1), store(8)}, "value[0:8]: may be a time\nvalue[8:16]: stores something else (in place)"},
		"a sum of times": {asm.Instructions{clock, load(asm.R1, 8), asm.Add.Reg(zero, asm.R1), store(8)}, "value[8:16]: adds (in place)"},
		"cookie":         {asm.Instructions{clock, load(asm.R1, 0), asm.Xor.Reg(zero, asm.R1), store(8)}, "value[8:16]: stores something else (in place)"},
		"idle for too long": {asm.Instructions{clock, load(asm.R1, 0), asm.Sub.Reg(zero, asm.R1), asm.JGT.Imm(zero, 1e9, "end")},
			"value[0:8]: compares with the clock\nvalue[0:8]: times out after 1s"},
		"a timeout for each protocol": {asm.Instructions{clock, asm.Div.Imm(zero, 1e9), load(asm.R1, 0), asm.Sub.Reg(zero, asm.R1), asm.Mov.Imm(asm.R2, 3600), asm.JEq.Imm(asm.R3, 6, "set"), asm.Mov.Imm(asm.R2, 30),
			asm.JGT.Reg(zero, asm.R2, "end").WithSymbol("set")}, "value[0:8]: compares with the clock, in ns/1000000000\nvalue[0:8]: times out after 30s\nvalue[0:8]: times out after 1h0m0s"},
		"a limit of its own": {asm.Instructions{clock, store(0), clock, load(asm.R1, 0), asm.Sub.Reg(zero, asm.R1), load(asm.R2, 8), asm.JGT.Reg(zero, asm.R2, "end")},
			"value[0:8]: stores the clock (in place)\nvalue[8:16]: is a duration"},
		"an end, and a grace period": {asm.Instructions{clock, load(asm.R1, 16), asm.Add.Reg(zero, asm.R1), store(0), clock, load(asm.R1, 0), load(asm.R2, 8), asm.Add.Reg(asm.R1, asm.R2), asm.JGT.Reg(zero, asm.R1, "end")},
			"value[0:8]: stores an end (in place)\nvalue[8:16]: is a duration\nvalue[16:24]: is a duration"},
		"what is left until an end": {asm.Instructions{clock, load(asm.R1, 16), asm.Sub.Reg(asm.R1, zero), asm.StoreMem(six, 0, asm.R1, asm.DWord), clock, load(asm.R1, 0), load(asm.R2, 8), asm.Add.Reg(asm.R1, asm.R2), asm.JGT.Reg(zero, asm.R1, "end")},
			"value[0:8]: stores something else (in place)\nvalue[0:8]: may be a moment, or else value[8:16]\nvalue[8:16]: may be a moment, or else value[0:8]\nvalue[16:24]: may be a time"},
		"the next index, and 0 again": {asm.Instructions{load(zero, 8), asm.Add.Imm(zero, 1), asm.JLT.Imm(zero, 100, "set"), asm.Mov.Imm(zero, 0), store(8).WithSymbol("set")},
			"value[8:16]: stores never (in place)\nvalue[8:16]: adds (in place)\nvalue[8:16]: reads"},
		"packets": {asm.Instructions{load(zero, 8), asm.Add.Imm(zero, 1), store(8)}, "value[8:16]: adds (in place)"},
		"a limit": {asm.Instructions{load(zero, 8), asm.Add.Imm(zero, 1), store(8), asm.JGT.Imm(zero, 100, "end")}, "value[8:16]: adds (in place)\nvalue[8:16]: reads"},
		"a sequence number": {asm.Instructions{load(zero, 8), asm.StoreMem(asm.R1, 4, zero, asm.Word), asm.Add.Imm(zero, 1), store(8)},
			"value[8:16]: adds (in place)\nvalue[8:16]: reads\nvalue[8:16]: goes into packets"},
		"a sequence number, by a helper": {asm.Instructions{load(zero, 8), asm.StoreMem(asm.RFP, -16, zero, asm.DWord), asm.Add.Imm(zero, 1), store(8),
			asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, -16), asm.Mov.Imm(asm.R4, 8), asm.FnSkbStoreBytes.Call()}, "value[8:16]: adds (in place)\nvalue[8:16]: reads\nvalue[8:16]: goes into packets"},
		"the next port": {asm.Instructions{load(zero, 8), asm.Add.Imm(zero, 1), store(8), asm.Add.Imm(zero, 1024), store(16)},
			"value[8:16]: adds (in place)\nvalue[8:16]: reads\nvalue[16:24]: stores something else (in place)"},
		"the next port, at once": {asm.Instructions{asm.Mov.Imm(zero, 1), atomic(asm.FetchAdd, zero), asm.JGT.Imm(zero, 1024, "end")},
			"value[8:16]: adds (in place)\nvalue[8:16]: reads"},
		"ports, and the first one again": {asm.Instructions{load(zero, 8), asm.Add.Imm(zero, 1), asm.JLT.Imm(zero, 60001, "set"), asm.Mov.Imm(zero, 1024), store(8).WithSymbol("set")},
			"value[8:16]: stores something else (in place)\nvalue[8:16]: adds (in place)\nvalue[8:16]: goes round from 1024 to 60000"},
		"ports, unless it is the last one": {asm.Instructions{load(asm.R1, 8), asm.Mov.Imm(zero, 1024), asm.Mov.Imm(asm.R2, 59999), asm.JLT.Reg(asm.R2, asm.R1, "set"), asm.Mov.Reg(zero, asm.R1), asm.Add.Imm(zero, 1), store(8).WithSymbol("set")},
			"value[8:16]: stores something else (in place)\nvalue[8:16]: adds (in place)\nvalue[8:16]: goes round from 1024 to 60000"},
		"ports, at once": {asm.Instructions{asm.Mov.Imm(zero, 1), atomic(asm.AddAtomic, zero), load(zero, 8), asm.JLE.Imm(zero, 60000, "end"), asm.Mov.Imm(zero, 1024), store(8)},
			"value[8:16]: stores something else (in place)\nvalue[8:16]: adds (in place)\nvalue[8:16]: goes round from 1024 to 60000"},
		"ports of two bytes": {asm.Instructions{asm.LoadMem(zero, six, 8, asm.Half), asm.Add.Imm(zero, 1), asm.And.Imm(zero, 0xffff), asm.JGT.Imm(zero, 1023, "set"), asm.Mov.Imm(zero, 1024), asm.StoreMem(six, 8, zero, asm.Half).WithSymbol("set")},
			"value[8:10]: stores something else (in place)\nvalue[8:10]: adds (in place)\nvalue[8:10]: goes round from 1024 to 65535"},
		"ports of a subscriber": {asm.Instructions{asm.Mov.Imm(zero, 1), atomic(asm.AddAtomic, zero), load(zero, 8), asm.LoadMem(asm.R1, six, 2, asm.Half), asm.JLE.Reg(zero, asm.R1, "end"), asm.LoadMem(zero, six, 0, asm.Half), store(8)},
			"value[8:16]: stores something else (in place)\nvalue[8:16]: adds (in place)\nvalue[8:16]: goes round from value[0:2] to value[2:4]"},
		"tokens up to a limit": {asm.Instructions{asm.Mov.Imm(zero, 1), atomic(asm.AddAtomic, zero), load(zero, 8), asm.LoadMem(asm.R1, six, 2, asm.Half), asm.JLE.Reg(zero, asm.R1, "end"), asm.StoreMem(six, 8, asm.R1, asm.DWord)},
			"value[8:16]: stores something else (in place)\nvalue[8:16]: adds (in place)"},
		"ports with two ends": {asm.Instructions{load(zero, 8), asm.Add.Imm(zero, 1), asm.JGT.Imm(zero, 30000, "end"), asm.JLT.Imm(zero, 20000, "set"), asm.Mov.Imm(zero, 1024), store(8).WithSymbol("set")},
			"value[8:16]: stores something else (in place)\nvalue[8:16]: adds (in place)"},
		"in the map of this CPU, or in a spare one": {asm.Instructions{table(asm.R1, 2), asm.FnMapLookupElem.Call(), asm.JNE.Imm(zero, 0, "set"), table(zero, 1), asm.Mov.Reg(asm.R1, zero).WithSymbol("set"),
			asm.FnMapLookupElem.Call(), asm.Mov.Reg(six, zero), clock, store(8)}, "value[8:16]: stores the clock (in place)\nvalue[8:16]: stores the clock (in place)"},
		"last seen, by one CPU only": {asm.Instructions{clock, asm.Mov.Reg(asm.R1, zero), load(zero, 8), atomic(asm.CmpXchg, asm.R1)}, "value[8:16]: stores the clock (in place)"},
		"packets, at once":           {asm.Instructions{asm.Mov.Imm(zero, 1), atomic(asm.FetchAdd, zero)}, "value[8:16]: adds (in place)"},
		"references":                 {asm.Instructions{asm.Mov.Imm32(asm.R1, -1), asm.AddAtomic.Mem(six, asm.R1, asm.Word, 4)}, "value[4:8]: subtracts (in place)"},
		"never, or now": {asm.Instructions{clock, load(asm.R1, 8), asm.JEq.Imm(asm.R1, 5, "set"), asm.Mov.Imm(zero, 0), store(0).WithSymbol("set")},
			"value[0:8]: stores the clock (in place)"},
		"now, or anything": {asm.Instructions{clock, load(asm.R1, 8), asm.JEq.Imm(asm.R1, 5, "set"), asm.Mov.Imm(zero, 7), store(0).WithSymbol("set")},
			"value[0:1]: stores something else (in place)\nvalue[0:8]: stores the clock (in place)"},
		"the clock of another element": {asm.Instructions{clock, store(0), load(zero, 0), store(8)},
			"value[0:8]: stores the clock (in place)\nvalue[8:16]: stores the clock (in place)"},
		"a new element": {asm.Instructions{clock, asm.StoreMem(asm.RFP, -48, zero, asm.DWord), asm.Mov.Imm(zero, 0), asm.StoreMem(asm.RFP, -40, zero, asm.DWord), load(zero, 0),
			asm.StoreMem(asm.RFP, -32, zero, asm.DWord), asm.Mov.Imm(zero, 3), asm.StoreMem(asm.RFP, -24, zero, asm.DWord), table(asm.R1, 1), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -8),
			asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, -48), asm.FnMapUpdateElem.Call()},
			"value[0:8]: stores the clock\nvalue[8:16]: stores never\nvalue[16:24]: stores the clock\nvalue[24:32]: stores something else"},
		"in a loop": {asm.Instructions{asm.Mov.Imm(zero, 0), asm.StoreMem(asm.RFP, -16, zero, asm.DWord), function(asm.R2, "iterate"), asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, -16),
			asm.FnLoop.Call(), asm.LoadMem(zero, asm.RFP, -16, asm.DWord), store(8)}, "value[8:16]: stores the clock (in place)"},
		"a key on a stack that has gone": {asm.Instructions{asm.Call.Label("stack"), asm.Mov.Reg(asm.R2, zero), table(asm.R1, 1), asm.FnMapLookupElem.Call()}, ""},
		"in another function":            {asm.Instructions{asm.Mov.Reg(asm.R1, six), asm.Call.Label("touch")}, "value[0:8]: stores the clock (in place)"},
	} {
		program := asm.Instructions{asm.Mov.Imm(zero, 0), asm.StoreMem(asm.RFP, -8, zero, asm.DWord), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -8), table(asm.R1, 1), asm.FnMapLookupElem.Call(),
			asm.JEq.Imm(zero, 0, "end"), asm.Mov.Reg(six, zero)}
		program = append(append(program, test.program...), asm.Mov.Imm(zero, 0).WithSymbol("end"), asm.Return(),
			asm.Mov.Reg(six, asm.R1).WithSymbol("touch"), clock, store(0), asm.Return(),
			asm.Mov.Reg(six, asm.R2).WithSymbol("iterate"), clock, store(0), asm.Return(),
			asm.Mov.Reg(zero, asm.RFP).WithSymbol("stack"), asm.Return())
		var r Reader
		err := r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 8, ValueBytes: 32}, 2: {ID: 8, KeyBytes: 8, ValueBytes: 32, Outer: true}}})
		var got []string
		for _, u := range r.Uses() {
			if !u.Key && (u.Does != Reads || strings.Contains(test.want, "reads")) {
				got = append(got, u.String())
			}
		}
		if err != nil || strings.Join(got, "\n") != test.want {
			t.Errorf("%s: error %v, got\n%s\nwant\n%s", name, err, strings.Join(got, "\n"), test.want)
		}
	}
}

// TestReadIndex: the kernel puts a few instructions in place of a look-up in an array.
func TestReadIndex(t *testing.T) {
	program := encode(t, asm.Instructions{
		asm.LoadImm(asm.R6, 1, asm.DWord), asm.LoadMem(asm.R0, asm.R6, 4, asm.Word), asm.StoreMem(asm.RFP, -4, asm.R0, asm.Word), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -4),
		asm.LoadImm(asm.R1, 2, asm.DWord), asm.Add.Imm(asm.R1, 272), asm.LoadMem(asm.R0, asm.R2, 0, asm.Word), asm.Return()})
	program[0].Src, program[6].Src = pseudoMapValue, pseudoMap
	var r Reader
	r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 8}, 2: {ID: 8, KeyBytes: 4, ValueBytes: 8}}})
	if uses := r.Uses(); !slices.Contains(uses, Use{Member: Member{8, true, 0, 4}, Does: Copies, From: Member{7, false, 4, 4}}) {
		t.Errorf("%v", uses)
	}
}

// TestReadTaken: programs turn a port from a queue into network byte order, or add to it, before
// they store it.
func TestReadTaken(t *testing.T) {
	zero := asm.R0
	for name, test := range map[string]struct {
		change asm.Instructions
		taken  bool
	}{
		"as it is":       {nil, true},
		"htons":          {asm.Instructions{asm.HostTo(asm.BE, zero, asm.Half)}, true},
		"the first port": {asm.Instructions{asm.Add.Imm(zero, 1024)}, true},
		"both, by way of the stack": {asm.Instructions{asm.Add.Imm(zero, 1024), asm.HostTo(asm.BE, zero, asm.Half), asm.StoreMem(asm.RFP, -16, zero, asm.DWord),
			asm.LoadMem(zero, asm.RFP, -16, asm.Half)}, true},
		"on one path":    {asm.Instructions{asm.HostTo(asm.BE, zero, asm.Half), {OpCode: asm.JEq.Op(asm.ImmSource), Dst: asm.R7, Offset: 1}, asm.Mov.Reg(zero, asm.R8)}, true},
		"something else": {asm.Instructions{asm.HostTo(asm.BE, zero, asm.Half), asm.Mov.Reg(zero, asm.R8)}, false},
	} {
		program := encode(t, slices.Concat(asm.Instructions{asm.LoadImm(asm.R6, 1, asm.DWord), asm.LoadImm(asm.R1, 2, asm.DWord), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -2),
			asm.FnMapPopElem.Call(), asm.LoadMem(zero, asm.RFP, -2, asm.Half)}, test.change, asm.Instructions{asm.StoreMem(asm.R6, 4, zero, asm.Half), asm.Return()}))
		program[0].Src, program[2].Src = pseudoMapValue, pseudoMap
		var r Reader
		r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 8}, 2: {ID: 8, ValueBytes: 2}}})
		if uses := r.Uses(); slices.Contains(uses, Use{Member: Member{7, false, 4, 2}, Does: Copies, From: Member{8, false, 0, 2}}) != test.taken {
			t.Errorf("%s: %v", name, uses)
		}
	}
}

// TestReadTimer: only a delete in the callback of a timer, and in the timer's map, shows that the
// timer ends elements.
func TestReadTimer(t *testing.T) {
	remove, other := asm.FnMapDeleteElem.Call(), asm.LoadImm(asm.R1, 2, asm.DWord)
	for name, test := range map[string]struct {
		callback asm.Instructions
		deletes  bool
	}{
		"ends the element": {asm.Instructions{remove}, true},
		"resets a counter": {asm.Instructions{asm.StoreImm(asm.R3, 16, 0, asm.Word)}, false},
		"sweeps its own map": {asm.Instructions{asm.Instruction{OpCode: asm.LoadImmOp(asm.DWord), Dst: asm.R2, Src: asm.PseudoFunc, Constant: -1}.WithReference("each"),
			asm.FnForEachMapElem.Call(), asm.Return(), remove.WithSymbol("each")}, false},
		"sets itself again": {asm.Instructions{asm.Mov.Reg(asm.R6, asm.R1), asm.Mov.Reg(asm.R1, asm.R3), asm.Instruction{OpCode: asm.LoadImmOp(asm.DWord), Dst: asm.R2, Src: asm.PseudoFunc, Constant: -1}.WithReference("fired"),
			asm.FnTimerSetCallback.Call(), asm.Mov.Reg(asm.R1, asm.R6), remove}, true},
		"deletes in another map": {asm.Instructions{other, remove}, false},
	} {
		own := asm.LoadImm(asm.R1, 1, asm.DWord)
		callback := asm.Instruction{OpCode: asm.LoadImmOp(asm.DWord), Dst: asm.R2, Src: asm.PseudoFunc, Constant: -1}.WithReference("fired")
		program := encode(t, slices.Concat(asm.Instructions{own, asm.FnMapLookupElem.Call(), asm.Mov.Reg(asm.R1, asm.R0), callback, asm.FnTimerSetCallback.Call(),
			own, remove, asm.Return(), asm.Mov.Imm(asm.R0, 0).WithSymbol("fired")}, test.callback, asm.Instructions{asm.Return()}))
		for i, ins := range program {
			if ins.Op == uint8(asm.LoadImmOp(asm.DWord)) && ins.Dst == 1 {
				program[i].Src = pseudoMap
			}
		}
		var r Reader
		r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 24}, 2: {ID: 8, KeyBytes: 4, ValueBytes: 8}}})
		if uses := r.Uses(); slices.ContainsFunc(uses, func(u Use) bool { return u.Does == DeletesByTimer }) != test.deletes {
			t.Errorf("%s: %v", name, uses)
		}
	}
}

// TestReadTimeoutsInConstants: a program starts a timer with one of two timeouts in its .rodata.
func TestReadTimeoutsInConstants(t *testing.T) {
	program := encode(t, asm.Instructions{asm.LoadImm(asm.R1, 1, asm.DWord), asm.FnMapLookupElem.Call(), asm.LoadImm(asm.R6, 2, asm.DWord),
		asm.JEq.Imm(asm.R7, 6, "load"), asm.LoadImm(asm.R6, 8<<32|2, asm.DWord), asm.LoadMem(asm.R2, asm.R6, 0, asm.DWord).WithSymbol("load"),
		asm.Mov.Reg(asm.R1, asm.R0), asm.Mov.Imm(asm.R3, 0), asm.FnTimerStart.Call(), asm.Return()})
	program[0].Src, program[3].Src, program[6].Src = pseudoMap, pseudoMapValue, pseudoMapValue
	constants := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(time.Hour)), uint64(time.Minute))
	var r Reader
	r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 24}, 2: {ID: 8, KeyBytes: 4, ValueBytes: 16, Constants: string(constants)}}})
	if uses := r.Uses(); !slices.Contains(uses, Use{Member: Member{Map: 7, Key: true, Bytes: 4}, Does: TimesOut, After: time.Hour}) {
		t.Errorf("%v, want a timer of 1h", uses)
	}
}

// TestReadRestartedTimer: a timer fires soon to report a connection, and its callback restarts it
// with the idle timeout.
func TestReadRestartedTimer(t *testing.T) {
	start := func(timer asm.Register, after time.Duration) asm.Instructions {
		return asm.Instructions{asm.Mov.Reg(asm.R1, timer), asm.LoadImm(asm.R2, int64(after), asm.DWord), asm.Mov.Imm(asm.R3, 0), asm.FnTimerStart.Call(), asm.Return()}
	}
	callback := asm.Instruction{OpCode: asm.LoadImmOp(asm.DWord), Dst: asm.R2, Src: asm.PseudoFunc, Constant: -1}.WithReference("fired")
	program := encode(t, slices.Concat(
		asm.Instructions{asm.LoadImm(asm.R1, 1, asm.DWord), asm.FnMapLookupElem.Call(), asm.Mov.Reg(asm.R6, asm.R0), asm.Mov.Reg(asm.R1, asm.R0), callback, asm.FnTimerSetCallback.Call()},
		start(asm.R6, 5*time.Second), asm.Instructions{asm.Mov.Imm(asm.R0, 0).WithSymbol("fired")}, start(asm.R3, 10*time.Minute)))
	program[0].Src = pseudoMap
	var r Reader
	r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 24}}})
	for _, after := range []time.Duration{5 * time.Second, 10 * time.Minute} {
		if uses := r.Uses(); !slices.Contains(uses, Use{Member: Member{Map: 7, Key: true, Bytes: 4}, Does: TimesOut, After: after}) {
			t.Errorf("%v, want a timer of %v", uses, after)
		}
	}
}

// TestIsBlinded: with sysctl net.core.bpf_jit_harden=2, the kernel shows "r1 = 5" so.
func TestIsBlinded(t *testing.T) {
	for _, hidden := range []asm.Register{11, 12} {
		blinded := encode(t, asm.Instructions{asm.Mov.Imm(hidden, 1^5), asm.Xor.Imm(hidden, 1), asm.Mov.Reg(asm.R1, hidden), asm.Return()})
		if !IsBlinded(blinded) || IsBlinded(blinded[1:]) {
			t.Errorf("register %d: not seen, or seen in any program", hidden)
		}
	}
}

// TestReadGateway reads a program as the compiler wrote it. TestUses in package mapwatch reads what the
// kernel has made of it, and wants the same.
func TestReadGateway(t *testing.T) {
	spec, err := ebpf.LoadCollectionSpec("../../../test/cmd/gateway/gateway_bpfel.o")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for name := range spec.Maps {
		names = append(names, name)
	}
	slices.Sort(names)
	known := make(map[uint32]Map)
	for i, name := range names {
		known[uint32(i+1)] = Map{ID: uint32(i + 1), KeyBytes: int(spec.Maps[name].KeySize), ValueBytes: int(spec.Maps[name].ValueSize)}
	}
	program := spec.Programs["gateway"].Instructions
	for i := range program {
		if program[i].IsLoadFromMap() {
			if err := program[i].AssociateMap(fd(slices.Index(names, program[i].Reference()) + 1)); err != nil {
				t.Fatal(err)
			}
		}
	}
	var r Reader
	r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Context: "xdp_md", Interfaces: map[Pointer]bool{{"xdp_md", 12}: true}, Maps: known})
	var got strings.Builder
	for _, u := range r.Uses() {
		got.WriteString(names[u.Map-1] + " " + u.String() + "\n")
	}
	const golden = "testdata/gateway.txt"
	if *update {
		if err := os.WriteFile(golden, []byte(got.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(golden); err != nil || got.String() != string(want) {
		t.Errorf("%v: got\n%s\nwant\n%s", err, &got, want)
	}
}

// TestSpeculationBarrier: the barrier has the class of a store through r0.
func TestSpeculationBarrier(t *testing.T) {
	program := encode(t, asm.Instructions{asm.LoadMapValue(asm.R0, 1, 0), asm.Mov.Imm(asm.R1, 0), asm.Mov.Imm(asm.R0, 0), asm.Return()})
	program[2] = Instruction{Op: speculationBarrier}
	var r Reader
	r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 8}}})
	if uses := r.Uses(); Writes(uses, 7) {
		t.Errorf("the program writes: %v", uses)
	}
}
