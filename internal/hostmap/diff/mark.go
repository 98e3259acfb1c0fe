package diff

// mark has the hashes of an element's key, of its value, and of the state in that value.
type mark struct{ key, value, state uint32 }

// These flags take the place of the lowest bits of mark.state.
const (
	markKnown   = 1 << iota // The other bits are the hash of the state.
	markHidden              // A read has hidden a change, which the next read without stateOnly passes.
	markDoubted             // Parts.Counted must get the element, even if it is unchanged.
	markFlags   = markKnown | markHidden | markDoubted
)

// settledAt reports whether a read has nothing to do for an element whose value has this hash.
func (m *mark) settledAt(value uint32) bool {
	return value == m.value && m.state&(markHidden|markDoubted) == 0
}

// forget makes the mark match no value.
func (m *mark) forget() {
	m.value = 0
	m.state = 0
}

func (m *mark) doubt() { m.state |= markDoubted }

func (m *mark) dropHidden() { m.state &^= markHidden }

// filter is a Bloom filter with one bit for each hash. Its length is a power of two.
type filter []uint64

func (f filter) add(hash uint32)      { f[int(hash/64)&(len(f)-1)] |= 1 << (hash % 64) }
func (f filter) has(hash uint32) bool { return f[int(hash/64)&(len(f)-1)]&(1<<(hash%64)) != 0 }

// update applies a function to the marks of the filter's keys, and reports whether there were any.
func (f filter) update(marks []mark, apply func(*mark)) (some bool) {
	for i := range marks {
		if f.has(marks[i].key) {
			apply(&marks[i])
			some = true
		}
	}
	return some
}
