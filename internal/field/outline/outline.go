// Package outline finds struct members that have moved, and enums that were renumbered, between two
// versions of a map's key and value. It is pure.
//
// An outline is a text that lists each member's path and its offset in bits: "value.deny@0
// value.port@16". The names of enums follow: "value.deny:NO=0 value.deny:YES=1". A long outline
// ends with a hash of the names for which it has no space: "unlisted#1f…". Hosts exchange and
// save outlines, so the format is part of the protocol. Readers skip words of another form. The
// empty outline stands for unknown types, and conflicts with no other outline.
//
// HAZARD: only its name identifies a member. A member that is both renamed and moved is not noticed.
//
// HAZARD: a hash cannot tell an appended name from a renumbered one. So each change of the unlisted
// names makes another layout.
package outline

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// MaxBytes bounds an outline. It is enough for several hundred struct members, and further ones are
// left out.
const MaxBytes = 16 << 10

// padding matches the usual names of unused space, which moves when a new struct member takes a
// part of it.
var padding = regexp.MustCompile(`(?i)^_+\d*$|^_*pad(ding)?_|(^|_)(pad|padding|reserved?|resv?|rsvd?|unused|spare|filler|future|mbz)(_?(bits|bytes))?[_\d]*$`)

// IsPadding reports whether a struct member's name says that the member is unused space.
func IsPadding(name string) bool { return padding.MatchString(name) }

// Of returns the outline of a map's types. Either type may be unknown.
func Of(key, value layout.Layout) string {
	var b builder
	b.addParts("key", key, 0)
	b.addParts("value", value, 0)
	var names enumWalk
	names.visit("key", key)
	names.visit("value", value)
	b.addEnums(names.words)
	return strings.Join(b.words, " ")
}

type builder struct {
	words []string
	bytes int
}

func (b *builder) add(path string, offset int) { b.addWord(path + "@" + strconv.Itoa(offset)) }

func (b *builder) addWord(word string) {
	b.bytes += len(word) + 1
	if b.bytes <= MaxBytes {
		b.words = append(b.words, word)
	}
}

// addParts adds the struct members at any depth of the type l, which begins at the given offset in
// bits.
func (b *builder) addParts(path string, l layout.Layout, offset int) {
	if b.bytes > MaxBytes {
		return
	}
	if l.Kind == layout.Array && l.Count > 0 {
		before := len(b.words)
		b.addParts(path+"[0]", *l.Element, offset)
		// The second element's offset gives the array's stride. The elements of an array of numbers
		// are not listed, so that __u8[16] may become __u32[4].
		if l.Count > 1 && len(b.words) > before {
			b.add(path+"[1]", offset+8*l.Element.Bytes)
		}
	}
	for _, f := range l.Fields {
		switch at := offset + f.Offset; {
		case f.Name == "":
			b.addParts(path, f.Layout, at)
		case !IsPadding(f.Name):
			b.add(path+"."+f.Name, at)
			b.addParts(path+"."+f.Name, f.Layout, at)
		}
	}
}

// Change compares two outlines, and describes why they are of two layouts: a struct member has moved,
// or an enum was renumbered. Otherwise it returns "", whichever way round the arguments are. Change
// accepts any text.
func Change(from, to string) string {
	return cmp.Or(Moved(from, to), Renumbered(from, to))
}

// Moved compares two outlines and describes a struct member whose offset has changed, such as
// "value.deny at byte 2 instead of byte 0". It returns "" if no member has moved, whichever way
// round the arguments are. Moved accepts any text.
func Moved(from, to string) string {
	old, now := parse(from), parse(to)
	for _, path := range now.paths {
		if was, has := old.offsets[path]; has && was != now.offsets[path] {
			return describe(path, was, now.offsets[path])
		}
	}
	// A struct member gets another path when the struct around it is renamed, added or dissolved.
	removed, added := old.missingIn(now), now.missingIn(old)
	for _, path := range now.paths {
		name := shortName(path)
		if len(removed[name]) == len(added[name]) {
			for i, path := range added[name] {
				if was := old.offsets[removed[name][i]]; was != now.offsets[path] {
					return describe(path, was, now.offsets[path])
				}
			}
		}
		delete(added, name)
	}
	return ""
}

// members is a parsed outline.
type members struct {
	paths   []string // sorted by offset
	offsets map[string]int
}

func parse(outline string) members {
	m := members{offsets: make(map[string]int)}
	for word := range strings.FieldsSeq(outline) {
		path, digits, _ := strings.Cut(word, "@")
		offset, err := strconv.ParseUint(digits, 10, 31)
		if _, twice := m.offsets[path]; err == nil && !twice {
			m.paths = append(m.paths, path)
			m.offsets[path] = int(offset)
		}
	}
	slices.SortStableFunc(m.paths, func(a, b string) int { return m.offsets[a] - m.offsets[b] })
	return m
}

// missingIn returns the paths that other does not have, grouped by shortName.
func (m members) missingIn(other members) map[string][]string {
	byName := make(map[string][]string)
	for _, path := range m.paths {
		if _, has := other.offsets[path]; !has {
			name := shortName(path)
			byName[name] = append(byName[name], path)
		}
	}
	return byName
}

// shortName leaves out the structs around a member: value.source.port becomes value.port.
func shortName(path string) string {
	last := strings.LastIndex(path, ".")
	if last < 0 {
		return path
	}
	return path[:strings.IndexAny(path, ".[")] + path[last:]
}

func describe(path string, from, to int) string {
	if from%8 != 0 || to%8 != 0 {
		return fmt.Sprintf("%s at bit %d instead of bit %d", path, to, from)
	}
	return fmt.Sprintf("%s at byte %d instead of byte %d", path, to/8, from/8)
}
