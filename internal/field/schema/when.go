package schema

import (
	"fmt"
	"slices"
	"strings"
)

// When is a compiled list of conditions on the key and value of an element, all of which must hold.
type When struct{ key, value []condition }

// conditions returns the names and values of conditions such as key.l4proto=6 and value.type!=NAT.
// As in Field.When, a name ends in ! if any other value meets its condition.
func conditions(text string) (all [][2]string, err error) {
	for condition := range strings.SplitSeq(strings.ReplaceAll(text, " and ", ","), ",") {
		name, value, is := strings.Cut(condition, "=")
		name = strings.Replace(strings.TrimSpace(name), " !", "!", 1)
		value = strings.TrimSpace(strings.TrimPrefix(value, "="))
		of := strings.TrimSuffix(name, "!")
		if part := of[:strings.IndexAny(of+".", ".[")]; !is || value == "" || part != "key" && part != "value" {
			return nil, fmt.Errorf("when %s: want a member or bytes of key or value, and what they are, such as key.l4proto=6, joined by and", strings.TrimSpace(condition))
		}
		all = append(all, [2]string{name, value})
	}
	return all, nil
}

// CheckWhen validates the syntax of conditions. CompileWhen also checks them against a map's types.
func CheckWhen(text string) error {
	_, err := conditions(text)
	return err
}

// CompileWhen compiles conditions against a map's types.
func CompileWhen(text string, key, value Type) (When, error) {
	var w When
	all, err := conditions(text)
	s := &Schema{Key: newPart("key", key), Value: newPart("value", value)}
	for _, named := range all {
		p, _ := s.split(strings.TrimSuffix(named[0], "!")) // Parsing has ensured that p is not nil.
		c, err := s.condition(p, named[0], named[1])
		switch {
		case err != nil:
			return w, fmt.Errorf("when %s=%s: %w", named[0], named[1], err)
		case p == &s.Key:
			w.key = append(w.key, c)
		default:
			w.value = append(w.value, c)
		}
	}
	return w, err
}

// InKey reports whether the conditions on the key hold.
func (w When) InKey(key []byte) bool { return all(w.key, key) }

// Holds reports whether an element in host form meets all conditions.
func (w When) Holds(key, value []byte) bool { return all(w.key, key) && all(w.value, value) }

func all(conditions []condition, b []byte) bool {
	return !slices.ContainsFunc(conditions, func(c condition) bool { return !c.holds(b) })
}
