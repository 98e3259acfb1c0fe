package code

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/cilium/ebpf/asm"
)

// Reader collects what programs do. The zero Reader is ready to use.
type Reader struct {
	uses  map[Use]bool
	links map[link]bool
	pairs map[link]bool // whose difference is compared with the clock: one is a duration
	marks map[mark]bool
	ends  map[link]bool // a member, and a port in the same map that programs compare it with

	Program
	tables []Map  // that the program uses
	leads  []bool // to which instructions jumps lead
	timer  tables // whose bpf_timer calls the function that is being followed
	steps  int
	done   func() bool // whether to end
}

const (
	mostSteps = 1 << 18 // in one program: some seconds at worst. Known ones take up to 46,000
	mostDepth = 8       // of calls, as the verifier allows
)

// Masks of an opcode that package asm does not export.
const (
	opMask   = 0xf0
	modeMask = 0xe0
	sizeMask = 0x18
	register = 0x08 // whether the operand is one
)

// Pseudo registers in the source of a constant of 8 bytes, and of a call (linux/bpf.h).
const (
	pseudoMap      = 1
	pseudoMapValue = 2
	pseudoFunction = 4
	pseudoCall     = 1
)

// Read adds what a program does. It returns false if that was too much to follow all of it, or if ctx ended.
func (r *Reader) Read(ctx context.Context, p Program) bool {
	r.begin()
	r.Program, r.tables, r.steps, r.done = p, nil, 0, func() bool { return ctx.Err() != nil }
	defer func() { r.Program, r.leads, r.done = Program{}, nil, nil }()
	r.leads = make([]bool, len(p.Instructions)+1)
	for pc, ins := range p.Instructions {
		if class := asm.Class(ins.Op & 7); class != asm.JumpClass && class != asm.Jump32Class {
			continue
		}
		if to := jumpTarget(pc, ins); to >= 0 && to < len(p.Instructions) {
			r.leads[to] = true
		}
	}
	s := &state{stacks: make([][]slot, 1)}
	for i := range s.registers {
		s.registers[i] = unknown
	}
	s.registers[1] = value{kind: kernelPointer, in: p.Context}
	s.registers[10] = value{kind: stackPointer}
	r.run(0, s)
	return r.steps < mostSteps
}

// Add adds what another Reader has read.
func (r *Reader) Add(o *Reader) {
	r.begin()
	maps.Copy(r.uses, o.uses)
	maps.Copy(r.links, o.links)
	maps.Copy(r.pairs, o.pairs)
	maps.Copy(r.marks, o.marks)
	maps.Copy(r.ends, o.ends)
}

func (r *Reader) begin() {
	if r.uses == nil {
		r.uses, r.links, r.pairs, r.marks = make(map[Use]bool), make(map[link]bool), make(map[link]bool), make(map[mark]bool)
		r.ends = make(map[link]bool)
	}
}

func jumpTarget(pc int, ins Instruction) int {
	if asm.Class(ins.Op&7) == asm.Jump32Class && asm.JumpOp(ins.Op&opMask) == asm.Ja {
		return pc + 1 + int(ins.Imm)
	}
	return pc + 1 + int(ins.Off)
}

