package layout

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// A declaration says how people type a member, where BTF does not. It replaces the name of the
// member's type, so it reaches every printer and parser, also through the JSON of a Layout. No name
// in C has this form.
const (
	declared              = "declared "
	declaredIPv4          = declared + "ipv4"
	declaredIPv4HostOrder = declared + "ipv4-host-order"
	declaredIPv6          = declared + "ipv6"
	declaredMAC           = declared + "mac"
	declaredPort          = declared + "port"
	declaredPortHostOrder = declared + "port-host-order"
)

// Declare returns a copy of l that prints and parses a member in a form: ipv4, ipv4-host-order, ipv6,
// mac, port or port-host-order. path is as for Find. The elements of an array share one type, so a
// declaration for one element holds for all.
func Declare(l Layout, path, form string) (Layout, error) {
	part, err := l.Find(path)
	if err != nil {
		return l, err
	}
	if part.Bits > 0 {
		return l, errors.New("it is a bit field, which has no byte order: leave it out")
	}
	return l.declare(path, declared+form)
}

// declare is Declare for a path that exists.
func (l Layout) declare(path, form string) (_ Layout, err error) {
	path = strings.TrimPrefix(path, ".")
	if path == "" && l.suits(form) {
		return l.declareLeaf(form)
	}
	if l.Kind == Array {
		_, below, _ := strings.Cut(path, "]")
		element, err := l.Element.declare(below, form)
		l.Element = &element
		return l, err
	}
	if path == "" {
		return l, fmt.Errorf("%s does not suit a member of kind %s with %s: correct the field, or remove it",
			strings.TrimPrefix(form, declared), l.Kind, phrase.Count(l.Bytes, "byte"))
	}
	name := l.firstName(path)
	l.Fields = slices.Clone(l.Fields)
	for i := range l.Fields {
		f := &l.Fields[i]
		_, inside := f.Layout.member(name)
		switch {
		case f.Name == name:
			f.Layout, err = f.Layout.declare(path[len(name):], form)
			return l, err
		case f.Name == "" && inside:
			f.Layout, err = f.Layout.declare(path, form)
			return l, err
		}
	}
	return l, errNoField
}

// suits reports whether a value of the type can have that form.
func (l *Layout) suits(form string) bool {
	switch form {
	case declaredPort, declaredPortHostOrder:
		return l.Kind == Int && l.Bytes >= 2
	case declaredIPv4HostOrder:
		return l.Kind == Int && l.Bytes == 4
	case declaredIPv4:
		return l.Kind != Kernel && l.Bytes == 4
	case declaredIPv6:
		return l.Kind != Kernel && l.Bytes == 16
	case declaredMAC:
		return l.Kind != Kernel && l.Bytes == 6
	}
	return false
}

func (l Layout) declareLeaf(form string) (Layout, error) {
	inHostOrder := form == declaredPortHostOrder || form == declaredIPv4HostOrder
	switch {
	case l.Reversed && inHostOrder:
		return l, fmt.Errorf("its type %s is not in host byte order: correct the field, or remove it", l.Type)
	case l.Reversed && form == declaredPort: // The type says that already.
		return l, nil
	case form == declaredPort && l.Bytes == 2:
		l.Reversed = isLittleEndian()
		l.Signed = false
	}
	l.Type = form
	return l, nil
}

// IsDeclared reports whether the type or one of its parts has a form from Declare.
func IsDeclared(l *Layout) bool {
	if strings.HasPrefix(l.Type, declared) || (l.Element != nil && IsDeclared(l.Element)) {
		return true
	}
	for i := range l.Fields {
		if IsDeclared(&l.Fields[i].Layout) {
			return true
		}
	}
	return false
}

// IsHostOrderAddress reports whether the type is declared as an IPv4 address in host byte order.
func IsHostOrderAddress(l *Layout) bool { return l.Type == declaredIPv4HostOrder }

// declaredNotation returns the notation that a declaration gives the type.
func (l *Layout) declaredNotation() (n notation, is bool) {
	if l.Kind == Kernel { // Hide has made it a dash.
		return plain, false
	}
	switch l.Type {
	case declaredIPv4, declaredIPv4HostOrder:
		return ipv4, true
	case declaredIPv6:
		return ipv6, true
	case declaredMAC:
		return mac, true
	case declaredPort, declaredPortHostOrder:
		return plain, true
	}
	return plain, false
}

// swapPort converts a port between host order and network order.
func swapPort(port uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, port))
}

