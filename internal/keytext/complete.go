package keytext

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// ErrFamily means that a text is an IPv4 address and the map's keys have the size of IPv6 addresses, or the reverse.
var ErrFamily = errors.New("the map's keys are of the other address family: name the map for this family")

// lengthBytes is the size of the prefix length with which the key of an LPM trie begins.
const lengthBytes = 4

// AppendComplete appends the one key that a text names, for a write. Unlike Parse, it refuses a text that
// leaves bits open or has two readings. An address costs no allocation.
func AppendComplete(dst []byte, text string, shape *mapwatch.Shape, by *layout.Layout) ([]byte, error) {
	if longer, is, err := appendAddress(dst, text, shape); is {
		return longer, err
	}
	keys, err := Parse(text, *shape, *by)
	if err != nil {
		if addressBytes(shape) > 0 && beginsWithAddress(text) {
			return nil, errors.New("want one address or prefix, such as 192.0.2.1 or 192.0.2.0/24: remove other columns and ports, and convert ranges and netmasks")
		}
		return nil, withoutErrKey(err)
	}
	if keys.Exact() == nil {
		return nil, errors.New("it stands for several keys, and a write needs exactly one: give every field in full")
	}
	key, err := onlyReading(keys)
	if err != nil {
		return nil, err
	}
	return append(dst, key...), CheckRange(key, shape)
}

// addressBytes returns the size of the IP addresses that fit a map's keys, or 0 if none fit.
func addressBytes(shape *mapwatch.Shape) int {
	size := shape.KeyBytes
	if shape.Type == mapwatch.TypeLPMTrie {
		size -= lengthBytes
	}
	if size != 4 && size != 16 || shape.IsArray() {
		return 0
	}
	return size
}

// beginsWithAddress reports whether a text has an IP address before its first separator, as in feeds with several columns.
func beginsWithAddress(text string) bool {
	if end := strings.IndexAny(text, " \t,|/-"); end >= 0 {
		text = text[:end]
	}
	_, err := netip.ParseAddrPort(text)
	return err == nil || parsePrefix(text).IsValid()
}

// appendAddress is AppendComplete for IP addresses and prefixes. It returns false for other texts, and for maps whose
// keys cannot be addresses.
func appendAddress(dst []byte, text string, shape *mapwatch.Shape) (longer []byte, is bool, err error) {
	trie, size := shape.Type == mapwatch.TypeLPMTrie, addressBytes(shape)
	if size == 0 {
		return nil, false, nil
	}
	prefix := parsePrefix(strings.Trim(text, `",`)) // Spreadsheets add quotes and empty columns.
	switch {
	case !prefix.IsValid():
		return nil, false, nil
	case prefix.Addr().BitLen() != 8*size:
		digits, isHex := layout.Hex(text) // Eight bytes with colons look like an IPv6 address.
		return nil, !isHex || len(digits) != shape.KeyBytes, ErrFamily
	case trie:
		dst = binary.NativeEndian.AppendUint32(dst, uint32(prefix.Bits()))
	case !prefix.IsSingleIP():
		return nil, true, fmt.Errorf("only an LPM trie holds prefixes, and this map is of type %s: give single addresses", shape.Type)
	}
	address := prefix.Masked().Addr().As16()
	return append(dst, address[16-size:]...), true, nil
}

// parsePrefix reads an address with or without a length. The result for any other text is not valid.
func parsePrefix(text string) (prefix netip.Prefix) {
	if strings.Contains(text, "/") {
		prefix, _ = netip.ParsePrefix(text)
	} else if address, err := netip.ParseAddr(text); err == nil && address.Zone() == "" {
		prefix = netip.PrefixFrom(address, address.BitLen())
	}
	return prefix
}

// CheckRange returns an error if the kernel would refuse a key of the right size: an index or a prefix length is too large.
func CheckRange(key []byte, shape *mapwatch.Shape) error {
	what, most := "index", shape.MaxEntries-1
	if shape.Type == mapwatch.TypeLPMTrie {
		what, most = "prefix length", 8*(len(key)-lengthBytes)
	} else if !shape.IsArray() {
		return nil
	}
	if n := binary.NativeEndian.Uint32(key); int64(n) > int64(most) {
		return fmt.Errorf("its %s is %d: want at most %d", what, n, most)
	}
	return nil
}

// Value reads a value of that size, in any form that Parse takes. Fields that the text omits are zero.
func Value(text string, size int, by layout.Layout) ([]byte, error) {
	values, err := Parse(text, mapwatch.Shape{KeyBytes: size}, by)
	switch {
	case strings.TrimSpace(text) == "":
		return nil, fmt.Errorf("it is empty: give its fields, or %d bytes in hex", size)
	case err != nil:
		return nil, withoutErrKey(err)
	case values.Exact() == nil && strings.Contains(text, "/"):
		return nil, errors.New("a prefix or a mask stands for several values: give every field in full")
	}
	return onlyReading(values)
}

// onlyReading returns the bytes of k, or an error that lists its readings.
func onlyReading(k Keys) ([]byte, error) {
	if len(k.readings) == 1 {
		return First(k), nil
	}
	var choices []string
	for _, r := range k.readings {
		choice := "0x" + hex.EncodeToString(r.key)
		if k.by.Known() {
			choice += " (" + k.by.Format(r.key) + ")"
		}
		choices = append(choices, choice)
	}
	return nil, fmt.Errorf("it can be %s: give the one that you mean with its 0x", strings.Join(choices, " or "))
}

// withoutErrKey returns the cause in an error of Parse, for callers that name the subject themselves.
func withoutErrKey(err error) error {
	return errors.New(strings.TrimPrefix(err.Error(), ErrKey.Error()+": "))
}
