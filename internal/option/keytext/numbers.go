package keytext

import (
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// Two digits for each byte have always been hex in memory order. This file lets digits be a number
// wherever that takes nothing away, and has a doubt where a programmer would expect a number and gets bytes.

const (
	doubtPort   Doubt = "two bytes without a type can be a port in network order or a number in host order: give the map the option key=port or key=port-host-order"
	doubtDigits Doubt = "these digits can be a number, or bytes in memory order: write the one that you mean as shown"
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

// OfDigits returns a doubt if a text that looks like a number was read as other bytes, or else "".
// read has the parsed bytes. Digits with a leading zero are taken for hex without a doubt, and so
// is 0x without a type, because bytes have no other spelling there. For a struct, the doubt is that
// of OfPorts.
func OfDigits(text string, read []byte, by *layout.Layout) Doubt {
	text = strings.TrimSpace(text)
	if by.Known() && !IsNumber(by) {
		return OfPorts(text, by)
	}
	if _, differs := otherNumber(text, read, by); differs {
		return doubtDigits
	}
	return ""
}

// otherNumber returns the number that a text looks like, and whether read holds another number.
func otherNumber(text string, read []byte, by *layout.Layout) (n uint64, differs bool) {
	if text == "" || len(read) == 0 || len(read) > 8 || (by.Known() && !IsNumber(by)) {
		return 0, false
	}
	held := nativeNumber(read)
	if by.Known() {
		held = by.Load(read)
	}
	if by.Known() && len(text) == 2+2*len(read) && strings.EqualFold(text[:2], "0x") {
		n, err := strconv.ParseUint(text[2:], 16, 64)
		return n, err == nil && n != held
	}
	n, err := strconv.ParseUint(text, 10, 8*len(read))
	return n, err == nil && text[0] != '0' && n != held
}

// Name is the subject of a doubt about a key or a value. It quotes the text, and shows how to write
// each of its meanings. read has the parsed bytes.
func Name(what, text string, read []byte, by *layout.Layout) string {
	name := fmt.Sprintf("%s %q", what, Shorten(text))
	text = strings.TrimSpace(text)
	if address := ParsePrefix(text).Addr().Unmap(); address.Is4() && IsNumber(by) {
		return fmt.Sprintf("%s (in network order %s, in host order 'ntohl(%s)')", name, spell(address.AsSlice(), by), address)
	}
	if port, err := strconv.ParseUint(text, 10, 16); err == nil && what == "key" && len(read) == 2 && !by.Known() {
		return fmt.Sprintf("%s (in network order 0x%04x, in host order %#x)", name, port, appendNative(nil, port, 2))
	}
	if n, differs := otherNumber(text, read, by); differs {
		return fmt.Sprintf("%s (the number is %s, the bytes are %s)", name, spellNumber(n, len(read), by), spell(read, by))
	}
	return name
}

// spell returns a text that stands for these bytes, and for no number.
func spell(b []byte, by *layout.Layout) string {
	if IsNumber(by) && len(b) > 1 {
		return net.HardwareAddr(b).String()
	}
	return fmt.Sprintf("%#x", b)
}

// spellNumber returns a text that stands for this number, and for no other bytes.
func spellNumber(n uint64, size int, by *layout.Layout) string {
	if by.Kind == layout.Int {
		return strconv.FormatUint(n, 10)
	}
	b := binary.LittleEndian.AppendUint64(nil, n)[:size]
	if nativeNumber(b) != n {
		slices.Reverse(b)
	}
	return spell(b, by)
}

// mayBePort reports whether a text is a decimal number for a key of two bytes without a type, and
// its readings differ.
func mayBePort(text string, read []byte, by *layout.Layout) bool {
	number := Decimal(text, 2)
	if by.Known() || len(read) != 2 || number == nil {
		return false
	}
	return number[0] != number[1] || !slices.Equal(number, read)
}

// OfPorts returns a doubt if a text gives a number to a member that is named like a port, and
// nothing says the member's byte order. Otherwise it returns "".
func OfPorts(text string, by *layout.Layout) Doubt {
	names := layout.TypedPorts(*by, withoutPlacedTimes(text), isTime)
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names) // Equal doubts are counted, whatever the order of a line's members.
	return Doubt(fmt.Sprintf("the type does not say the byte order of %s: write htons(PORT) for network order, as packets have it, "+
		"or declare each such member as port or port-host-order in the map's option fields", strings.Join(slices.Compact(names), ", ")))
}
