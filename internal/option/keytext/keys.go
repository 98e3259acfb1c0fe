package keytext

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ErrKey means that a text is not a valid key of the map, or is ambiguous.
var ErrKey = errors.New("malformed key")

// Keys is the set of map keys that a text matches, as returned by Parse. Usually that is one key. A
// text that leaves out fields matches all keys that agree in the other fields, and a few texts can
// be read in two ways. The zero value matches no key.
type Keys struct {
	readings []reading
	by       layout.Layout
	number   []byte // number is the result of Number.
	untyped  bool   // untyped means that the text is a decimal number, and that no type gives its byte order.
}

// reading is one interpretation of a text. It matches the keys that equal key in the bits of mask.
type reading struct{ key, mask []byte }

// Parse reads a key as people type it, or as it is printed in hex or by Format. by is the key's
// type, which may be unknown. These forms need no type:
//
//   - all bytes in hex, in memory order: 0a000001, 0x0a000001, 0a 00 00 01, 0a:00:00:01, and what
//     bpftool takes: hex 0a 0 0 1, or key 10 0 0 1
//   - an IPv4, IPv6 or MAC address, for a key of 4, 16 or 6 bytes; an IPv4 address also fits a key
//     of 16 bytes, and ::ffff:10.0.0.1 fits one of 4
//   - an address and a prefix length, which is one key in an LPM trie, and all keys within the
//     prefix in another map
//   - a decimal number, in host order, for a key of 2, 4 or 8 bytes that has no type, unless the
//     digits are all of its bytes in hex
//   - KEY/MASK, both in full hex, which matches all keys that agree in the masked bits
//
// All other texts are parsed according to the type (layout.Layout.Parse). A text that leaves out
// fields of a struct matches all keys that agree in the other fields.
//
// The text 8080 is both the two bytes of a port in hex and the way that port 8080 is printed. So it
// has two readings, as has every text that is the hex of one key and the printed form of another.
// A write takes the number (see Number). With the prefix 0x, a text is always hex.
//
// In the key of an LPM trie, the bits after the prefix become 0. Errors wrap ErrKey.
func Parse(text string, shape mapwatch.Shape, by layout.Layout) (Keys, error) {
	keys, err := parse(text, shape, by)
	if err != nil {
		return Keys{}, fmt.Errorf("%w: %w", ErrKey, err)
	}
	return keys, nil
}

// ParseValues is Parse for values of the given size. Its errors do not wrap ErrKey.
func ParseValues(text string, size int, by layout.Layout) (Keys, error) {
	return parse(text, mapwatch.Shape{KeyBytes: size}, by)
}

// SearchValues is ParseValues for a search. Where a write refuses a text because it can be a number or
// bytes (OfDigits), the result matches both.
func SearchValues(text string, size int, by layout.Layout) (Keys, error) {
	values, err := ParseValues(text, size, by)
	if err != nil {
		return Keys{}, err
	}
	if n, differs := otherNumber(strings.TrimSpace(text), values.first(), &by); differs {
		number, _ := ParseValues(spellNumber(n, size, &by), size, by) // An error leaves no readings.
		values = values.Or(number)
	}
	return values, nil
}

// parse is Parse for callers that name the subject of an error themselves.
func parse(text string, shape mapwatch.Shape, by layout.Layout) (Keys, error) {
	text = withPlainBlanks(text)
	if !by.Known() && shape.IsArray() {
		by = layout.Layout{Kind: layout.Int, Type: "index", Bytes: 4}
	}
	p := keyParser{bytes: shape.KeyBytes, trie: shape.Type == mapwatch.TypeLPMTrie}
	if err := p.parse(text, by); err != nil {
		return Keys{}, err
	}
	for i, r := range p.found {
		if isWhole(r.mask) {
			p.found[i].key = shape.Canonical(r.key)
		}
	}
	return Keys{p.found, by, p.number, p.untyped}, nil
}

// withPlainBlanks trims a text, and replaces the no-break spaces that a copy from a web page has.
func withPlainBlanks(text string) string {
	return strings.TrimSpace(strings.ReplaceAll(text, "\u00a0", " "))
}

// keyParser collects the readings of a text.
type keyParser struct {
	bytes int // bytes is the size of a key.
	trie  bool
	found []reading
	// number and untyped are those of Keys.
	number  []byte
	untyped bool
}

