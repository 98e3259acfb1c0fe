package schema

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Described is what the String of a schema says about its fields. Local fields are left out.
type Described struct {
	Counters []DescribedCounter
	// Translated has the text of each other field, in the order of their slots in the shared form.
	// Any text that follows the schema's, such as that of a Selection, counts as such a field.
	Translated []string
}

// DescribedCounter is a Count field of a Described.
type DescribedCounter struct {
	Counter
	Text  string
	Since bool // Programs reset the counter all the time, see Field.Since.
}

// Describe reads the String of a schema. It accepts any text.
func Describe(described string) (d Described) {
	for text := range strings.SplitSeq(described, ", ") {
		switch from, to, kind := valueField(text); {
		case kind == Count:
			d.Counters = append(d.Counters, DescribedCounter{Counter{from, to - from}, text, strings.Contains(text, " since ")})
		case kind != Local && text != "":
			d.Translated = append(d.Translated, text)
		}
	}
	return d
}

// MarkDescribedLocal sets in mask each byte of the value that the String of a schema calls Local, even
// if only some of its bits are, or only under a condition.
func MarkDescribedLocal(mask []byte, described string) {
	for text := range strings.SplitSeq(described, ", ") {
		from, to, kind := valueField(text)
		for i := max(from, 0); kind == Local && i < min(to, len(mask)); i++ {
			mask[i] = 0xff
		}
	}
}

// BytesOf returns the bytes of the value that a field of a Described occupies. A field of the key has none.
func BytesOf(text string) (at, bytes int) {
	from, to, _ := valueField(text)
	return from, to - from
}

// valueRange matches the bytes of the value that a field occupies, tests, or takes a time from.
var valueRange = regexp.MustCompile(`(value|since )\[(\d+):(\d+)\]`)

// Relocate returns the text that a field of a Described has after the value's bytes have moved. move
// returns the new offset of a range. If move returns false, the result describes no field.
func Relocate(text string, move func(at, bytes int) (int, bool)) string {
	return valueRange.ReplaceAllStringFunc(text, func(found string) string {
		parts := valueRange.FindStringSubmatch(found)
		from, _ := strconv.Atoi(parts[2]) // A number that is too large names no bytes.
		to, _ := strconv.Atoi(parts[3])
		at, ok := move(from, to-from)
		if !ok {
			return "?"
		}
		return fmt.Sprintf("%s[%d:%d]", parts[1], at, at+to-from)
	})
}
