package keytext

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// These are the values of a map's option key.
const (
	IPv4          = "ipv4"
	IPv4HostOrder = "ipv4-host-order"
	IPv6          = "ipv6"
	Prefix        = "prefix"
	Port          = "port"
	PortHostOrder = "port-host-order"
	MAC           = "mac"
	Text          = "text"
)

// Declaration says what the keys of a map are, such as IPv4 addresses or ports. The zero value
// declares nothing.
type Declaration struct {
	Kind string
	// Implied means that the kind comes from a built-in profile, and not from the user. Addresses
	// and ports are then parsed in the profile's byte order, but no text is refused that a map
	// without a declaration accepts.
	Implied bool
	// Reversed means that there is no Kind, and that programs make the key by reversing 4 bytes of a
	// packet. Keys are then not written or listed as addresses.
	Reversed bool
}

// Declare returns the Declaration of a map from its option key and from its built-in profile. The
// option wins.
func Declare(option, profile string) Declaration {
	return Declaration{Kind: cmp.Or(option, profile), Implied: option == ""}
}

// Fits returns an error if a map of that shape cannot have keys of the declared kind.
func (d Declaration) Fits(shape *mapwatch.Shape) error {
	trie := shape.Type == mapwatch.TypeLPMTrie
	size := shape.KeyBytes
	fits := map[string]bool{"": true, Prefix: trie && addressBytes(shape) > 0, MAC: !trie && size == 6, IPv6: !trie && size == 16,
		IPv4: !trie && addressBytes(shape) == 4, Port: !trie && slices.Contains([]int{2, 4, 8}, size), Text: !trie && !shape.IsArray()}
	if fits[strings.TrimSuffix(d.Kind, "-host-order")] {
		return nil
	}
	return fmt.Errorf("key=%s does not suit a map of type %s with keys of %s: correct the option, or remove it", d.Kind, shape.Type, phrase.Count(size, "byte"))
}

func (d Declaration) isPort() bool { return d.Kind == Port || d.Kind == PortHostOrder }

// TakesAddresses reports whether the keys of a map can be written as IP addresses.
func (d Declaration) TakesAddresses(shape *mapwatch.Shape) bool {
	return addressBytes(shape) > 0 && d.allowsAddresses()
}

func (d Declaration) allowsAddresses() bool { return !d.isPort() && d.Kind != MAC && d.Kind != Text }

// TakesIPv4 reports whether the keys of a map can be written as IPv4 addresses.
func (d Declaration) TakesIPv4(shape *mapwatch.Shape) bool {
	return d.TakesAddresses(shape) && addressBytes(shape) == 4
}

// reorder converts the four bytes of an IPv4 address between network order and the key's order, in
// place.
func (d Declaration) reorder(key []byte) {
	if d.Kind == IPv4HostOrder {
		binary.NativeEndian.PutUint32(key, binary.BigEndian.Uint32(key))
	}
}

// swapPort converts a port between host order and the key's order.
func (d Declaration) swapPort(port uint16) uint16 {
	if d.Kind == PortHostOrder {
		return port
	}
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, port))
}

// Format prints a key in the form that Append parses. d must fit the map. Format returns "" if
// nothing is declared.
func (d Declaration) Format(key []byte) string {
	switch {
	case d.Kind == "":
		return ""
	case d.Kind == Text:
		return formatName(key)
	case d.Kind == MAC && len(key) == 6:
		return net.HardwareAddr(key).String()
	case d.isPort():
		if n := nativeNumber(key); n <= 0xffff {
			return strconv.Itoa(int(d.swapPort(uint16(n))))
		}
	case d.Kind == Prefix && len(key) > lengthBytes:
		address, _ := netip.AddrFromSlice(key[lengthBytes:])
		if prefix := netip.PrefixFrom(address, int(binary.NativeEndian.Uint32(key))); prefix.IsValid() {
			return prefix.String()
		}
	case len(key) == 4 || len(key) == 16:
		key = slices.Clone(key)
		d.reorder(key)
		address, _ := netip.AddrFromSlice(key)
		return address.String()
	}
	return fmt.Sprintf("%#x", key)
}

// nativeNumber reads an integer of up to 8 bytes in this host's order.
func nativeNumber(b []byte) (n uint64) {
	b = slices.Clone(b)
	if binary.NativeEndian.Uint16([]byte{1, 0}) == 1 {
		slices.Reverse(b)
	}
	for _, digit := range b {
		n = n<<8 | uint64(digit)
	}
	return n
}

