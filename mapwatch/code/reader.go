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

	operations map[operation]bool

	flows    map[flow]bool
	stored   map[store]bool
	meetings map[meeting]bool
	shapes   map[uint32]Map // by ID

	Program
	sets    *sets
	reached map[reached]bool
	tables  []Map  // that the program uses
	leads   []bool // to which instructions jumps lead
	timer   tables // whose bpf_timer calls the function that is being followed
	steps   int
	done    func() bool // whether to end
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

// speculationBarrier is BPF_ST | BPF_NOSPEC, which stores nothing. The verifier inserts it if the
// loader lacks CAP_PERFMON.
const speculationBarrier = 0xc2

// Pseudo registers in the source of a constant of 8 bytes, and of a call (linux/bpf.h).
const (
	pseudoMap      = 1
	pseudoMapValue = 2
	pseudoFunction = 4
	pseudoCall     = 1
)

// Read adds what a program does. It returns false if that was too much to follow all of it, or if
// ctx ended.
func (r *Reader) Read(ctx context.Context, p Program) bool {
	r.begin()
	p.Instructions = withDivisions(p.Instructions)
	r.Program = p
	r.tables = nil
	r.steps = 0
	r.done = func() bool { return ctx.Err() != nil }
	r.sets = newSets()
	r.reached = make(map[reached]bool)
	defer func() {
		r.Program = Program{}
		r.leads = nil
		r.done = nil
		r.sets = nil
		r.reached = nil
	}()
	r.leads = make([]bool, len(p.Instructions)+1)
	for pc, ins := range p.Instructions {
		if class := asm.Class(ins.Op & 7); class != asm.JumpClass && class != asm.Jump32Class {
			continue
		}
		if to := jumpTarget(pc, ins); to >= 0 && to < len(p.Instructions) {
			r.leads[to] = true
		}
	}
	s := new(state)
	for i := range s.registers {
		s.registers[i] = unknown
	}
	s.registers[1] = value{kind: kernelPointer, in: p.Context}
	r.push(s)
	if end := r.run(0, s); end != nil {
		r.use(decides, end.from[0][:]...)
	}
	for f := range r.reached {
		for _, from := range r.sets.in(f.from, nil) {
			r.flows[flow{from, f.to}] = true
		}
	}
	for _, m := range r.tables {
		m.Constants = ""
		r.shapes[m.ID] = m
	}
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
	maps.Copy(r.operations, o.operations)
	maps.Copy(r.flows, o.flows)
	maps.Copy(r.stored, o.stored)
	maps.Copy(r.meetings, o.meetings)
	maps.Copy(r.shapes, o.shapes)
}

func (r *Reader) begin() {
	if r.uses == nil {
		r.uses = make(map[Use]bool)
		r.links = make(map[link]bool)
		r.pairs = make(map[link]bool)
		r.marks = make(map[mark]bool)
		r.ends = make(map[link]bool)
		r.operations = make(map[operation]bool)
		r.shapes = make(map[uint32]Map)
		r.flows = make(map[flow]bool)
		r.stored = make(map[store]bool)
		r.meetings = make(map[meeting]bool)
	}
}

func jumpTarget(pc int, ins Instruction) int {
	if asm.Class(ins.Op&7) == asm.Jump32Class && asm.JumpOp(ins.Op&opMask) == asm.Ja {
		return pc + 1 + int(ins.Imm)
	}
	return pc + 1 + int(ins.Off)
}

// run follows all paths from an instruction to the end of that function. It returns what is known
// there, or nil if no path ends.
func (r *Reader) run(entry int, s *state) (end *state) {
	begins := map[int]*state{entry: s}
	work := []int{entry}
	reach := func(pc int, s *state) {
		if pc < 0 || pc >= len(r.Instructions) {
			return
		}
		if known := begins[pc]; known == nil {
			begins[pc] = s.clone()
		} else if !known.join(s, r.sets) {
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
			r.steps++
			if r.steps > mostSteps {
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
					end.join(s, r.sets)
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
				s = r.enter(s, to)
				if s == nil {
					continue
				}
			case op == asm.Call:
				r.call(s, ins)
			default:
				r.compare(s, ins)
				pointer := s.operand(ins.Dst)
				comparesWithZero := ins.Imm == 0 && ins.Op&register == 0 && class == asm.JumpClass
				null := comparesWithZero && pointer.kind != number
				if null && op == asm.JEq {
					s.set(ins.Dst, operand{})
				}
				reach(jumpTarget(pc, ins), s)
				s.set(ins.Dst, pointer)
				if null && op == asm.JNE {
					s.set(ins.Dst, operand{})
				}
			}
			pc = next
			if pc >= 0 && pc < len(r.leads) && r.leads[pc] {
				reach(pc, s)
				s = nil
			}
		}
	}
	return end
}