// run follows all paths from an instruction to the end of that function. It returns what is known there,
// or nil if no path ends.
func (r *Reader) run(entry int, s *state) (end *state) {
	begins := map[int]*state{entry: s}
	work := []int{entry}
	reach := func(pc int, s *state) {
		if pc < 0 || pc >= len(r.Instructions) {
			return
		}
		if known := begins[pc]; known == nil {
			begins[pc] = s.clone()
		} else if !known.join(s) {
			return
		}
		if at, there := slices.BinarySearch(work, pc); !there {
			work = slices.Insert(work, at, pc)
		}
	}
	for len(work) > 0 {
		pc := work[0]
		work = work[1:]
		for s := begins[pc].clone(); s != nil && pc >= 0 && pc < len(r.Instructions); {
			if r.steps++; r.steps > mostSteps {
				return nil
			}
			if r.steps%1024 == 0 && r.done() {
				r.steps = mostSteps
			}
			ins := r.Instructions[pc]
			next := pc + 1
			switch class, op := asm.Class(ins.Op&7), asm.JumpOp(ins.Op&opMask); {
			case class != asm.JumpClass && class != asm.Jump32Class:
				r.step(s, ins, pc)
				if ins.Op == uint8(asm.LoadImmOp(asm.DWord)) {
					next++
				}
			case op == asm.Exit:
				if end == nil {
					end = s
				} else {
					end.join(s)
				}
				s = nil
				continue
			case op == asm.Ja:
				next = jumpTarget(pc, ins)
			case op == asm.Call && ins.Src == pseudoCall:
				to := pc + 1 + int(ins.Imm)
				switch {
				case len(r.Instructions) > math.MaxInt16 && ins.Off == 0, len(r.Instructions) > math.MaxUint16:
					r.steps = mostSteps // the function is too far away for the kernel to say where
				case ins.Off != 0: // the kernel has the lower half of the distance there
					to = int(uint16(pc + 1 + int(ins.Off)))
				}
				if s = r.enter(s, to, s.registers); s == nil {
					continue
				}
			case op == asm.Call:
				r.call(s, ins)
			default:
				r.compare(s, ins)
				dst := &s.registers[ins.Dst]
				pointer, null := *dst, ins.Imm == 0 && ins.Op&register == 0 && class == asm.JumpClass && dst.kind != number
				if null && op == asm.JEq {
					*dst = value{}
				}
				reach(jumpTarget(pc, ins), s)
				if *dst = pointer; null && op == asm.JNE {
					*dst = value{}
				}
			}
			if pc = next; pc >= 0 && pc < len(r.leads) && r.leads[pc] {
				reach(pc, s)
				s = nil
			}
		}
	}
	return end
}

// enter follows a function of the program. It returns what is known behind the call, or nil if the function does not return.
func (r *Reader) enter(s *state, entry int, arguments [registers]value) *state {
	if entry < 0 || entry >= len(r.Instructions) || len(s.stacks) == mostDepth {
		s.called(unknown)
		return s
	}
	in := s.clone()
	in.stacks = append(in.stacks, nil)
	for i := range in.registers {
		if in.registers[i] = unknown; i >= 1 && i <= 5 {
			in.registers[i] = arguments[i]
		}
	}
	in.registers[10] = value{kind: stackPointer, frame: len(s.stacks)}
	end := r.run(entry, in)
	if end == nil {
		return nil
	}
	s.stacks = end.stacks[:len(s.stacks)]
	s.called(end.registers[0])
	return s
}

// step follows an instruction that calculates, loads or stores.
func (r *Reader) step(s *state, ins Instruction, pc int) {
	dst, src := &s.registers[ins.Dst], s.registers[ins.Src]
	bytes := [4]int{4, 2, 1, 8}[ins.Op&sizeMask>>3]
	switch asm.Class(ins.Op & 7) {
	case asm.ALUClass, asm.ALU64Class:
		if ins.Op&register == 0 {
			src = constant(int64(ins.Imm))
		}
		before := *dst
		if *dst = r.calculate(before, src, ins); *dst == unknown {
			r.read(before)
			r.read(src)
			switch asm.ALUOp(ins.Op & opMask) {
			case asm.Mov:
			case asm.Swap: // it has one operand
				dst.taken = r.taken(before)
			default:
				dst.taken = r.taken(before) | r.taken(src)
			}
		}
	case asm.LdClass:
		if ins.Op == uint8(asm.LoadImmOp(asm.DWord)) && pc+1 < len(r.Instructions) {
			*dst = r.wide(ins, r.Instructions[pc+1].Imm, pc)
			if after := pc + 2; dst.kind == number && after < len(r.Instructions) && r.isJiffies(ins, r.Instructions[after], dst.n) {
				*dst = value{kind: kernelPointer, in: "jiffies"}
			}
			return
		}
		s.called(unknown) // of a packet
	case asm.LdXClass:
		if array := s.registers[1]; array.kind == mapPointer && r.isIndex(pc) && (array.inner || !r.table(array).Outer) {
			r.pass(s, src, member{of: array.of, key: true, bytes: bytes})
		}
		*dst = r.load(s, src, int(ins.Off), bytes)
	case asm.StClass:
		r.store(s, *dst, int(ins.Off), bytes, constant(int64(ins.Imm)))
	case asm.StXClass:
		if asm.Mode(ins.Op&modeMask) != asm.AtomicMode {
			r.store(s, *dst, int(ins.Off), bytes, src)
			return
		}
		r.atomic(s, *dst, ins, bytes)
	}
}

