package code

import "slices"

// registers of a program as the kernel shows it: it has some more than a compiler.
const registers = 16

// state is what registers and stacks hold before an instruction.
type state struct {
	registers [registers]value
	stacks    [][]slot

	from    [registers]lanes
	few     [registers]few
	sources [][stackBytes]set // of each stack
	branch  set               // what decided the latest jump
}

// stackBytes are those of a function, and some that the kernel adds for its loops.
const stackBytes = 512 + 64

func (s *state) operand(register uint8) operand {
	return operand{s.registers[register], s.from[register], s.few[register]}
}

func (s *state) set(register uint8, o operand) {
	s.registers[register] = o.value
	s.from[register] = o.from
	s.few[register] = o.few
}

// bytes returns the sources of a part of a stack, to be read or written.
func (s *state) bytes(frame, at, bytes int) []set {
	if frame >= len(s.sources) || at < -stackBytes || at >= 0 {
		return nil
	}
	return s.sources[frame][stackBytes+at : stackBytes+min(at+bytes, 0)]
}

// slot is a number or pointer on a stack. at is negative, as the offset from the frame pointer.
type slot struct {
	at, bytes int
	value
}

func (s *state) clone() *state {
	c := &state{registers: s.registers, stacks: slices.Clone(s.stacks), from: s.from, few: s.few, sources: slices.Clone(s.sources), branch: s.branch}
	for i := range c.stacks {
		c.stacks[i] = slices.Clone(c.stacks[i])
	}
	return c
}

// join makes s what is known if it is s or o. It returns whether that is less than before.
func (s *state) join(o *state, t *sets) (less bool) {
	unite := func(to, from []set) {
		for i, before := range to {
			if from[i] != before {
				to[i] = t.union(before, from[i])
				less = less || to[i] != before
			}
		}
	}
	for i, v := range s.registers {
		unite(s.from[i][:], o.from[i][:])
		w := o.registers[i]
		areDifferentMaps := v.kind == mapPointer && w.kind == mapPointer && v.of != w.of
		if areDifferentMaps && s.branch == o.branch { // the jump chose the map
			unite(s.from[i][:1], []set{s.branch})
		}
		s.registers[i] = v.or(o.registers[i])
		constants := s.few[i].or(o.few[i])
		less = less || s.registers[i] != v || s.few[i] != constants
		s.few[i] = constants
	}
	for i := range s.stacks {
		unite(s.sources[i][:], o.sources[i][:])
		kept := s.stacks[i][:0]
		for _, here := range s.stacks[i] {
			joined := here.value.or(o.load(i, here.at, here.bytes))
			less = less || joined != here.value
			if joined != unknown {
				kept = append(kept, slot{here.at, here.bytes, joined})
			}
		}
		s.stacks[i] = kept
	}
	return less
}

// load returns what is in a part of a stack.
func (s *state) load(frame, at, bytes int) value {
	if frame >= len(s.stacks) { // of a function that has ended
		return unknown
	}
	for i := range s.stacks[frame] {
		if has := &s.stacks[frame][i]; has.at <= at && at+bytes <= has.at+has.bytes {
			return has.value.part(at-has.at, bytes, has.bytes)
		}
	}
	return unknown
}

// part returns some of the bytes of a value.
func (v value) part(at, bytes, of int) value {
	m := v.member()
	switch {
	case bytes == of, v == constant(0):
		return v
	case m.of != 0 && at+bytes <= m.bytes:
		m.at += at
		m.bytes = bytes
		return loaded(m)
	}
	return unknown
}

// store puts a value on a stack. What it covers in part keeps the rest.
func (s *state) store(frame, at, bytes int, v value) {
	if frame >= len(s.stacks) {
		return
	}
	stack := s.stacks[frame] // sorted, and without overlaps
	from := 0
	for from < len(stack) && stack[from].at+stack[from].bytes <= at {
		from++
	}
	to := from
	for to < len(stack) && stack[to].at < at+bytes {
		to++
	}
	var room [3]slot
	now := room[:0]
	if from < to && stack[from].at < at {
		has := &stack[from]
		now = append(now, slot{has.at, at - has.at, has.value.part(0, at-has.at, has.bytes)})
	}
	now = append(now, slot{at, bytes, v})
	if from < to && stack[to-1].at+stack[to-1].bytes > at+bytes {
		has := &stack[to-1]
		right := has.at + has.bytes - at - bytes
		now = append(now, slot{at + bytes, right, has.value.part(has.bytes-right, right, has.bytes)})
	}
	s.stacks[frame] = slices.Replace(stack, from, to, slices.DeleteFunc(now, func(s slot) bool { return s.value == unknown })...)
}

// called forgets what a call overwrites.
func (s *state) called(result operand) {
	s.set(0, result)
	for i := range uint8(5) {
		s.set(i+1, operand{value: unknown})
	}
}
