package layout

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// padding names the bits of a struct that belong to no field. They are part of
// a key, so they are shown unless they are zero. No field in C can have this
// name.
const padding = "(padding)"

// restZero stands for zeros up to the end of an array, if there are more than
// fewZeros.
const (
	restZero = ".."
	fewZeros = 8
)

// usualText is the capacity with which a text begins, so that most texts never grow.
const usualText = 256

// Format returns b as text, for example {saddr: 10.0.0.1, dport: 443}. If the
// layout is unknown or has another size than b, the text is hex.
//
// The text is one line without control characters. Format leaves out zero
// fields whose name says that they are padding. Of a union it shows the first
// member, and the others only if they are of another kind or longer. Different
// values have different texts, except for data of the kernel, which is shown as
// a dash.
func (l Layout) Format(b []byte) string { return string(l.Append(make([]byte, 0, usualText), b)) }

// Append appends the text of Format to dst.
func (l Layout) Append(dst, b []byte) []byte {
	if !l.Known() || l.Bytes != len(b) {
		return hex.AppendEncode(dst, b)
	}
	return l.append(dst, b, "", replacements{})
}

// Replacement is a text that stands for the number in some bytes of a value.
type Replacement struct {
	At, Bytes int
	Text      string
}

// FormatWith is Format with these texts in place of the integers that have exactly their bytes. ParseExcept
// reads the result.
func FormatWith(l Layout, b []byte, texts []Replacement) string {
	if !l.Known() || l.Bytes != len(b) {
		return l.Format(b)
	}
	return string(l.append(make([]byte, 0, usualText), b, "", replacements{all: texts}))
}

// FormatInput is FormatWith for a text that a user is to type between single quotes. It leaves out
// the members that Hide has hidden, and spells out the byte order of the ports of PlainPorts.
func FormatInput(l Layout, b []byte, texts []Replacement) string {
	text := l.append(nil, b, "", replacements{all: texts, input: true})
	return strings.ReplaceAll(string(text), "'", `\x27`)
}

// replacements are those of a whole value, as seen from its part that begins at byte at.
type replacements struct {
	all      []Replacement
	at       int
	json     bool // json selects the syntax of AppendJSON.
	portable bool // portable selects the syntax of FormatPortable.
	input    bool // input selects the syntax of FormatInput.
}

func (r replacements) from(offset int) replacements {
	r.at += offset
	return r
}

// append appends a value of a field with that name. b has l.Bytes bytes.
func (l *Layout) append(dst, b []byte, name string, r replacements) []byte {
	for _, x := range r.all {
		if l.Kind == Int && x.At == r.at && x.Bytes == l.Bytes {
			return r.appendWord(dst, x.Text)
		}
	}
	if r.portable {
		if longer, is := l.appendPortable(dst, b); is {
			return longer
		}
	}
	if r.input && l.isPlainPort(name) && b[0] != b[1] {
		return fmt.Appendf(dst, "htons(%d)", binary.BigEndian.Uint16(b))
	}
	if r.input && l.Kind == Char {
		l = &Layout{Kind: Int, Bytes: l.Bytes, Signed: l.Signed}
	}
	n := l.notation(name)
	if r.json && (n != plain || !l.isAggregate() && l.Kind != Array) {
		return l.appendJSONLeaf(dst, b, name, n)
	}
	switch n {
	case ipv4, ipv6:
		if IsHostOrderAddress(l) {
			b = slices.Clone(b)
			swapAddress(b)
		}
		address, _ := netip.AddrFromSlice(b)
		return address.AppendTo(dst)
	case mac:
		for i := range b {
			if i > 0 {
				dst = append(dst, ':')
			}
			dst = hex.AppendEncode(dst, b[i:i+1])
		}
		return dst
	case text:
		return strconv.AppendQuote(dst, strings.TrimRight(string(b), "\x00"))
	case digits:
		return hex.AppendEncode(dst, b)
	}
	switch l.Kind {
	case Int, Bool, Char, Enum:
		return l.appendNumber(dst, l.load(b), 8*l.Bytes)
	case Struct, Union:
		return l.appendFields(dst, b, r)
	case Array:
		return l.appendElements(dst, b, name, r)
	case Kernel:
		return append(dst, '-')
	}
	return hex.AppendEncode(dst, b)
}

func (l *Layout) appendFields(dst, b []byte, r replacements) []byte {
	var room [128]byte
	left := append(room[:0], b...) // bits that no field has shown
	dst = append(dst, '{')
	empty := len(dst)
	members := l.appendMembers(make([]member, 0, fewMembers), 0, true)
	for i := range members {
		m := &members[i]
		if !m.within(b) {
			continue
		}
		m.clear(left)
		if (m.isZero(b) && isPadding(m.name)) || (r.input && m.layout.Kind == Kernel) {
			continue
		}
		if len(dst) > empty {
			dst = append(dst, ", "...)
		}
		dst = append(r.appendWord(dst, m.name), ": "...)
		if m.bits > 0 && r.json {
			dst = m.layout.appendJSONNumber(dst, loadBits(b, m.offset, m.bits), m.bits)
		} else if m.bits > 0 {
			dst = m.layout.appendNumber(dst, loadBits(b, m.offset, m.bits), m.bits)
		} else {
			dst = m.layout.append(dst, m.bytes(b), m.name, r.from(m.offset/8))
		}
	}
	if !isZero(left) {
		if len(dst) > empty {
			dst = append(dst, ", "...)
		}
		dst = r.appendWord(append(r.appendWord(dst, padding), ": "...), hex.EncodeToString(left))
	}
	return append(dst, '}')
}

func (l *Layout) appendElements(dst, b []byte, name string, r replacements) []byte {
	name = strings.TrimSuffix(name, "s")
	size := l.Element.Bytes
	shown := l.Count
	for shown > 0 && isZero(b[(shown-1)*size:shown*size]) {
		shown--
	}
	if l.Count-shown <= fewZeros || r.json {
		shown = l.Count
	}
	dst = append(dst, '[')
	for i := range shown {
		if i > 0 {
			dst = append(dst, ", "...)
		}
		dst = l.Element.append(dst, b[i*size:(i+1)*size], name, r.from(i*size))
	}
	if shown < l.Count {
		if shown > 0 {
			dst = append(dst, ", "...)
		}
		dst = append(dst, restZero...)
	}
	return append(dst, ']')
}

// appendNumber appends a number with that many bits.
func (l *Layout) appendNumber(dst []byte, n uint64, bits int) []byte {
	switch {
	case l.Kind == Bool && n <= 1:
		return strconv.AppendBool(dst, n == 1)
	case l.Kind == Char && n > ' ' && n < 0x7f:
		return strconv.AppendQuoteRune(dst, rune(n))
	}
	signed := int64(n)
	if l.Signed {
		signed = signed << (64 - bits) >> (64 - bits)
	}
	if l.Kind == Enum {
		for _, name := range l.Names {
			if name.Value == signed {
				return append(dst, name.Name...)
			}
		}
	}
	if l.Signed {
		return strconv.AppendInt(dst, signed, 10)
	}
	return strconv.AppendUint(dst, n, 10)
}
