package outline

import (
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// unlistedPrefix begins the word that has the hash of the unlisted names, in 16 hex digits.
const (
	unlistedPrefix = "unlisted#"
	unlistedBytes  = len(unlistedPrefix) + 16
)

// sentinel matches the usual names of an enum's last value that only counts the others. Its number
// changes when a value is appended, but no element holds it.
var sentinel = regexp.MustCompile(`(?i)(^|_)(max|count|cnt|num|nr|last|end)(_|$)`)

// Names returns the names of an enum, without a last one that only counts the others.
func Names(l layout.Layout) []layout.Name {
	if last := len(l.Names) - 1; last >= 0 && sentinel.MatchString(l.Names[last].Name) {
		return l.Names[:last]
	}
	return l.Names
}

// maxSteps bounds the types and names that an enumWalk visits. Nested unions can have exponentially
// many paths.
const maxSteps = 1 << 17

// enumWalk collects a word for each name of an enum.
type enumWalk struct {
	words []string
	steps int
}

// visit adds the names of the enums at any depth of the type l.
func (w *enumWalk) visit(path string, l layout.Layout) {
	if w.steps > maxSteps {
		return
	}
	w.steps += 1 + len(l.Names)
	for _, n := range Names(l) {
		w.words = append(w.words, fmt.Sprintf("%s:%s=%d", path, n.Name, n.Value))
	}
	if l.Kind == layout.Array && l.Count > 0 {
		w.visit(path+"[0]", *l.Element)
	}
	for _, f := range l.Fields {
		switch {
		case f.Name == "":
			w.visit(path, f.Layout)
		case !IsPadding(f.Name):
			w.visit(path+"."+f.Name, f.Layout)
		}
	}
}

// addEnums adds the words of an enumWalk after those of the struct members. An outline has the hash long
// before it is full, so that a version with a few more names has one to compare with.
func (b *builder) addEnums(words []string) {
	members := len(b.words)
	b.words = append(b.words, words...)
	bytes := len(strings.Join(b.words, " "))
	if len(words) == 0 || bytes <= MaxBytes/2 {
		return
	}
	listed := len(b.words)
	for bytes+1+unlistedBytes > MaxBytes && listed > 0 {
		listed--
		bytes -= len(b.words[listed]) + 1
	}
	sum := fnv.New64a()
	sum.Write([]byte(strings.Join(b.words[max(listed, members):], " ")))
	b.words = append(b.words[:listed], fmt.Sprintf("%s%016x", unlistedPrefix, sum.Sum64()))
}

// HasEnums reports whether an outline lists the name of an enum.
func HasEnums(outline string) bool { return len(parseEnums(outline).names) > 0 }

// Renumbered compares two outlines and describes a name of an enum whose number has changed, such
// as "DROP in value.action is 2 instead of 1". It returns "" if all names that both outlines have
// keep their numbers, whichever way round the arguments are. Renumbered accepts any text.
func Renumbered(from, to string) string {
	old, now := parseEnums(from), parseEnums(to)
	for _, n := range now.names {
		if was, has := old.numbers[n]; has && was != now.numbers[n] {
			return n.describe(was, now.numbers[n])
		}
	}
	// A name gets another path when its struct member is renamed.
	removed, added := old.missingIn(now), now.missingIn(old)
	for _, n := range now.names {
		was, is := removed[n.name], added[n.name]
		keepsNumber := slices.ContainsFunc(is, func(number int64) bool { return slices.Contains(was, number) })
		if len(was) > 0 && len(is) > 0 && !keepsNumber {
			return n.describe(was[0], is[0])
		}
	}
	if old.unlisted != "" && now.unlisted != "" && old.unlisted != now.unlisted {
		return "other names in enums that are too long to compare"
	}
	return ""
}

// enumName is one name of the enum at a path.
type enumName struct{ path, name string }

func (n enumName) describe(from, to int64) string {
	return fmt.Sprintf("%s in %s is %d instead of %d", n.name, n.path, to, from)
}

// enums is what an outline says about enums.
type enums struct {
	names    []enumName // names has the order of the outline.
	numbers  map[enumName]int64
	unlisted string // unlisted is the hash of the other names, or "".
}

func parseEnums(outline string) enums {
	e := enums{numbers: make(map[enumName]int64)}
	for word := range strings.FieldsSeq(outline) {
		if hash, is := strings.CutPrefix(word, unlistedPrefix); is {
			e.unlisted = hash
		}
		path, rest, _ := strings.Cut(word, ":")
		name, digits, _ := strings.Cut(rest, "=")
		number, err := strconv.ParseInt(digits, 10, 64)
		n := enumName{path, name}
		if _, twice := e.numbers[n]; err == nil && !twice {
			e.names = append(e.names, n)
			e.numbers[n] = number
		}
	}
	return e
}

// missingIn returns the numbers of each name at the paths where other does not have that name.
func (e enums) missingIn(other enums) map[string][]int64 {
	byName := make(map[string][]int64)
	for _, n := range e.names {
		if _, has := other.numbers[n]; !has {
			byName[n.name] = append(byName[n.name], e.numbers[n])
		}
	}
	return byName
}