// widePort converts between a port and the number that a declared member of 4 or 8 bytes holds after
// a program has assigned it the packet's 16 bits. Other numbers and other types stay as they are.
func (l *Layout) widePort(n uint64) uint64 {
	if l.Type != declaredPort || l.Bytes == 2 || n > 0xffff {
		return n
	}
	return uint64(swapPort(uint16(n)))
}

// swapAddress converts an IPv4 address between host order and network order, in place.
func swapAddress(b []byte) { binary.NativeEndian.PutUint32(b, binary.BigEndian.Uint32(b)) }

// swapAddress is swapAddress for the bytes and both masks.
func (s span) swapAddress() {
	swapAddress(s.bytes)
	swapAddress(s.written)
	swapAddress(s.given)
}

// FormatPortable is Format with a text that stands for the same bytes with and without the type's
// declarations, in which hosts may differ. It spells out a declared byte order as C does: htons(443)
// and ntohl(192.0.2.1).
func FormatPortable(l Layout, b []byte) string {
	if !l.Known() || l.Bytes != len(b) {
		return l.Format(b)
	}
	return string(l.append(make([]byte, 0, usualText), b, "", replacements{portable: true}))
}

// appendPortable appends a declared member whose usual text has another meaning, or none, without the
// declaration. is reports whether the member is of that kind.
func (l *Layout) appendPortable(dst, b []byte) (_ []byte, is bool) {
	n, isDeclared := l.declaredNotation()
	takesAddresses := l.Kind == Array || (l.Kind == Int && !l.Signed)
	switch {
	case l.Type == declaredPort && l.load(b) <= 0xffff:
		return fmt.Appendf(dst, "htons(%d)", l.load(b)), true
	case l.Type == declaredIPv4HostOrder:
		return fmt.Appendf(dst, "ntohl(%s)", l.append(nil, b, "", replacements{})), true
	case isDeclared && n != plain && !takesAddresses:
		undeclared := *l
		undeclared.Type = ""
		return undeclared.append(dst, b, "", replacements{portable: true}), true
	}
	return dst, false
}

// parseConversion reads htons(PORT) and ntohl(ADDRESS), for any integer that is wide enough. It
// returns nil for other tokens.
func (l *Layout) parseConversion(token string) []byte {
	call, closed := strings.CutSuffix(token, ")")
	if !closed || l.Kind != Int {
		return nil
	}
	function, argument, _ := strings.Cut(call, "(")
	port, portErr := strconv.ParseUint(argument, 10, 16)
	address, _ := netip.ParseAddr(argument)
	switch {
	case function == "htons" && portErr == nil && l.Bytes >= 2:
		b := make([]byte, l.Bytes)
		native := Layout{Kind: Int, Bytes: l.Bytes}
		native.store(b, uint64(swapPort(uint16(port))))
		return b
	case function == "ntohl" && address.Is4() && l.Bytes == 4:
		b := address.AsSlice()
		swapAddress(b)
		return b
	}
	return nil
}

// isPlainPort reports whether a member is named like a port, and nothing says its byte order.
func (l *Layout) isPlainPort(name string) bool {
	_, isDeclared := l.declaredNotation()
	isPlain := l.Kind == Int && l.Bytes == 2 && !l.Reversed && !isDeclared
	return isPlain && isLittleEndian() && !strings.HasSuffix(l.Type, "le16") && isPort(name)
}

// PlainPorts returns the paths of the members that are named like a port, and whose byte order
// neither their type nor a declaration says.
func PlainPorts(l Layout) (paths []string) {
	for _, m := range l.appendMembers(make([]member, 0, fewMembers), 0, false) {
		if m.bits == 0 && m.layout.isPlainPort(m.name) {
			paths = append(paths, m.name)
		}
		for _, below := range PlainPorts(*m.layout) {
			paths = append(paths, m.name+"."+below)
		}
	}
	return paths
}

// hasPlainPort reports whether a member with that name is a plain port, or contains one.
func (l *Layout) hasPlainPort(name string) bool {
	if l.Kind == Array {
		return l.Element.hasPlainPort(strings.TrimSuffix(name, "s"))
	}
	for i := range l.Fields {
		if f := &l.Fields[i]; f.Layout.hasPlainPort(f.Name) {
			return true
		}
	}
	return l.isPlainPort(name)
}

// TypedPorts returns the names of the members like those of PlainPorts to which an input of
// ParseExcept or ParseJSONExcept gives a number that depends on the byte order.
func TypedPorts(l Layout, input string, except func(word string) bool) []string {
	if !l.hasPlainPort("") { // Most types need no second parse.
		return nil
	}
	p, _, _ := l.reparse(input, except) // The ports before a fault still count.
	return p.ports
}
