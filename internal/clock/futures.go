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

// Futures has the members, by ID, whose entries a map refused because their time is too far
// ahead. The zero value has none.
type Futures map[string]future

// future is what was refused of one member.
type future struct {
	refused int64 // boot: when an entry was last refused
	wall    int64 // the latest time of a refused entry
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

// Forget drops members of which no entry was refused after since (boot), or whose entries
// are not later than latest (wall). Anti-entropy offers such entries again, and then they
// are taken.
func (f Futures) Forget(since, latest int64) {
	for member, last := range f {
		if last.refused < since || last.wall <= latest {
			delete(f, member)
		}
	}
}

// Describe says whose entries wait. It is empty if there are none. wall is the present.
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