// isIndex reports whether an instruction loads the key of an array: with this one and the one before, the kernel begins what it puts in
// place of a look-up (array_map_gen_lookup).
func (r *Reader) isIndex(pc int) bool {
	return pc > 0 && r.Instructions[pc] == Instruction{Op: uint8(asm.LoadMemOp(asm.Word)), Src: 2} &&
		r.Instructions[pc-1].Op == uint8(asm.Add.Op(asm.ImmSource)) && r.Instructions[pc-1].Dst == 1
}

// isJiffies reports whether an address leads to the jiffies: the kernel puts these two instructions in
// place of a call of bpf_jiffies64.
func (r *Reader) isJiffies(ins, after Instruction, address int64) bool {
	return ins.Dst == 0 && ins.Src == 0 && address < 0 && after == Instruction{Op: uint8(asm.LoadMemOp(asm.DWord))} &&
		(r.Jiffies == nil || r.Jiffies(uint64(address)))
}

// wide returns a constant of 8 bytes.
func (r *Reader) wide(ins Instruction, upper int32, pc int) value {
	switch ins.Src {
	case pseudoMap:
		return value{kind: mapPointer, of: r.number(uint32(ins.Imm))}
	case pseudoMapValue:
		p := value{kind: valuePointer, of: r.number(uint32(ins.Imm)), at: int(upper)}
		if all := r.table(p).Constants; p.at >= 0 && p.at+8 <= len(all) {
			p.n = max(0, constantIn([]byte(all[p.at:][:8])).n)
		}
		return p
	case pseudoFunction:
		return value{kind: function, at: pc + 1 + int(ins.Imm)}
	}
	return constant(int64(uint64(uint32(ins.Imm)) | uint64(uint32(upper))<<32))
}

func (r *Reader) calculate(dst, src value, ins Instruction) value {
	op := asm.ALUOp(ins.Op & opMask)
	if op == asm.Mov && ins.Off <= 0 { // -1: the address of this CPU
		return src
	}
	switch op {
	case asm.Add:
		switch {
		case dst.kind == elementOf && r.table(dst).PerCPU && !dst.inner:
			return value{kind: slotOf, of: dst.of}
		case dst.kind != number && src.kind == number:
			return dst.moved(src)
		case dst.kind == number && src.kind == mapPointer: // the place of an element in an array
			if r.table(src).PerCPU && !src.inner {
				return value{kind: slotOf, of: src.of}
			}
			return value{kind: valuePointer, of: src.of, inner: src.inner}
		case dst.kind == number && src.kind != number:
			return src.moved(dst)
		}
		return dst.plus(src, 1)
	case asm.Sub:
		if dst.kind != number && src.kind == number {
			return dst.moved(constant(0).plus(src, -1))
		}
		return dst.plus(src, -1)
	case asm.Neg:
		return constant(0).plus(dst, -1)
	case asm.Div:
		if src.isConstant() && src.n > 0 && src.n != some && ins.Off == 0 {
			return dst.divided(uint64(src.n))
		}
	case asm.RSh, asm.ArSh:
		if src.isConstant() && src.n >= 0 && src.n < 64 {
			return dst.shiftedBack(uint(src.n))
		}
	case asm.LSh:
		if src.isConstant() && src.n >= 0 && src.n < 64 {
			return dst.shifted(uint(src.n))
		}
	case asm.Or:
		return dst.beside(src)
	case asm.Mul:
		if dst == constant(0) {
			return dst
		}
	case asm.And:
		if dst == constant(0) || src == constant(0) {
			return constant(0)
		}
		if dst.isOneMember() && dst.terms[0].bytes == 2 && src == constant(math.MaxUint16) { // it stays a number of two bytes
			return dst
		}
	}
	return unknown
}