// parse returns an error if the text has no reading.
func (p *keyParser) parse(text string, by layout.Layout) error {
	typed, mask, err := by.ParsePattern(text)
	isTyped := by.Known() && err == nil && len(typed) == p.bytes
	if digits, is := layout.Hex(text); is && len(digits) == p.bytes {
		p.whole(digits)
		if isTyped && isWhole(mask) && by.Format(typed) == text {
			p.whole(typed)
			if len(p.found) > 1 && IsNumber(&by) && strings.Trim(text, "0123456789") == "" {
				p.number = typed
			}
		}
		return nil
	}
	if isTyped {
		p.add(typed, mask)
	}
	if isTyped && strings.ContainsAny(text, "={") { // No form without a type has these characters.
		return nil
	}
	p.masked(text)
	p.octets(text)
	if !isTyped || !layout.IsHostOrderAddress(&by) {
		p.address(text)
	}
	if len(p.found) == 0 && !by.Known() && !p.trie {
		if number := Decimal(text, p.bytes); number != nil {
			p.whole(number)
			p.untyped = true
		}
	}
	switch {
	case len(p.found) > 0:
		return nil
	case !by.Known() && p.trie:
		return fmt.Errorf("want a prefix, such as 10.0.0.0/8, or %d bytes in hex; there are no types to read it by", p.bytes)
	case !by.Known():
		forms := phrase.Count(p.bytes, "byte") + " in hex"
		if Decimal("0", p.bytes) != nil {
			forms += ", a decimal number that fits them"
		}
		return fmt.Errorf("want %s, or an address; there are no types to read it by: the map has none, or the agent may not read them", forms)
	case err == nil:
		err = fmt.Errorf("it makes %s", phrase.Count(len(typed), "byte"))
	default:
		err = errors.Unwrap(err) // The caller quotes the text, so the wrapper that quotes it is dropped.
	}
	return fmt.Errorf("%w; %s in hex will do, too", err, phrase.Count(p.bytes, "byte"))
}

// add records one interpretation of the text, unless it is a duplicate.
func (p *keyParser) add(key, mask []byte) {
	if !slices.ContainsFunc(p.found, func(r reading) bool { return bytes.Equal(r.key, key) && bytes.Equal(r.mask, mask) }) {
		p.found = append(p.found, reading{key, mask})
	}
}

func (p *keyParser) whole(key []byte) { p.add(key, bytes.Repeat([]byte{0xff}, len(key))) }

func isWhole(mask []byte) bool {
	return !slices.ContainsFunc(mask, func(b byte) bool { return b != 0xff })
}

// masked reads KEY/MASK, as Keys.Texts writes it.
func (p *keyParser) masked(text string) {
	first, second, _ := strings.Cut(text, "/")
	key, isKey := layout.Hex(first)
	mask, isMask := layout.Hex(second)
	if isKey && isMask && len(key) == p.bytes && len(mask) == p.bytes {
		for i := range key {
			key[i] &= mask[i]
		}
		p.add(key, mask)
	}
}

// octets parses a list of single bytes. As in bpftool, "0a 0 0 1" is hex, and "key 10 0 0 1" is
// decimal. Without the word key or hex, digits that are valid in both bases have both readings.
func (p *keyParser) octets(text string) {
	word, rest, _ := strings.Cut(text, " ")
	isKey := word == "key" || word == "key:"
	if isKey {
		text = strings.TrimSpace(rest)
	}
	after, isHex := strings.CutPrefix(text, "hex ")
	isHex = isHex || word == "key:" // bpftool prints hex bytes after "key:".
	if isHex {
		text = strings.TrimSpace(after)
	}
	if !isHex {
		if b, ok := decimals(text, p.bytes); ok {
			p.whole(b)
			if isKey {
				return
			}
		}
	}
	if b, ok := layout.Octets(text, p.bytes); ok {
		p.whole(b)
	} else if b, ok := layout.Hex(text); ok && len(b) == p.bytes {
		p.whole(b)
	}
}

// decimals parses exactly count space-separated bytes. A byte is decimal unless it has a prefix
// such as 0x.
func decimals(text string, count int) ([]byte, bool) {
	words := strings.Fields(text)
	if len(words) != count || count < 2 {
		return nil, false
	}
	b := make([]byte, count)
	for i, word := range words {
		n, err := strconv.ParseUint(word, 0, 8)
		if err != nil {
			return nil, false
		}
		b[i] = byte(n)
	}
	return b, true
}

// address reads IP addresses, with or without a prefix length. Programs keep an IPv4 address in
// 16 bytes as ::ffff:10.0.0.1, or in the first four.
func (p *keyParser) address(text string) {
	text = strings.ReplaceAll(strings.ReplaceAll(text, "[", ""), "]", "")
	prefix := ParsePrefix(text)
	if !prefix.IsValid() {
		return
	}
	data := p.bytes
	if p.trie {
		data -= 4
	}
	if data == 4 {
		prefix = unmapped(prefix)
	}
	bits := prefix.Bits()
	b := prefix.Addr().AsSlice()
	switch {
	case data == len(b):
		p.prefix(b, bits)
	case data == 16 && len(b) == 4:
		mapped := prefix.Addr().As16()
		p.prefix(mapped[:], 96+bits)
		if p.trie || bits < 32 {
			p.prefix(append(b, make([]byte, 12)...), bits)
		} else {
			p.prefix(append(b, make([]byte, 12)...), 128)
		}
	}
}