// enter follows a function of the program. It returns what is known behind the call, or nil if the
// function does not return.
func (r *Reader) enter(s *state, entry int) *state {
	if entry < 0 || entry >= len(r.Instructions) || len(s.stacks) == mostDepth {
		r.steps = mostSteps
		return nil
	}
	in := s.clone()
	for i := range uint8(registers) {
		if i < 1 || i > 5 {
			in.set(i, operand{value: unknown})
		}
	}
	r.push(in)
	end := r.run(entry, in)
	if end == nil {
		return nil
	}
	s.stacks, s.sources = end.stacks[:len(s.stacks)], end.sources[:len(s.stacks)]
	s.called(end.operand(0))
	return s
}

// push begins the stack of a function.
func (r *Reader) push(s *state) {
	s.set(10, r.pointer(value{kind: stackPointer, frame: len(s.stacks)}))
	s.stacks = append(s.stacks, nil)
	s.sources = append(s.sources, [stackBytes]set{})
}

// second returns the second operand of an instruction that calculates or jumps.
func (r *Reader) second(s *state, ins Instruction) operand {
	if ins.Op&register == 0 {
		return operand{constant(int64(ins.Imm)), r.sets.constant(int64(ins.Imm))}
	}
	return s.operand(ins.Src)
}

// step follows an instruction that calculates, loads or stores.
func (r *Reader) step(s *state, ins Instruction, pc int) {
	dst, src := s.operand(ins.Dst), s.operand(ins.Src)
	bytes := [4]int{4, 2, 1, 8}[ins.Op&sizeMask>>3]
	switch class := asm.Class(ins.Op & 7); class {
	case asm.ALUClass, asm.ALU64Class:
		op := asm.ALUOp(ins.Op & opMask)
		src = r.second(s, ins)
		if op == asm.Sub {
			r.meet(dst.from, src.from, false)
		}
		if op == asm.And {
			r.noteMask(dst.value, src.value)
		}
		result := operand{r.calculate(dst.withSign(positive), src.withSign(positive), ins), r.sets.calculate(dst.from, src.from, src.value, ins)}
		if result.value == unknown {
			r.read(dst.value)
			r.read(src.value)
		}
		result.value = result.withSign(signAfter(dst.value, src.value, ins))
		if op == asm.Add || op == asm.Sub {
			result.from = r.shifted(result, dst, src)
		}
		if class == asm.ALUClass && op != asm.Swap {
			clear(result.from[4:])
		}
		if result.isExact() && op != asm.Mov {
			result = r.pointer(result.value)
		}
		s.set(ins.Dst, result)
	case asm.LdClass:
		if ins.Op != uint8(asm.LoadImmOp(asm.DWord)) || pc+1 == len(r.Instructions) {
			s.called(operand{unknown, r.sets.mix()}) // of a packet
			return
		}
		v := r.wide(ins, r.Instructions[pc+1].Imm, pc)
		if after := pc + 2; v.kind == number && after < len(r.Instructions) && r.isJiffies(ins, r.Instructions[after], v.n) {
			v = value{kind: kernelPointer, in: "jiffies"}
		}
		s.set(ins.Dst, r.pointer(v))
		if v.kind == number {
			s.from[ins.Dst] = r.sets.constant(v.n)
		}
	case asm.LdXClass:
		if array := s.registers[1]; array.kind == mapPointer && r.isIndex(pc) && r.holdsData(array) {
			r.pass(s, src, member{of: array.of, key: true, bytes: bytes})
		}
		s.set(ins.Dst, r.fetch(s, src, int(ins.Off), bytes))
	case asm.StClass:
		if ins.Op == speculationBarrier {
			return
		}
		from := r.sets.constant(int64(ins.Imm))
		r.store(s, dst, int(ins.Off), constant(int64(ins.Imm)), from[:bytes])
	case asm.StXClass:
		if asm.Mode(ins.Op&modeMask) != asm.AtomicMode {
			r.store(s, dst, int(ins.Off), src.value, src.from[:bytes])
			return
		}
		r.atomic(s, dst, ins, bytes)
	}
}

