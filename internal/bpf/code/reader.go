package code

import (
	"context"
	"errors"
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
	marks map[mark]bool
	ends  map[link]bool // a member, and a port in the same map that programs compare it with

	masks map[mask]bool

	flows       map[flow]bool
	stored      map[store]bool
	meetings    map[meeting]bool
	shapes      map[uint32]Map // by ID
	indexed     map[place]bool // the bytes of first elements, in arrays that programs index
	comparisons []comparison

	Program
	sets      *sets
	reached   map[reached]bool
	weighed   map[[2]lanes]bool
	tables    []Map  // that the program uses
	leads     []bool // to which instructions jumps lead
	timer     tables // whose bpf_timer calls the function that is being followed
	callbacks []int  // where the callbacks begin that are being followed
	steps     int
	done      func() bool // whether to end
}

const (
	mostSteps = 1 << 18 // in one program: some seconds at worst. Known ones take up to 46,000
	mostDepth = 8       // of calls, as the verifier allows
)

// Errors of Read.
var (
	ErrTooLarge = errors.New("it is too large to analyze")
	ErrUnknown  = errors.New("it has an instruction that this release does not know")
)

// Read adds what a program does. After an error, the Reader has only a part of that. Errors:
// ErrUnknown; ErrTooLarge, also if ctx ends.
func (r *Reader) Read(ctx context.Context, p Program) error {
	r.begin()
	if err := checkInstructions(p.Instructions); err != nil {
		return err
	}
	p.Instructions = withDivisions(p.Instructions)
	r.Program = p
	r.tables = nil
	r.steps = 0
	r.done = func() bool { return ctx.Err() != nil }
	r.sets = newSets()
	r.reached = make(map[reached]bool)
	r.weighed = make(map[[2]lanes]bool)
	defer func() {
		r.Program = Program{}
		r.leads = nil
		r.done = nil
		r.sets = nil
		r.reached = nil
		r.weighed = nil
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
		m.isFrozen = m.Constants != ""
		m.Constants = ""
		r.shapes[m.ID] = m
	}
	if r.steps >= mostSteps {
		return ErrTooLarge
	}
	return nil
}

// Add adds what another Reader has read.
func (r *Reader) Add(o *Reader) {
	r.begin()
	maps.Copy(r.uses, o.uses)
	maps.Copy(r.links, o.links)
	maps.Copy(r.marks, o.marks)
	maps.Copy(r.ends, o.ends)
	maps.Copy(r.masks, o.masks)
	maps.Copy(r.flows, o.flows)
	maps.Copy(r.stored, o.stored)
	maps.Copy(r.meetings, o.meetings)
	maps.Copy(r.shapes, o.shapes)
	maps.Copy(r.indexed, o.indexed)
	r.comparisons = append(r.comparisons, o.comparisons...)
}

func (r *Reader) begin() {
	if r.uses == nil {
		r.uses = make(map[Use]bool)
		r.links = make(map[link]bool)
		r.marks = make(map[mark]bool)
		r.ends = make(map[link]bool)
		r.masks = make(map[mask]bool)
		r.indexed = make(map[place]bool)
		r.shapes = make(map[uint32]Map)
		r.flows = make(map[flow]bool)
		r.stored = make(map[store]bool)
		r.meetings = make(map[meeting]bool)
	}
}

