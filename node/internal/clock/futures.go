package clock

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// maxFutures is how many members a map remembers in Futures. Their IDs come from the
// network, so there must be a limit.
const maxFutures = 16

// Futures has the members, by ID, whose entries a map refused because their timestamps lie too far
// in the future. The zero value is empty.
type Futures map[string]future

// future records the latest refusal of one member's entries.
type future struct {
	refused int64 // refused is when an entry was last refused, on the boot clock.
	wall    int64 // wall is the latest timestamp of a refused entry.
}

// Add notes a refusal. It ignores a new member if there are maxFutures already.
func (f *Futures) Add(member string, refused, wall int64) {
	if *f == nil {
		*f = make(Futures)
	}
	if last, known := (*f)[member]; known || len(*f) < maxFutures {
		(*f)[member] = future{refused, max(wall, last.wall)}
	}
}

// Forget drops the members whose refusals are over. These are the members whose last refusal was
// before the parameter "since" (boot clock), and those whose refused timestamps do not exceed
// "latest", the highest wall time that the map accepts by now. Anti-entropy offers the refused
// entries again, and the map then accepts them.
func (f Futures) Forget(since, latest int64) {
	for member, last := range f {
		if last.refused < since || last.wall <= latest {
			delete(f, member)
		}
	}
}

// Describe returns a message that names the members whose entries are refused, or "" if there are
// none. wall is the current time.
func (f Futures) Describe(wall int64, skew time.Duration) string {
	if len(f) == 0 {
		return ""
	}
	var members []string
	var ahead int64
	for member, last := range f {
		members = append(members, member)
		ahead = max(ahead, last.wall-wall)
	}
	slices.Sort(members)
	noun := "member"
	if len(members) > 1 {
		noun = "members"
	}
	return fmt.Sprintf("entries of %s %s are not taken yet: their time is %v ahead of this host's clock, more than the %v of --max-clock-skew; fix the clock that is wrong",
		noun, strings.Join(members, ", "), time.Duration(ahead).Round(time.Millisecond), skew)
}