func (r *Reader) load(s *state, from value, off, bytes int) value {
	at := from.at + off
	if from.at == nowhere {
		if from.kind == valuePointer && from.n > 0 && off == 0 && bytes == 8 { // compilers choose between the addresses of constants
			return value{n: from.n, least: from.least, most: from.most}
		}
		return unknown
	}
	switch from.kind {
	case stackPointer:
		return s.load(from.frame, at, bytes)
	case slotOf:
		return value{kind: valuePointer, of: from.of, inner: from.inner}
	case valuePointer:
		if r.table(from).Outer && !from.inner {
			return value{kind: mapPointer, of: from.of, inner: true}
		}
		if all := r.table(from).Constants; from.of&(from.of-1) == 0 && at >= 0 && at+bytes <= len(all) && strings.Trim(all[at:][:bytes], "\x00") != "" {
			return constantIn([]byte(all[at:][:bytes])) // but not 0, which would turn an end into the clock
		}
		return loaded(member{from.of, false, at, bytes})
	case keyPointer:
		return loaded(member{from.of, true, at, bytes})
	case kernelPointer:
		place := Pointer{from.in, at}
		if from.in == "jiffies" {
			return value{clock: 1, unit: Unit{Jiffies: true, By: 1}}
		}
		if r.Interfaces[place] {
			return loaded(packetInterface)
		}
		if to := r.Pointers[place]; to != "" {
			return value{kind: kernelPointer, in: to}
		}
	}
	return unknown
}

func (r *Reader) store(s *state, to value, off, bytes int, v value) {
	at := to.at + off
	switch {
	case to.at == nowhere:
	case to.kind == stackPointer:
		s.store(to.frame, at, bytes, v)
	case to.kind == valuePointer && (to.inner || !r.table(to).Outer):
		r.put(member{to.of, false, at, bytes}, v, true)
	case to.kind == number: // into a packet
		r.read(v)
	}
}

// atomic follows an instruction that changes memory in one step.
func (r *Reader) atomic(s *state, to value, ins Instruction, bytes int) {
	const ( // <linux/bpf.h>: what it does, beside the operations of ALU instructions
		add     = 0
		fetches = 1
		xchg    = 0xe1
		cmpxchg = 0xf1
	)
	v, of, before := s.registers[ins.Src], member{to.of, false, to.at + int(ins.Off), bytes}, unknown
	switch {
	case to.kind != valuePointer || to.at == nowhere || r.table(to).Outer && !to.inner:
		if to.kind == stackPointer && to.at != nowhere {
			s.store(to.frame, of.at, bytes, unknown)
		}
	case ins.Imm&^fetches == add:
		does := Adds
		if v.isConstant() && int32(v.n) < 0 {
			does = Subtracts
		}
		r.note(of, does, Unit{}, true)
		before = loaded(of)
	case ins.Imm == xchg, ins.Imm == cmpxchg:
		r.put(of, v, true)
	default:
		r.put(of, unknown, true)
	}
	switch {
	case ins.Imm == cmpxchg:
		s.registers[0] = unknown
	case ins.Imm&fetches != 0:
		s.registers[ins.Src] = before
	}
}