func jumpTarget(pc int, ins Instruction) int {
	isLong := asm.Class(ins.Op&7) == asm.Jump32Class && asm.JumpOp(ins.Op&opMask) == asm.Ja
	if isLong || ins.Op == mayGoto {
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
			case ins.Op == mayGoto:
				reach(jumpTarget(pc, ins), s)
			case isOwnCall(ins):
				s = r.enter(s, pc+1+int(ins.Imm))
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
	s.set(framePointer, r.pointer(value{kind: stackPointer, frame: len(s.stacks)}))
	s.stacks = append(s.stacks, nil)
	s.sources = append(s.sources, [stackBytes]set{})
}

// second returns the second operand of an instruction that calculates or jumps.
func (r *Reader) second(s *state, ins Instruction) operand {
	if ins.Op&register == 0 {
		n := int64(ins.Imm)
		return operand{value: constant(n), from: r.sets.constant(n), few: fewOf(n)}
	}
	return s.operand(ins.Src)
}

// step follows an instruction that calculates, loads or stores.
func (r *Reader) step(s *state, ins Instruction, pc int) {
	dst, src := s.operand(ins.Dst), s.operand(ins.Src)
	bytes := [4]int{4, 2, 1, 8}[ins.Op&sizeMask>>3]
	switch class := asm.Class(ins.Op & 7); class {
	case asm.ALUClass, asm.ALU64Class:
		s.set(ins.Dst, r.compute(dst, r.second(s, ins), ins))
	case asm.LdClass:
		if ins.Op != uint8(asm.LoadImmOp(asm.DWord)) || pc+1 == len(r.Instructions) {
			loaded := operand{value: unknown}
			copy(loaded.from[:], r.sets.packetBytes(bytes))
			slices.Reverse(loaded.from[:bytes]) // These loads from a packet convert to host order.
			s.called(loaded)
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

// compute returns all that is known of the result of an instruction that calculates.
func (r *Reader) compute(dst, src operand, ins Instruction) (result operand) {
	op := asm.ALUOp(ins.Op & opMask)
	result.value = r.calculate(dst.withSign(positive), src.withSign(positive), ins)
	result.from = r.sets.calculate(dst.from, src.from, src.value, ins)
	result.few = fewAfter(dst.few, src.few, op)
	if result.value == unknown {
		r.read(dst.value)
		r.read(src.value)
	}
	result.value = result.withSign(signAfter(dst.value, src.value, ins))
	switch op {
	case asm.Add:
		result.from = r.sets.withAddends(result.from, dst, src, false)
		result.from = r.shifted(result, dst, src, false)
		result = r.advanced(result, dst, src)
	case asm.Sub:
		r.meet(dst.from, src.from, false)
		result.from = r.sets.withAddends(result.from, dst, src, true)
		result.from = r.shifted(result, dst, src, true)
	case asm.Neg:
		result.from = r.sets.withAddends(result.from, operand{}, dst, true)
	case asm.Mod:
		result.from = r.sets.withRemainder(result.from, dst.from)
	case asm.And:
		r.noteMask(dst.value, src.value)
	}
	if asm.Class(ins.Op&7) == asm.ALUClass && op != asm.Swap {
		clear(result.from[4:])
	}
	if result.isExact() && op != asm.Mov {
		return r.pointer(result.value)
	}
	return result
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
	off := int(ins.Off)
	v := s.operand(ins.Src)
	if ins.Imm == acquire {
		s.set(ins.Dst, r.fetch(s, v, off, bytes))
		return
	}
	before := r.fetch(s, to, off, bytes)
	if ins.Imm != xchg && ins.Imm != cmpxchg && ins.Imm != release {
		step := v
		v = operand{value: unknown, from: r.sets.calculate(before.from, step.from, step.value, Instruction{Op: uint8(ins.Imm &^ fetches)})}
		if asm.ALUOp(ins.Imm&^fetches) == asm.Add {
			v.from = r.sets.withAddends(v.from, before, step, false)
			v.value = before.plus(step.value, 1)
		}
	}
	if to.kind == stackPointer {
		v.value = unknown
	}
	r.store(s, to, off, v.value, v.from[:bytes])
	switch {
	case ins.Imm == cmpxchg:
		r.use(decides, append(before.from[:], s.from[0][:]...)...)
		s.set(0, operand{value: unknown, from: before.from})
	case ins.Imm&fetches != 0:
		s.set(ins.Src, before)
	}
}
