package schema

import (
	"fmt"
	"strings"
)

// Rising returns a bit for each of p.Counters, which is set if the field has Field.Up.
func Rising(p *Part) (bits uint16) {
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

// WasLocal reports whether a counter's bytes were in a Local field of an earlier schema. described
// is the result of that schema's String, which is all that the state directory keeps of it.
func WasLocal(described string, c Counter) bool {
	for text := range strings.SplitSeq(described, ", ") {
		var from, to int
		var kind Kind
		_, err := fmt.Sscanf(text, "value[%d:%d] %s", &from, &to, &kind)
		if err == nil && kind == Local && Overlap(from, to-from, c.At, c.Bytes) {
			return true
		}
	}
	return false
}
