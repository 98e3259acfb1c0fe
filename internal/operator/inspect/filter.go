package inspect

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// A filter matches the entries that all of its terms match.
type filter []term

// A term matches an entry if one of its tests accepts the key, or the value.
type term struct {
	key, value []test
	exact      [][]byte // exact has all keys that the term matches, if it names them in full.
}

type test func(b []byte) bool

// parseFilter reads the filter of a query by a map's types, which are in host form. The text has one
// term, or several with commas or blanks between them. A term is
//
//   - a key or a pattern of keys, as 'mapgossip get' takes it
//   - an address, a prefix, or the first octets of an IPv4 address. It matches each address in the key
//     and in the value. In an LPM trie it matches the prefixes that cover it, and those within it
//   - FIELD=X for a field of the key or of the value, or key.FIELD=X and value.FIELD=X for one of them
//   - key=X and value=X for the whole key or value. X may be several HEX/MASK with | between them
//
// A term with several meanings matches each of them. Errors wrap keytext.ErrKey.
func parseFilter(q *status.Query, t *keytext.Types) (f filter, err error) {
	if len(q.Keys) > 0 {
		keys, err := t.ParseKeys(q.Keys)
		if err != nil {
			return nil, err
		}
		f = append(f, term{key: []test{keys.Match}, exact: keys.Exact()})
	}
	if strings.TrimSpace(q.Text) == "" {
		return f, nil
	}
	for _, text := range termsOf(q.Text, t) {
		whole, err := parseTerm(text, t)
		if err == nil {
			f = append(f, whole)
			continue
		}
		words := strings.Fields(strings.ReplaceAll(text, ",", " "))
		if len(words) == 0 {
			return nil, err
		}
		for _, word := range words {
			one, err := parseTerm(word, t)
			if err != nil {
				return nil, err
			}
			f = append(f, one)
		}
	}
	return f, nil
}

// parseTerm returns a test for each meaning of a term. If no meaning parses, the error is that of the
// likeliest one.
func parseTerm(text string, t *keytext.Types) (found term, err error) {
	prefix := parseAddress(text)
	if prefix.IsValid() && !keytext.ParsePrefix(text).IsValid() && t.Declared.Kind != keytext.Text {
		text = prefix.String()
	}
	meanings, err := meaningsOf(text, t)
	for _, m := range meanings {
		matches, failure := m.parse(t, keytext.SearchValues)
		switch {
		case failure != nil:
			err = cmp.Or(err, failure)
		case m.ofValue:
			found.value = append(found.value, matches.Match)
		default:
			found.key = append(found.key, matches.Match)
		}
	}
	if prefix.IsValid() {
		found.addAddress(prefix, t)
	}
	if len(found.key)+len(found.value) == 0 {
		return term{}, malformed{err}
	}
	return found, nil
}

// malformed is an error in a filter. It is a keytext.ErrKey, also if it is about a value.
type malformed struct{ error }

func (malformed) Is(target error) bool { return target == keytext.ErrKey }

// addAddress adds a test for each address in the key and in the value.
func (to *term) addAddress(prefix netip.Prefix, t *keytext.Types) {
	switch data := t.Shape.KeyBytes - 4; {
	case t.Shape.Type == mapwatch.TypeLPMTrie && (data == 4 || data == 16):
		to.key = append(to.key, overlaps(prefix))
	case t.Declared.Kind != "": // The declaration knows the byte order, which the type may not.
	case t.Key.Known():
		to.key = appendAddressTests(to.key, prefix, layout.Field{Layout: t.Key})
	case len(to.key) == 0: // The key's type is unknown, so try the address at every fourth byte.
		for at, size := 0, prefix.Addr().BitLen()/8; at+size <= t.Shape.KeyBytes; at += 4 {
			to.key = append(to.key, within(prefix, at, size))
		}
	}
	to.value = appendAddressTests(to.value, prefix, layout.Field{Layout: t.Value})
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
