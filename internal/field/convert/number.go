package convert

import (
	"encoding/binary"
	"fmt"
	"strconv"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/text/private"
)

// number converts an integer, a bool or an enum. Numbers are extended to 64 bits by their sign.
type number struct {
	path     string
	from, to member
	// renumbered has the new number of each old value of an enum. It is nil if the numbers stay.
	renumbered map[uint64]uint64
}

// renumbering returns number.renumbered for two types.
func renumbering(from, to *layout.Layout) map[uint64]uint64 {
	if from.Kind != layout.Enum || to.Kind != layout.Enum {
		return nil
	}
	now := make(map[string]uint64)
	for _, name := range to.Names {
		now[name.Name] = extend(uint64(name.Value), 8*to.Bytes, to.Signed)
	}
	numbers := make(map[uint64]uint64)
	var ambiguous []uint64 // These values had several names, which have different numbers now.
	namesZero := false
	changed := false
	for _, name := range from.Names {
		was := extend(uint64(name.Value), 8*from.Bytes, from.Signed)
		is, stays := now[name.Name]
		namesZero = namesZero || was == 0
		changed = changed || !stays || is != was
		if other, has := numbers[was]; stays && has && other != is {
			ambiguous = append(ambiguous, was)
		} else if stays {
			numbers[was] = is
		}
	}
	if !changed {
		return nil
	}
	for _, was := range ambiguous {
		delete(numbers, was)
	}
	if !namesZero { // Such a member was never set.
		numbers[0] = 0
	}
	return numbers
}

// keepsBits reports whether each old number has the same bits in the new type.
func (n *number) keepsBits() bool {
	becomesBool := n.to.Kind == layout.Bool && n.from.Kind != layout.Bool
	// The sign of a char depends on the compiler, and its bytes are text.
	sameSign := n.from.Signed == n.to.Signed || n.from.Kind == layout.Char || n.to.Kind == layout.Char
	return n.from.bits() == n.to.bits() && sameSign && n.renumbered == nil && !becomesBool
}

// convert writes the number in the value old to the value now, whose bits must be zero there.
func (n *number) convert(now, old []byte) error {
	value := extend(n.from.load(old), n.from.bits(), n.from.Signed)
	negative := n.from.Signed && int64(value) < 0
	if n.renumbered != nil {
		is, has := n.renumbered[value]
		if !has {
			return n.refusal(strconv.FormatInt(int64(value), 10), "for which the two enums have no common name")
		}
		value = is
		negative = n.to.Signed && int64(is) < 0
	}
	keepsSign := negative == (n.to.Signed && int64(value) < 0)
	fits := keepsSign && extend(value, n.to.bits(), n.to.Signed) == value
	switch {
	case fits && (n.to.Kind != layout.Bool || value <= 1):
		n.to.store(now, value)
		return nil
	case negative:
		return n.refusal(strconv.FormatInt(int64(value), 10), "which does not fit its new type")
	}
	return n.refusal(strconv.FormatUint(value, 10), "which does not fit its new type")
}

// refusal returns the error for a number that cannot be converted. Only private.Reveal shows the number.
func (n *number) refusal(value, why string) error {
	return private.Hide(fmt.Errorf("%s is %s, %s", n.path, value, why), n.path+" is a number "+why)
}

// extend returns the number in the low bits of n.
func extend(n uint64, bits int, signed bool) uint64 {
	if signed {
		return uint64(int64(n<<(64-bits)) >> (64 - bits))
	}
	return n << (64 - bits) >> (64 - bits)
}

func (m member) load(value []byte) (n uint64) {
	if m.bitField == 0 {
		return m.Load(value[m.offset/8:][:m.Bytes])
	}
	for i := range m.bitField {
		if bit := m.bitOf(i); value[bit/8]&maskOf(bit) != 0 {
			n |= 1 << i
		}
	}
	return n
}

func (m member) store(value []byte, n uint64) {
	if m.bitField == 0 {
		m.Store(value[m.offset/8:][:m.Bytes], n)
		return
	}
	for i := range m.bitField {
		if bit := m.bitOf(i); n>>i&1 != 0 {
			value[bit/8] |= maskOf(bit)
		}
	}
}

// bitOf returns the offset of bit i of a bit field, where bit 0 is the least significant one.
func (m member) bitOf(i int) int {
	if isLittleEndian() {
		return m.offset + i
	}
	return m.offset + m.bitField - 1 - i
}

// maskOf returns the mask of the bit at an offset. BTF counts from the high end of a byte on
// big-endian hosts.
func maskOf(offset int) byte {
	if isLittleEndian() {
		return 1 << (offset % 8)
	}
	return 0x80 >> (offset % 8)
}

func isLittleEndian() bool { return binary.NativeEndian.Uint16([]byte{1, 0}) == 1 }