// prefix adds the keys whose first bits are those of b. In an LPM trie, that is one key.
func (p *keyParser) prefix(b []byte, bits int) {
	if p.trie {
		p.whole(append(binary.NativeEndian.AppendUint32(nil, uint32(bits)), b...))
		return
	}
	mask := make([]byte, len(b))
	for i := range bits {
		mask[i/8] |= 0x80 >> (i % 8)
	}
	for i := range b {
		b[i] &= mask[i]
	}
	p.add(b, mask)
}

// Match reports whether key is one of the keys in k.
func (k Keys) Match(key []byte) bool {
	return slices.ContainsFunc(k.readings, func(r reading) bool {
		if len(key) != len(r.key) {
			return false
		}
		for i := range key {
			if (key[i]^r.key[i])&r.mask[i] != 0 {
				return false
			}
		}
		return true
	})
}

// Exact returns the keys in k: usually one, or more if the text has several readings. It returns
// nil if the text leaves some bits unspecified.
func (k Keys) Exact() (keys [][]byte) {
	for _, r := range k.readings {
		if !isWhole(r.mask) {
			return nil
		}
		keys = append(keys, r.key)
	}
	return keys
}

// Or returns the keys that are in k or in other, for Match.
func (k Keys) Or(other Keys) Keys { return Keys{readings: slices.Concat(k.readings, other.readings)} }

// Texts returns each interpretation of the parsed text in hex, as a text that Parse accepts without
// a type, such as 0x0a000001 or 0x0a000000/0xff000000.
func (k Keys) Texts() (texts []string) {
	for _, r := range k.readings {
		text := "0x" + hex.EncodeToString(r.key)
		if !isWhole(r.mask) {
			text += "/0x" + hex.EncodeToString(r.mask)
		}
		texts = append(texts, text)
	}
	return texts
}

// OneKey returns the one key that k stands for in a map. If k has several readings, OneKey returns
// the reading that exists in the map, according to has. If more than one exists, the error wraps
// ErrKey and lists them.
func (k Keys) OneKey(has func(key []byte) (bool, error)) ([]byte, error) {
	exact := k.Exact()
	if len(exact) == 1 {
		return exact[0], nil
	}
	var there []string
	one := k.readings[0].key
	for _, key := range exact {
		known, err := has(key)
		if err != nil {
			return nil, err
		}
		if known {
			one = key
			there = append(there, strings.TrimRight("0x"+hex.EncodeToString(key)+" "+Format(k.by, key), " "))
		}
	}
	if len(there) > 1 {
		return nil, fmt.Errorf("%w: it can be %s, and the map has both: give the one that you mean with its 0x", ErrKey, strings.Join(there, " or "))
	}
	return one, nil
}

// first returns the key for the first reading of the parsed text, with 0 in the bits that the text
// leaves unspecified. k must come from Parse.
func (k Keys) first() []byte { return k.readings[0].key }

// Resolve returns the one key of a map that the user's text k stands for. If the text gives whole
// keys, Keys.OneKey chooses. If it omits fields, Resolve prefers the key with zeros in these
// fields, if the map has it. Otherwise it returns the only key that matches, or the key with zeros
// if none matches. Several matches are an error.
//
// has reports whether the map has a key. each calls visit with all keys of the map, and returns the
// first error.
func (k Keys) Resolve(has func(key []byte) (bool, error), each func(visit func(key []byte) error) error) ([]byte, error) {
	if k.Exact() != nil {
		return k.OneKey(has)
	}
	key := k.first()
	if known, err := has(key); known || err != nil {
		return key, err
	}
	const most = 3 // The error lists at most this many matches.
	var found []string
	err := each(func(match []byte) error {
		if k.Match(match) {
			key = bytes.Clone(match)
			found = append(found, hex.EncodeToString(match))
		}
		if len(found) > most {
			return errMany
		}
		return nil
	})
	switch {
	case err != nil && !errors.Is(err, errMany):
		return nil, err
	case len(found) <= 1:
		return key, nil
	case len(found) > most:
		found[most] = "…"
	}
	return nil, fmt.Errorf("%w: several keys match it: %s; give more fields, or list them (/v1/maps/NAME/entries?key=KEY)", ErrKey, strings.Join(found, ", "))
}

var errMany = errors.New("more keys match than an error names")

// Format prints a key or a value by its type. It returns "" if the type is unknown.
func Format(by layout.Layout, b []byte) string {
	if !by.Known() {
		return ""
	}
	return by.Format(b)
}

// FormatPortable is Format with a text that stands for the same bytes without the type's declarations.
func FormatPortable(by layout.Layout, b []byte) string {
	if !by.Known() {
		return ""
	}
	return layout.FormatPortable(by, b)
}

// Shorten cuts a user's text for an error message.
func Shorten(text string) string {
	const most = 64
	if len(text) <= most {
		return text
	}
	return text[:most] + "…"
}
