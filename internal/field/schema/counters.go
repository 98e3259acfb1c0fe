package schema

import (
	"fmt"
	"slices"
	"strings"
)

// Rising returns a bit for each of p.Counters, which is set if the field has Field.Up.
func (p *Part) Rising() (bits uint16) {
	counter := 0
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Count {
			if f.up {
				bits |= 1 << counter
			}
			counter++
		}
	}
	return bits
}

// The state directory keeps only the String of an earlier schema. The following functions take that
// text, and call it described.

// WasLocal reports whether a counter's bytes were in a Local field of an earlier schema.
func WasLocal(described string, c Counter) bool {
	for text := range strings.SplitSeq(described, ", ") {
		if from, to, kind := valueField(text); kind == Local && Overlap(from, to-from, c.At, c.Bytes) {
			return true
		}
	}
	return false
}

// CountFields returns the description of each Count field of a schema, in the order of Part.Counters.
func CountFields(described string) []string {
	return slices.DeleteFunc(strings.Split(described, ", "), func(text string) bool {
		_, _, kind := valueField(text)
		return kind != Count
	})
}

// WasCounted reports whether a counter's bytes are in one of these results of CountFields.
func WasCounted(fields []string, c Counter) bool {
	return slices.ContainsFunc(fields, func(text string) bool {
		from, to, _ := valueField(text)
		return Overlap(from, to-from, c.At, c.Bytes)
	})
}

// valueField reads the description of a value's field. For any other text, kind is empty.
func valueField(text string) (from, to int, kind Kind) {
	_, _ = fmt.Sscanf(text, "value[%d:%d] %s", &from, &to, &kind)
	return from, to, kind
}
