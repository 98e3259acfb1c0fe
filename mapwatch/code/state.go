package code

import "slices"

// registers of a program as the kernel shows it: it has some more than a compiler.
const registers = 16

// state is what registers and stacks hold before an instruction.
type state struct {
	registers [registers]value
	stacks    [][]slot
}

// slot is a number or pointer on a stack. at is negative, as the offset from the frame pointer.
type slot struct {
	at, bytes int
	value
}

func (s *state) clone() *state {
	c := &state{registers: s.registers, stacks: slices.Clone(s.stacks)}
	for i := range c.stacks {
		c.stacks[i] = slices.Clone(c.stacks[i])
	}
	return c
}

// join makes s what is known if it is s or o. It returns whether that is less than before.
func (s *state) join(o *state) (less bool) {
	for i, v := range s.registers {
		s.registers[i] = v.or(o.registers[i])
		less = less || s.registers[i] != v
	}
	for i := range s.stacks {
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
		m.at, m.bytes = m.at+at, bytes
		return loaded(m)
	}
	return value{loose: true, taken: v.taken}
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
func (s *state) called(result value) {
	s.registers[0] = result
	for i := 1; i <= 5; i++ {
		s.registers[i] = unknown
	}
}