// AppendPrefix appends the key of a prefix, which must have the family of the map's keys. Outside
// an LPM trie, the prefix must be a single address.
func (d Declaration) AppendPrefix(dst []byte, prefix netip.Prefix, shape *mapwatch.Shape) []byte {
	if shape.Type == mapwatch.TypeLPMTrie {
		dst = binary.NativeEndian.AppendUint32(dst, uint32(prefix.Bits()))
	}
	address := prefix.Masked().Addr().As16()
	size := addressBytes(shape)
	d.reorder(address[12:])
	return append(dst, address[16-size:]...)
}

// ReadPrefix parses an IP address or prefix, and keeps its host bits. It returns an invalid Prefix
// for other texts, and for maps whose keys are not addresses. The only possible error is ErrFamily.
func (d Declaration) ReadPrefix(text string, shape *mapwatch.Shape) (netip.Prefix, error) {
	if !d.TakesAddresses(shape) {
		return netip.Prefix{}, nil
	}
	prefix := ParsePrefix(strings.Trim(text, `",`)) // Spreadsheets add quotes and empty columns.
	if addressBytes(shape) == 4 {
		prefix = unmapped(prefix)
	}
	if !prefix.IsValid() || prefix.Addr().BitLen() == 8*addressBytes(shape) {
		return prefix, nil
	}
	if digits, isHex := layout.Hex(text); isHex && len(digits) == shape.KeyBytes { // Eight bytes with colons look like an IPv6 address.
		return netip.Prefix{}, nil
	}
	return netip.Prefix{}, ErrFamily
}

// Doubt says that a text has two likely meanings, and how to write each. It does not quote the input, so that
// repeated cases can be counted.
type Doubt string

const (
	doubtOrder    Doubt = "the key is a plain integer, which does not say the byte order of an address: give the map the option key=ipv4 or key=ipv4-host-order"
	doubtReversed Doubt = "the map's programs convert their keys to host order, so the address would be reversed: give the map the option key=ipv4-host-order"
	doubtForm     Doubt = "the map's profile expects another form of key: write it as 'mapgossip dump -o list' does, or as 0x and all of its bytes"
)

// OfAddress returns a doubt about byte order if IP addresses are written to keys whose type is a
// plain 32-bit integer or that are Reversed, and nothing declares their order. Otherwise it returns "".
func (d Declaration) OfAddress(by *layout.Layout) Doubt {
	if d.Reversed {
		return doubtReversed
	}
	if d.Kind == "" && by.Kind == layout.Int && !by.Reversed && by.Bytes == 4 {
		return doubtOrder
	}
	return ""
}

// Append parses text as exactly one key, and appends its bytes to dst. Unlike Parse, it refuses a
// text that matches several keys or is ambiguous, because the key is for a write.
func (d Declaration) Append(dst []byte, text string, shape *mapwatch.Shape, by *layout.Layout) ([]byte, Doubt, error) {
	switch prefix, err := d.ReadPrefix(text, shape); {
	case err != nil:
		return nil, "", err
	case prefix.IsValid() && !prefix.IsSingleIP() && shape.Type != mapwatch.TypeLPMTrie:
		return nil, "", fmt.Errorf("only an LPM trie holds prefixes, and this map is of type %s: give single addresses, or use 'load' for a small prefix", shape.Type)
	case prefix.IsValid():
		return d.AppendPrefix(dst, prefix, shape), d.OfAddress(by), nil
	}
	if key, is := d.read(text, shape); is {
		return append(dst, key...), "", CheckRange(key, shape)
	}
	isHex := d.isHex(text, shape)
	if d.Kind != "" && !d.Implied && !isHex {
		return nil, "", d.refusal(text)
	}
	longer, untyped, err := d.appendTyped(dst, text, shape, by)
	switch {
	case (err != nil || untyped) && d.Kind != "" && !isHex:
		return nil, "", d.refusal(text)
	case err != nil:
		return nil, "", err
	case d.Kind == "" && mayBePort(text, longer[len(dst):], by):
		return longer, doubtPort, nil
	case d.Kind == "" && strings.HasPrefix(text, "{") && by.Format(longer[len(dst):]) == text: // A dump has printed it.
		return longer, "", nil
	case d.Kind == "":
		return longer, OfDigits(text, longer[len(dst):], by), nil
	case isHex:
		return longer, OfDigits(text, longer[len(dst):], &layout.Layout{}), nil
	}
	return longer, doubtForm, nil
}

