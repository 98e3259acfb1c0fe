package outline

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// maxEnumBytes bounds the words about enums in an outline. It is enough for about a hundred names.
// Members whose outlines differ send them in each report, and earlier releases list no enums.
const maxEnumBytes = 4 << 10

// sentinel matches the usual names of an enum's last value that only counts the others. Its number
// changes when a value is appended, but no element holds it.
var sentinel = regexp.MustCompile(`(?i)(^|_)(max|count|cnt|num|nr|last|end)(_|$)`)

// addEnum adds the names of the type l, if it is an enum.
func (b *builder) addEnum(path string, l layout.Layout) {
	for i, n := range l.Names {
		if i == len(l.Names)-1 && sentinel.MatchString(n.Name) {
			return
		}
		word := fmt.Sprintf("%s:%s=%d", path, n.Name, n.Value)
		b.enumBytes += len(word) + 1
		if b.enumBytes > maxEnumBytes {
			return
		}
		b.enums = append(b.enums, word)
	}
}

// Renumbered compares two outlines and describes a name of an enum whose number has changed, such
// as "DROP in value.action is 2 instead of 1". It returns "" if all names that both outlines have
// keep their numbers, whichever way round the arguments are. Renumbered accepts any text.
func Renumbered(from, to string) string {
	_, old := parseEnums(from)
	names, now := parseEnums(to)
	for _, n := range names {
		if was, has := old[n]; has && was != now[n] {
			return fmt.Sprintf("%s in %s is %d instead of %d", n.name, n.path, now[n], was)
		}
	}
	return ""
}

// enumName is one name of the enum at a path.
type enumName struct{ path, name string }

// parseEnums returns the names of enums in the order of the outline, and their numbers.
func parseEnums(outline string) (names []enumName, numbers map[enumName]int64) {
	numbers = make(map[enumName]int64)
	for word := range strings.FieldsSeq(outline) {
		path, rest, _ := strings.Cut(word, ":")
		name, digits, _ := strings.Cut(rest, "=")
		number, err := strconv.ParseInt(digits, 10, 64)
		n := enumName{path, name}
		if _, twice := numbers[n]; err == nil && !twice {
			names = append(names, n)
			numbers[n] = number
		}
	}
	return names, numbers
}
