package sample

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// LowestPort is the lowest value at which a port counter may start. A counter that wraps to less is
// probably a table index.
const LowestPort = 1024

// UsesOf returns the uses of one map.
func UsesOf(all []code.Use, id uint32) []code.Use {
	return slices.DeleteFunc(slices.Clone(all), func(u code.Use) bool { return u.Map != id })
}

// Inserts reports whether one of the uses inserts elements.
func Inserts(uses []code.Use) bool { return Does(uses, code.Inserts) }

// Does reports whether any of the uses is of the given kind.
func Does(uses []code.Use, what code.Doing) bool {
	return slices.ContainsFunc(uses, func(u code.Use) bool { return u.Does == what })
}

// HasTimer reports whether values of this type have a bpf_timer.
func HasTimer(l layout.Layout) bool {
	return l.Type == "struct bpf_timer" ||
		slices.ContainsFunc(l.Fields, func(f layout.Field) bool { return HasTimer(f.Layout) })
}

// IsStatistics reports whether a word in the name of a map says that it has statistics.
func IsStatistics(name string) bool { return HasWord(name, "stats", "statistics", "metrics") }

// HasWord reports whether a name has one of the words.
func HasWord(name string, words ...string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return r < 'a' || r > 'z' }), func(word string) bool {
		return slices.Contains(words, word)
	})
}
