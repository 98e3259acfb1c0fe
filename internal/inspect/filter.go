package inspect

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// types is what is known of a map's keys and values, in host form.
type types struct {
	shape      mapwatch.Shape
	declared   keytext.Declaration
	key, value layout.Layout
}

// A filter matches the entries that all of its terms match.
type filter []term

// A term matches an entry if one of its tests accepts the key, or the value.
type term struct{ key, value []test }

type test func(b []byte) bool

// parseFilter reads one term, or several with commas or blanks between them. A term is
//
//   - a key or a pattern of keys, as 'mapgossip dump' takes it
//   - an address, a prefix, or the first octets of an IPv4 address. It matches each address in the key
//     and in the value. In an LPM trie it matches the prefixes that cover it, and those within it
//   - FIELD=VALUE, for a field of the key or of the value
//   - value=VALUE, for the whole value, as 'mapgossip put' takes it. A text with two meanings matches both
//
// Errors wrap keytext.ErrKey.
func parseFilter(text string, t types) (filter, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return nil, nil
	}
	whole, err := t.parseTerm(text)
	if err == nil {
		return filter{whole}, nil
	}
	var f filter
	for word := range strings.FieldsSeq(strings.ReplaceAll(text, ",", " ")) {
		one, err := t.parseTerm(word)
		if err != nil {
			return nil, err
		}
		f = append(f, one)
	}
	if len(f) == 0 {
		return nil, err
	}
	return f, nil
}

func (t *types) parseTerm(text string) (term, error) {
	var found term
	prefix := parseAddress(text)
	if prefix.IsValid() && !keytext.ParsePrefix(text).IsValid() && t.declared.Kind != keytext.Text {
		text = prefix.String()
	}
	keys, err := t.declared.Parse(text, t.shape, t.key)
	if err == nil {
		found.key = append(found.key, keys.Match)
	}
	if prefix.IsValid() {
		switch data := t.shape.KeyBytes - 4; {
		case t.shape.Type == mapwatch.TypeLPMTrie && (data == 4 || data == 16):
			found.key = append(found.key, overlaps(prefix))
		case t.declared.Kind != "": // The declaration knows the byte order, which the type may not.
		case t.key.Known():
			found.key = appendAddressTests(found.key, prefix, layout.Field{Layout: t.key})
		case err != nil: // The key's type is unknown, so try the address at every fourth byte.
			for at, size := 0, prefix.Addr().BitLen()/8; at+size <= t.shape.KeyBytes; at += 4 {
				found.key = append(found.key, within(prefix, at, size))
			}
		}
		found.value = appendAddressTests(nil, prefix, layout.Field{Layout: t.value})
	}
	valueTests, valueErr := t.parseValue(text)
	found.value = append(found.value, valueTests...)
	switch {
	case len(found.key)+len(found.value) > 0:
		return found, nil
	case valueErr != nil:
		return term{}, fmt.Errorf("search for %q: %w; as a value: %w", keytext.Shorten(text), err, valueErr)
	}
	return term{}, fmt.Errorf("search for %q: %w", keytext.Shorten(text), err)
}

// parseValue returns a test for each meaning that a term has for values: FIELD=VALUE, and
// value=VALUE for the whole value. It returns no test and no error if the term is not about values.
func (t *types) parseValue(text string) (tests []test, err error) {
	var meanings []string
	if len(t.value.Fields) > 0 && strings.ContainsAny(text, "=:") {
		// An address has colons too, so the type must read the text as fields.
		if _, _, err = t.value.ParsePattern(text); err == nil {
			meanings = append(meanings, text)
		}
	}
	if whole, isWhole := strings.CutPrefix(text, "value="); isWhole {
		meanings = append(meanings, whole)
	}
	for _, meaning := range meanings {
		var values keytext.Keys
		values, err = keytext.SearchValues(meaning, t.shape.ValueBytes, t.value)
		if err == nil {
			tests = append(tests, values.Match)
		}
	}
	return tests, err
}

// parseAddress reads an address or a prefix, and takes 10.1 and 10.1. for 10.1.0.0/16. The result
// is not valid for other texts.
func parseAddress(text string) netip.Prefix {
	octets := strings.TrimSuffix(text, ".")
	if n := strings.Count(octets, ".") + 1; n < 4 && strings.Contains(text, ".") {
		text = fmt.Sprintf("%s%s/%d", octets, strings.Repeat(".0", 4-n), 8*n)
	}
	return keytext.ParsePrefix(text).Masked()
}

// appendAddressTests appends a test for each part of a field that is printed as an IP address.
func appendAddressTests(tests []test, prefix netip.Prefix, f layout.Field) []test {
	l := f.Layout
	if layout.IsHostOrderAddress(&l) {
		return append(tests, withinHostOrder(prefix, f.Offset/8))
	}
	if l.Bytes == 4 || l.Bytes == 16 {
		alone := layout.Layout{Kind: layout.Struct, Bytes: l.Bytes, Fields: []layout.Field{{Name: f.Name, Layout: l}}}
		zero := make([]byte, l.Bytes)
		text := l.Format(zero)
		if f.Name != "" { // The name of a field decides how it is printed.
			text = strings.TrimSuffix(strings.TrimPrefix(alone.Format(zero), "{"+f.Name+": "), "}")
		}
		if f.Bits == 0 && keytext.ParsePrefix(text).IsValid() {
			return append(tests, within(prefix, f.Offset/8, l.Bytes))
		}
	}
	for _, part := range l.Fields {
		part.Offset += f.Offset
		tests = appendAddressTests(tests, prefix, part)
	}
	return tests
}

// within tests whether the address at a place is in a prefix. It takes ::ffff:10.0.0.1 for
// 10.0.0.1, too.
func within(prefix netip.Prefix, at, size int) test {
	return func(b []byte) bool {
		if at+size > len(b) {
			return false
		}
		address, _ := netip.AddrFromSlice(b[at : at+size])
		return prefix.Contains(address) || address.Is4In6() && prefix.Contains(address.Unmap())
	}
}

// withinHostOrder is within for an IPv4 address in host byte order.
func withinHostOrder(prefix netip.Prefix, at int) test {
	inPrefix := within(prefix, 0, 4)
	return func(b []byte) bool {
		return at+4 <= len(b) && inPrefix(binary.BigEndian.AppendUint32(nil, binary.NativeEndian.Uint32(b[at:])))
	}
}

// overlaps tests whether the key of an LPM trie has an address in common with a prefix.
func overlaps(prefix netip.Prefix) test {
	mapped := prefix
	if prefix.Addr().Is4() {
		mapped = netip.PrefixFrom(netip.AddrFrom16(prefix.Addr().As16()), 96+prefix.Bits())
	}
	return func(key []byte) bool {
		address, _ := netip.AddrFromSlice(key[4:])
		own := netip.PrefixFrom(address, int(binary.NativeEndian.Uint32(key)))
		return own.Overlaps(prefix) || own.Overlaps(mapped)
	}
}

// matches tests an entry of the store as this host's kernel map would have it. fields may be nil.
func (f filter) matches(e *crdt.Entry, fields *hostmap.Translated) bool {
	if len(f) == 0 {
		return true
	}
	key := fields.ShowKey(e.Key)
	for _, t := range f {
		if !accepts(t.key, key) && (e.Deleted || len(t.value) == 0 || !accepts(t.value, fields.ShowValue(e.Value))) {
			return false
		}
	}
	return true
}

func accepts(tests []test, b []byte) bool {
	return slices.ContainsFunc(tests, func(t test) bool { return t(b) })
}
