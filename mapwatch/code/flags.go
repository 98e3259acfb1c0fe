package code

import "math/bits"

// Some programs, such as xdp-filter, count in the upper bits of a number whose lower bits are flags
// that user space sets. Their instructions show that: each step of the counter leaves the lower bits
// alone, and a mask selects some of just those bits.

// operation is a constant that programs add to a member, or else mask it with.
type operation struct {
	Member
	isMask   bool
	constant uint64
}

// noteStep notes that programs store v, which is m and something more, in m.
func (r *Reader) noteStep(m member, v value) {
	step := uint64(v.n)
	if !v.isOneMember() || v.n == some {
		step = 1 // Any bit can change.
	}
	for _, m := range r.members(m) {
		r.operations[operation{Member: m, constant: step}] = true
	}
}

// noteMask notes that programs select some bits of v.
func (r *Reader) noteMask(v, mask value) {
	if v.isConstant() {
		v, mask = mask, v
	}
	if !mask.isConstant() || mask.n <= 0 {
		return
	}
	for _, m := range r.members(v.member()) {
		r.operations[operation{Member: m, isMask: true, constant: uint64(mask.n)}] = true
	}
}

// flagBits returns how many of the lowest bits of a counter are flags.
func (r *Reader) flagBits(counter Member) int {
	var steps uint64
	for o := range r.operations {
		if !o.isMask && o.Member == counter {
			steps |= o.constant
		}
	}
	steady := bits.TrailingZeros64(steps)
	if steady >= 8*counter.Bytes {
		return 0
	}
	for o := range r.operations {
		// Compilers load only the byte that a mask needs.
		masksLowestBytes := o.isMask && o.At == counter.At && o.within(counter)
		if masksLowestBytes && o.constant < 1<<steady {
			return steady
		}
	}
	return 0
}
