package keytext

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// Two digits for each byte have always been hex in memory order. This file lets digits be a number
// wherever that takes nothing away, and warns where a programmer would expect a number and gets bytes.

const (
	// DoubtUntyped warns about a decimal key in a map without types.
	DoubtUntyped Doubt = "the map has no types, so the number is stored in host byte order: declare a port by the map's option key, or write 0x and all bytes in hex"
	doubtDigits  Doubt = "these digits are read as hex bytes, and not as a decimal number: write 0x before hex, and a number as its bytes with colons between them, or declare a port by the map's option key"
	// doubtHex passes --strict, because release 0.6.0 has printed numbers in this form.
	doubtHex Doubt = "two hex digits for each byte are read in memory order, and not as a number: write the number in decimal, or the bytes with colons between them"
)

// IsNumber reports whether a type is a single number.
func IsNumber(by *layout.Layout) bool {
	return by.Kind == layout.Int || by.Kind == layout.Enum || by.Kind == layout.Char || by.Kind == layout.Bool
}

// Decimal returns the bytes of a decimal number in host order, or nil unless it fits a size of 2, 4
// or 8. A leading zero suggests hex of the wrong length, so such a text is no number.
func Decimal(text string, size int) []byte {
	if size != 2 && size != 4 && size != 8 || len(text) > 1 && text[0] == '0' {
		return nil
	}
	n, err := strconv.ParseUint(text, 10, 8*size)
	if err != nil {
		return nil
	}
	return appendNative(nil, n, size)
}

func appendNative(dst []byte, n uint64, size int) []byte {
	switch size {
	case 2:
		return binary.NativeEndian.AppendUint16(dst, uint16(n))
	case 4:
		return binary.NativeEndian.AppendUint32(dst, uint32(n))
	}
	return binary.NativeEndian.AppendUint64(dst, n)
}

// Number returns the key that a text means as a decimal number, if the text can also be read as hex
// and the key's type is a number. Otherwise it returns nil.
func (k Keys) Number() []byte { return k.number }

// OfDigits returns a warning if a text that looks like a number was read as other bytes, or else "".
// read has the parsed bytes. Digits with a leading zero are taken for hex without a warning, and so
// is 0x without a type, because bytes have no other spelling there. For a struct, the warning is that
// of OfPorts.
func OfDigits(text string, read []byte, by *layout.Layout) Doubt {
	text = strings.TrimSpace(text)
	if by.Known() && !IsNumber(by) {
		return OfPorts(text, by)
	}
	if text == "" || len(read) > 8 {
		return ""
	}
	number := by.Load
	if !by.Known() {
		number = nativeNumber
	}
	if by.Known() && len(text) == 2+2*len(read) && strings.EqualFold(text[:2], "0x") {
		if n, err := strconv.ParseUint(text[2:], 16, 64); err == nil && n != number(read) {
			return doubtHex
		}
	}
	if n, err := strconv.ParseUint(text, 10, 8*len(read)); err == nil && text[0] != '0' && n != number(read) {
		return doubtDigits
	}
	return ""
}

// OfPorts returns a warning if a text gives a number to a member that is named like a port, and
// nothing says the member's byte order. Otherwise it returns "".
func OfPorts(text string, by *layout.Layout) Doubt {
	names := layout.TypedPorts(*by, text, isTime)
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names) // Equal warnings are counted, whatever the order of a line's members.
	return Doubt(fmt.Sprintf("the type does not say the byte order of %s, so the number is taken in host order, although packets have ports in network order: "+
		"declare each such member as port or port-host-order in the map's option fields", strings.Join(slices.Compact(names), ", ")))
}
