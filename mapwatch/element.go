package mapwatch

import (
	"encoding/binary"
	"slices"
)

// prefixBytes is the size of the prefix length at the start of an LPM trie's
// key. struct bpf_lpm_trie_key begins with a u32 in the host's byte order.
const prefixBytes = 4

// absent reports whether an element with this value counts as absent: in an
// array, where no element can be deleted, one that is all zero.
func absent(s Shape, value []byte) bool {
	if !s.IsArray() || s.CPUs == 0 && !isZero(value) {
		return false
	}
	for cpu := range s.CPUs {
		if !isZero(s.Slot(value, cpu)) { // what lies between the values means nothing
			return false
		}
	}
	return true
}

func isZero(b []byte) bool {
	return !slices.ContainsFunc(b, func(b byte) bool { return b != 0 })
}

// prefixOf splits the key of an LPM trie into the prefix length in bits and the
// bytes of the prefix.
func prefixOf(key []byte) (bits uint64, data []byte) {
	return uint64(binary.NativeEndian.Uint32(key)), key[prefixBytes:]
}

// comparePrefixes orders keys of an LPM trie as BPF_MAP_GET_NEXT_KEY does: by
// their bits, and a prefix after all keys that it covers (trie_get_next_key in
// kernel/bpf/lpm_trie.c; the order never changed). No prefix may be longer than
// its data.
func comparePrefixes(a, b []byte) int {
	aBits, aData := prefixOf(a)
	bBits, bData := prefixOf(b)
	common := min(aBits, bBits)
	for i := range common / 8 {
		if aData[i] != bData[i] {
			return int(aData[i]) - int(bData[i])
		}
	}
	if rest := common % 8; rest > 0 {
		mask := ^byte(0xff >> rest)
		if x, y := aData[common/8]&mask, bData[common/8]&mask; x != y {
			return int(x) - int(y)
		}
	}
	switch {
	case aBits > bBits:
		return -1
	case aBits < bBits:
		return 1
	}
	return 0
}