// read parses a name, a port or a MAC address, according to the declared kind.
func (d Declaration) read(text string, shape *mapwatch.Shape) (key []byte, is bool) {
	if d.Kind == Text {
		return readName(text, shape.KeyBytes)
	}
	text = strings.Trim(text, `", `)
	if d.Kind == MAC {
		address, err := net.ParseMAC(text)
		return address, err == nil && len(address) == shape.KeyBytes
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if wasHex := d.Implied && len(text) > len("65535"); !d.isPort() || err != nil || wasHex {
		return nil, false
	}
	return appendNative(nil, uint64(d.swapPort(uint16(port))), shape.KeyBytes), true
}

// isHex reports whether a text spells out all bytes of a key. If the key is a port, plain digits
// never count as hex.
func (d Declaration) isHex(text string, shape *mapwatch.Shape) bool {
	if _, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64); err == nil && d.isPort() {
		return false
	}
	if d.Kind == Text && !strings.HasPrefix(text, "0x") && !strings.HasPrefix(text, "hex ") { // A name may be a hash in hex.
		return false
	}
	if digits, is := layout.Hex(text); is {
		return len(digits) == shape.KeyBytes
	}
	p := keyParser{bytes: shape.KeyBytes}
	p.masked(text)
	p.octets(text)
	return len(p.found) > 0
}

func (d Declaration) refusal(text string) error {
	if err := explainAddress(text); err != nil && d.allowsAddresses() {
		return err
	}
	want := map[string]string{IPv4: "an IPv4 address", IPv6: "an IPv6 address", Prefix: "an address or a prefix", Port: "a port from 0 to 65535",
		MAC: "a hardware address", Text: `a name that fits the key, with both quotes if it begins with "`}[strings.TrimSuffix(d.Kind, "-host-order")]
	return fmt.Errorf("the map has key=%s: want %s, or 0x and all of the key's bytes in hex, in memory order", d.Kind, want)
}

// Parse returns the keys that a text matches, for a lookup or a filter.
func (d Declaration) Parse(text string, shape mapwatch.Shape, by layout.Layout) (Keys, error) {
	plain, err := d.undeclared(text, &shape)
	if err != nil {
		return Keys{}, err
	}
	return Parse(plain, shape, by)
}

// Trim removes the blanks around a key, unless they may belong to a name.
func (d Declaration) Trim(text string) string {
	if d.Kind == Text {
		return text
	}
	return strings.TrimSpace(text)
}

// undeclared rewrites a text into a form that parses without the declaration. For example, a port
// becomes hex bytes.
func (d Declaration) undeclared(text string, shape *mapwatch.Shape) (string, error) {
	text = d.Trim(text)
	if d.Reversed && ParsePrefix(text).IsValid() {
		return "", fmt.Errorf("%w: %s", ErrKey, doubtReversed)
	}
	if d.Kind == "" {
		return text, nil
	}
	if key, is := d.read(text, shape); is {
		return fmt.Sprintf("%#x", key), nil
	}
	isAddress := d.TakesAddresses(shape) && ParsePrefix(strings.Trim(text, "[]")).IsValid()
	if prefix := unmapped(ParsePrefix(text)); d.Kind == IPv4HostOrder && prefix.Addr().Is4() {
		mask := binary.NativeEndian.AppendUint32(nil, ^uint32(0)<<(32-prefix.Bits()))
		return fmt.Sprintf("%#x/%#x", d.AppendPrefix(nil, prefix, shape), mask), nil
	}
	if isAddress || d.Implied || d.isHex(text, shape) {
		return text, nil
	}
	return "", fmt.Errorf("%w: %w", ErrKey, d.refusal(text))
}

// List prints a key for 'dump -o list', in a form that load accepts. It prefers the form of an IP
// address.
func (d Declaration) List(key []byte, shape *mapwatch.Shape, by *layout.Layout) string {
	switch {
	case d.Kind == Text:
		return listName(key)
	case d.Kind != "":
	case d.Reversed:
		return spell(key, by)
	case shape.Type == mapwatch.TypeLPMTrie && addressBytes(shape) > 0:
		d.Kind = Prefix
	case addressBytes(shape) > 0 && (!by.Known() || by.Reversed):
		d.Kind = IPv4 // Format distinguishes IPv4 from IPv6 by the size of the key.
	default:
		text := Format(*by, key)
		if !strings.ContainsAny(text, "#;") && d.readsBack(text, key, shape, by) {
			return text
		}
		return spell(key, by)
	}
	return d.Format(key)
}

// readsBack reports whether a load takes the printed text of a key for that key, without a doubt.
func (d Declaration) readsBack(text string, key []byte, shape *mapwatch.Shape, by *layout.Layout) bool {
	if by.Kind == layout.Struct && strings.HasPrefix(text, "{") { // Only the type reads a text in braces.
		return true
	}
	back, doubt, err := d.Append(nil, text, shape, by)
	return err == nil && doubt == "" && slices.Equal(back, key)
}