// fetch returns all that is known of a number or pointer in memory.
func (r *Reader) fetch(s *state, p operand, off, bytes int) (got operand) {
	if p.kind == valuePointer && r.table(p.value).Constants != "" { // the verifier removes the jumps that a constant decides
		r.use(decides, r.sources(s, p, off, bytes)...)
	}
	got.value = r.load(s, p.value, off, bytes)
	switch {
	case p.kind == kernelPointer && got.clock == 1:
		return r.clock(true)
	case p.kind != stackPointer && got.kind != number: // a step of a look-up that the kernel has inlined
		return r.pointer(got.value)
	case p.kind == valuePointer && got.isConstant():
		got.from = r.sets.constant(got.n)
	default:
		copy(got.from[:], r.sources(s, p, off, bytes))
	}
	return got
}

// isIndex reports whether an instruction loads the key of an array: with this one and the one
// before, the kernel begins what it puts in place of a look-up (array_map_gen_lookup).
func (r *Reader) isIndex(pc int) bool {
	if pc <= 0 {
		return false
	}
	previous := r.Instructions[pc-1]
	advancesToValues := previous.Op == uint8(asm.Add.Op(asm.ImmSource)) && previous.Dst == 1
	loadsKey := r.Instructions[pc] == Instruction{Op: uint8(asm.LoadMemOp(asm.Word)), Src: 2}
	return advancesToValues && loadsKey
}

// isJiffies reports whether an address leads to the jiffies: the kernel puts these two instructions in
// place of a call of bpf_jiffies64.
func (r *Reader) isJiffies(ins, after Instruction, address int64) bool {
	loadsKernelAddress := ins.Dst == 0 && ins.Src == 0 && address < 0
	dereferences := after == Instruction{Op: uint8(asm.LoadMemOp(asm.DWord))}
	isInlinedLoad := loadsKernelAddress && dereferences
	return isInlinedLoad && (r.Jiffies == nil || r.Jiffies(uint64(address)))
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
		isUnsigned := ins.Off == 0
		if src.isOneConstant() && src.n > 0 && isUnsigned {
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
		pointsToConstant := from.kind == valuePointer && from.n > 0
		if pointsToConstant && off == 0 && bytes == 8 { // compilers choose between the addresses of constants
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
		all := r.table(from).Constants
		isOneMap := from.of&(from.of-1) == 0
		isConstant := isOneMap && at >= 0 && at+bytes <= len(all)
		if isConstant && strings.Trim(all[at:][:bytes], "\x00") != "" {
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
		switch to := r.Pointers[place]; to {
		case "":
		case Metadata:
			return value{kind: kernelPointer, in: from.in, at: metadataAt}
		case PacketEnd:
			return value{loose: true, sign: plusEnd}
		default:
			return value{kind: kernelPointer, in: to}
		}
	}
	return unknown
}

// atomic follows an instruction that changes memory in one step.
func (r *Reader) atomic(s *state, to operand, ins Instruction, bytes int) {
	const ( // <linux/bpf.h>: what it does, beside the operations of ALU instructions
		fetches = 1
		xchg    = 0xe1
		cmpxchg = 0xf1
		acquire = 0x100
		release = 0x110
	)
	off := int(ins.Off)
	v := s.operand(ins.Src)
	if ins.Imm == acquire {
		s.set(ins.Dst, r.fetch(s, v, off, bytes))
		return
	}
	before := r.fetch(s, to, off, bytes)
	if ins.Imm != xchg && ins.Imm != cmpxchg && ins.Imm != release {
		v.from = r.sets.calculate(before.from, v.from, v.value, Instruction{Op: uint8(ins.Imm &^ fetches)})
		step := stepOf(v.value)
		v.value = unknown
		if asm.ALUOp(ins.Imm&^fetches) == asm.Add && before.member().of != 0 {
			v.value = before.plus(step, 1).withSign(step.sign)
		}
	}
	if to.kind == stackPointer {
		v.value = unknown
	}
	r.store(s, to, off, v.value, v.from[:bytes])
	switch {
	case ins.Imm == cmpxchg:
		r.use(decides, append(before.from[:], s.from[0][:]...)...)
		s.set(0, operand{unknown, before.from})
	case ins.Imm&fetches != 0:
		s.set(ins.Src, before)
	}
}
