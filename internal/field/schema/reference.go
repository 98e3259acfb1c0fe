package schema

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Reference builds the key of a linked element in another map from the key and value of the
// referring element. The reverse key of a NAT, for example, consists of the same addresses and
// ports in another order.
type Reference struct{ pieces []piece }

// piece is one part of a Reference: a byte range of the key or the value, or constant bytes.
type piece struct {
	from     byte // 'k' for the key, 'v' for the value, 0 for constant bytes
	at, size int
	fixed    []byte
	network  bool // whether to convert the number from network to host byte order
}

// CheckReference validates the syntax of a reference. CompileReference also checks it against a
// map's types.
func CheckReference(text string) error {
	for name := range strings.SplitSeq(text, "+") {
		name = strings.TrimSpace(name)
		if _, fixed, err := fixedBytes(name); fixed {
			if err != nil {
				return err
			}
			continue
		}
		name, _ = networkOrder(name)
		if part := name[:strings.IndexAny(name+".", ".[")]; part != "key" && part != "value" {
			return fmt.Errorf("%q: want a member or bytes of key or value, such as key.port, value[4:8] or ntohs(key.port), or fixed bytes, such as 0x0000", name)
		}
	}
	return nil
}

// fixedBytes parses a hex constant such as 0x0011. is reports whether text has the prefix 0x.
func fixedBytes(text string) (b []byte, is bool, err error) {
	digits, is := strings.CutPrefix(text, "0x")
	if !is {
		return nil, false, nil
	}
	b, err = hex.DecodeString(digits)
	if err != nil || len(b) == 0 {
		return nil, true, fmt.Errorf("%q: want two digits for each byte, such as 0x0011", text)
	}
	return b, true, nil
}

// networkOrder unwraps ntohs(NAME) or ntohl(NAME), and returns the operand's size. It returns any
// other text with size 0.
func networkOrder(text string) (name string, bytes int) {
	for function, bytes := range map[string]int{"ntohs(": 2, "ntohl(": 4} {
		if name, is := strings.CutPrefix(text, function); is && strings.HasSuffix(name, ")") {
			return strings.TrimSpace(name[:len(name)-1]), bytes
		}
	}
	return text, 0
}

// CompileReference compiles a reference against a map's types. A reference joins pieces with "+":
// struct members or byte ranges, as in Field.Name, or hex constants. ntohs and ntohl convert a
// piece to host byte order.
func CompileReference(text string, key, value Type) (*Reference, error) {
	if err := CheckReference(text); err != nil {
		return nil, err
	}
	s := &Schema{Key: newPart("key", key), Value: newPart("value", value)}
	r := &Reference{}
	for name := range strings.SplitSeq(text, "+") {
		name = strings.TrimSpace(name)
		if b, fixed, _ := fixedBytes(name); fixed {
			r.pieces = append(r.pieces, piece{size: len(b), fixed: b})
			continue
		}
		name, network := networkOrder(name)
		p, rest := s.split(name) // CheckReference has ensured that p is not nil.
		at, err := p.find(rest)
		switch {
		case err != nil:
		case at.Bits != 0:
			err = errors.New("it is a bit field, and a key is made of whole bytes: name the bytes")
		case network != 0 && network != at.Layout.Bytes:
			err = fmt.Errorf("it has %d bytes, and ntohs is for 2 and ntohl for 4", at.Layout.Bytes)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		r.pieces = append(r.pieces, piece{from: p.name[0], at: at.Offset / 8, size: at.Layout.Bytes, network: network != 0})
	}
	return r, nil
}

// Bytes returns the size of the keys that Append makes.
func (r *Reference) Bytes() (size int) {
	for i := range r.pieces {
		size += r.pieces[i].size
	}
	return size
}

// OfKey reports whether the keys that Append makes do not depend on the value.
func (r *Reference) OfKey() bool {
	return !slices.ContainsFunc(r.pieces, func(p piece) bool { return p.from == 'v' })
}

// Reads reports whether the keys that Append builds depend on the given byte range of the value.
func (r *Reference) Reads(at, bytes int) bool {
	return slices.ContainsFunc(r.pieces, func(p piece) bool { return p.from == 'v' && Overlap(at, bytes, p.at, p.size) })
}

// InValue returns the byte range that r reads, if r is a single unconverted piece of the value.
func (r *Reference) InValue() (at, bytes int, is bool) {
	if len(r.pieces) != 1 || r.pieces[0].from != 'v' || r.pieces[0].network {
		return 0, 0, false
	}
	return r.pieces[0].at, r.pieces[0].size, true
}

// Append appends the key that an element refers to. The element and the result are in host form.
func (r *Reference) Append(dst, key, value []byte) []byte {
	for i := range r.pieces {
		at := len(dst)
		switch p := &r.pieces[i]; p.from {
		case 'k':
			dst = append(dst, key[p.at:p.at+p.size]...)
		case 'v':
			dst = append(dst, value[p.at:p.at+p.size]...)
		default:
			dst = append(dst, p.fixed...)
		}
		switch number := dst[at:]; {
		case !r.pieces[i].network:
		case len(number) == 2:
			binary.NativeEndian.PutUint16(number, binary.BigEndian.Uint16(number))
		default:
			binary.NativeEndian.PutUint32(number, binary.BigEndian.Uint32(number))
		}
	}
	return dst
}