// call follows a call of a function of the kernel.
func (r *Reader) call(s *state, ins Instruction) {
	name, _, _ := strings.Cut(r.Call(ins.Imm), ".") // of several copies
	arguments := s.registers
	to := arguments[1]
	known := r.table(to)
	isMap := to.kind == mapPointer && (to.inner || !known.Outer)
	result := unknown
	switch has := func(part string) bool { return strings.Contains(name, part) }; {
	case name == "bpf_ktime_get_ns", name == "bpf_ktime_get_boot_ns", name == "bpf_ktime_get_coarse_ns":
		result = value{clock: 1, unit: Unit{By: 1}}
	case has("ringbuf_reserve"): // for people
		result = value{kind: kernelPointer}
	case name == "bpf_jiffies64":
		result = value{clock: 1, unit: Unit{Jiffies: true, By: 1}}
	case strings.HasPrefix(name, "__htab_map_lookup_elem") && to.kind == mapPointer:
		if isMap {
			r.pass(s, arguments[2], member{of: to.of, key: true, bytes: known.KeyBytes})
		}
		result = value{kind: elementOf, of: to.of, inner: to.inner}
	case has("lookup") && has("_elem") && to.kind == mapPointer:
		if isMap {
			r.pass(s, arguments[2], member{of: to.of, key: true, bytes: known.KeyBytes})
			result = value{kind: valuePointer, of: to.of, inner: to.inner}
		} else {
			result = value{kind: mapPointer, of: to.of, inner: true}
		}
	case has("update_elem") && isMap:
		r.note(member{of: to.of, key: true, bytes: known.KeyBytes}, Inserts, Unit{}, false)
		r.pass(s, arguments[2], member{of: to.of, key: true, bytes: known.KeyBytes})
		r.pass(s, arguments[3], member{of: to.of, bytes: known.ValueBytes})
	case has("push_elem") && isMap:
		r.pass(s, arguments[2], member{of: to.of, bytes: known.ValueBytes})
	case (has("pop_elem") || has("peek_elem")) && isMap && arguments[2].kind == stackPointer && arguments[2].at != nowhere:
		s.store(arguments[2].frame, arguments[2].at, known.ValueBytes, loaded(member{of: to.of, bytes: known.ValueBytes}))
	case has("store_bytes"): // into a packet
		if size := arguments[4]; size.isConstant() && size.n > 0 && size.n <= math.MaxUint16 {
			r.read(r.load(s, arguments[3], 0, int(size.n)))
		}
	case has("delete_elem") && isMap:
		r.note(member{of: to.of & r.timer, key: true, bytes: known.KeyBytes}, DeletesByTimer, Unit{}, false)
	case has("delete_elem"), has("csum"), has("output"), has("printk"): // they change nothing on the stack
	case name == "bpf_timer_set_callback" && arguments[2].kind == function && to.kind == valuePointer:
		caller := r.timer
		r.timer = to.of
		r.callback(s, ins, arguments[2], value{kind: mapPointer, of: to.of, inner: to.inner}, value{kind: keyPointer, of: to.of, inner: to.inner}, value{kind: valuePointer, of: to.of, inner: to.inner})
		r.timer = caller
	case name == "bpf_timer_start" && to.kind == valuePointer && r.timer == 0: // in a callback, it may be the period of a check
		r.noteTimer(to, arguments[2], arguments[3])
	case has("for_each") && arguments[2].kind == function && isMap:
		caller := r.timer
		r.timer = 0 // a timer that sweeps its own map ends other elements than its own
		defer func() { r.timer = caller }()
		r.callback(s, ins, arguments[2], to, value{kind: keyPointer, of: to.of, inner: to.inner}, value{kind: valuePointer, of: to.of, inner: to.inner}, arguments[3])
	case name == "bpf_loop" && arguments[2].kind == function:
		r.callback(s, ins, arguments[2], unknown, arguments[3])
	default: // it may write to what it gets a pointer to
		for i := 1; i <= 5; i++ {
			p := arguments[i]
			if p.kind != stackPointer || p.at == nowhere {
				continue
			}
			bytes := -p.at
			if size := arguments[min(i+1, 5)]; i < 5 && size.isConstant() && size.n > 0 && size.n < int64(bytes) {
				bytes = int(size.n)
			}
			s.store(p.frame, p.at, bytes, unknown)
		}
	}
	s.called(result)
}

// callback follows a function that the kernel will call. It may write to the stack of its caller.
func (r *Reader) callback(s *state, ins Instruction, f value, arguments ...value) {
	var registers [registers]value
	copy(registers[1:], arguments)
	if end := r.enter(s.clone(), f.at, registers); end != nil {
		s.join(end)
	}
}
