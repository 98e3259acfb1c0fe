package schema

import (
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Only is the parsed form of the option "only": a list of alternatives, each a list of {name,
// value} conditions that must all hold. Without an alternative, no element matches.
type Only [][][2]string

// onlyKept is the value of the option "only" that selects no element by itself: an element is
// replicated only with its parent.
const onlyKept = "kept"

// ParseOnly reads conditions that are joined by "and", and alternatives of these, joined by "or" or
// on several lines.
func ParseOnly(text string) (only Only, err error) {
	for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
		words := strings.Fields(line)
		for i, word := range words {
			if lower := strings.ToLower(word); lower == "or" || lower == "and" || lower == onlyKept {
				words[i] = lower
			}
		}
		for alternative := range strings.SplitSeq(strings.Join(words, " "), " or ") {
			if alternative == onlyKept {
				continue
			}
			all, err := conditions(alternative)
			if err != nil || strings.Contains(alternative, ",") { // A comma could mean "and" or "or".
				return nil, fmt.Errorf("only %q: want conditions such as key.protocol=6 or value[0:4]=10.0.0.0/24, joined by \"and\" and \"or\"; or the word %s", alternative, onlyKept)
			}
			only = append(only, all)
		}
	}
	return only, nil
}

// Alternatives returns the text of each alternative, with its conditions sorted and deduplicated.
func (o Only) Alternatives() (texts []string) {
	for _, all := range o {
		var conditions []string
		for _, named := range all {
			conditions = append(conditions, named[0]+"="+named[1])
		}
		texts = append(texts, joinSorted(conditions, " and "))
	}
	return texts
}

// Within reports whether o evidently selects no element that wider does not: each alternative of o
// has all conditions of some alternative of wider.
func (o Only) Within(wider Only) bool {
	return !slices.ContainsFunc(o, func(has [][2]string) bool {
		return !slices.ContainsFunc(wider, func(needs [][2]string) bool {
			return !slices.ContainsFunc(needs, func(c [2]string) bool { return !slices.Contains(has, c) })
		})
	})
}

// About returns the conditions of o that test the bytes with this name, or nil if some alternative
// does not test them.
func (o Only) About(name string) (about Only) {
	for _, all := range o {
		all = slices.DeleteFunc(slices.Clone(all), func(c [2]string) bool { return strings.TrimSuffix(c[0], "!") != name })
		if len(all) == 0 {
			return nil
		}
		about = append(about, all)
	}
	return about
}

func joinSorted(texts []string, by string) string {
	slices.Sort(texts)
	return strings.Join(slices.Compact(texts), by)
}

// Selection is an Only that is compiled for one map. It never tests the bytes of a translated
// field, so it accepts elements in host form and in shared form.
type Selection []When

// Select compiles the option "only" for the map with schema s.
func (s *Schema) Select(only Only) (Selection, error) {
	selection := make(Selection, len(only))
	for i, all := range only {
		for _, named := range all {
			if err := selection[i].require(s, named[0], named[1]); err != nil {
				return nil, fmt.Errorf("only %s=%s: %w", named[0], named[1], err)
			}
		}
	}
	// fail has the opposite of each alternative that is a single condition. If fail contradicts
	// itself, as for "a=1 or a!=1", every element matches the selection.
	var fail When
	for _, w := range selection {
		if len(w.key)+len(w.value) == 1 {
			fail.key = appendOpposite(fail.key, w.key)
			fail.value = appendOpposite(fail.value, w.value)
		}
	}
	if excludes(fail.key, fail.key) || excludes(fail.value, fail.value) {
		return nil, errors.New(`only: every element meets one of these alternatives: join exceptions (!=) by "and"`)
	}
	return selection, nil
}

func appendOpposite(to, conditions []condition) []condition {
	for _, c := range conditions {
		c.not = !c.not
		to = append(to, c)
	}
	return to
}

// require adds one condition of a Selection.
func (w *When) require(s *Schema, name, value string) error {
	p, _ := s.split(strings.TrimSuffix(name, "!")) // ParseOnly has ensured that p is not nil.
	compile := s.condition
	all := &w.value
	if _, err := netip.ParseAddr(value); err == nil || strings.Contains(value, "/") {
		compile = s.prefixCondition
	}
	if p == &s.Key {
		all = &w.key
	}
	c, err := compile(p, name, value)
	if err != nil {
		return err
	}
	// A byte range has no type, so hex digits are read as bytes in memory order, as in a Reference
	// and in bpftool.
	if digits, is := strings.CutPrefix(strings.ToLower(value), "0x"); is && strings.Contains(name, ":") {
		c.want, err = hex.DecodeString(digits)
		if err != nil || len(c.want) != len(c.mask) {
			return fmt.Errorf("want %d hex digits for these bytes in the order of memory, or a decimal number", 2*len(c.mask))
		}
	}
	*all = append(*all, c)
	if excludes(*all, *all) {
		return errors.New(`no element meets this condition and those before it: join alternatives by "or"`)
	}
	return p.apartFrom(*all)
}

// prefixCondition is Schema.condition for an IP address or prefix, which elements have in network
// byte order.
func (s *Schema) prefixCondition(p *Part, name, value string) (condition, error) {
	prefix, err := netip.ParsePrefix(value)
	if address, not := netip.ParseAddr(value); not == nil {
		prefix, err = address.Prefix(address.BitLen())
	}
	if err != nil {
		return condition{}, errors.New("want an address prefix, such as 10.0.0.0/24 or 2001:db8::/32")
	}
	name, not := strings.CutSuffix(name, "!")
	_, rest := s.split(name)
	at, err := p.find(rest)
	if err != nil {
		return condition{}, err
	}
	want := prefix.Masked().Addr().AsSlice()
	if at.Bits != 0 || at.Layout.Bytes != len(want) {
		return condition{}, fmt.Errorf("the address has %d bytes, and %s has %d: name the bytes of the address, such as %s[%d:%d]",
			len(want), name, at.Layout.Bytes, p.name, at.Offset/8, at.Offset/8+len(want))
	}
	mask := make([]byte, len(want))
	for bit := range prefix.Bits() {
		mask[bit/8] |= 0x80 >> (bit % 8)
	}
	return condition{at: at.Offset / 8, mask: mask, want: want, not: not}, nil
}

// Holds reports whether an element matches.
func (s Selection) Holds(key, value []byte) bool {
	return slices.ContainsFunc(s, func(w When) bool { return w.Holds(key, value) })
}

// InKey reports whether an element with this key can match.
func (s Selection) InKey(key []byte) bool {
	return slices.ContainsFunc(s, func(w When) bool { return w.InKey(key) })
}

// String describes the selection by byte offsets, independently of member names and of the order of
// conditions.
func (s Selection) String() string {
	if len(s) == 0 {
		return "only " + onlyKept
	}
	var alternatives []string
	for _, w := range s {
		var all []string
		for _, c := range w.key {
			all = append(all, c.describe("key"))
		}
		for _, c := range w.value {
			all = append(all, c.describe("value"))
		}
		alternatives = append(alternatives, joinSorted(all, " and "))
	}
	return "only " + joinSorted(alternatives, " or ")
}
