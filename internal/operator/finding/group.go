package finding

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// MaxUngrouped is the size of the largest cluster in which each member gets lines of its own.
const MaxUngrouped = 32

// GroupAdvice shortens the advice of a large cluster. The lines of findings that differ only in the
// member are merged into the first such line, which then names some of the other members. The lines
// about the members in apart stay as they are.
func GroupAdvice(lines []string, s status.Status, apart ...string) []string {
	if len(s.Members) <= MaxUngrouped {
		return lines
	}
	byLine := ByLine(s.Findings)
	causeOf := causes(s)
	return merge(lines, func(i int) (member, cause string) {
		f := byLine[lines[i]]
		if f.Member == "" || slices.Contains(apart, f.Member) {
			return "", lines[i]
		}
		return f.Member, causeOf(f)
	})
}

// ByLine returns the finding behind each line that a status derives from its findings: a reason,
// a notice or a line of advice.
func ByLine(findings status.Findings) map[string]status.Finding {
	byLine := make(map[string]status.Finding)
	for _, f := range findings {
		byLine[f.Evidence] = f
		byLine[f.Remedy] = f
		byLine[f.String()] = f
	}
	return byLine
}

// GroupFindings keeps the first of the findings that differ only in the member, and counts the
// others in it. The findings about the members in apart stay as they are.
func GroupFindings(s status.Status, apart []string) status.Findings {
	kept := status.Findings{}
	index := make(map[string]int) // index maps a cause to the position of its kept finding.
	causeOf := causes(s)
	for _, f := range s.Findings {
		if f.Member != "" && !slices.Contains(apart, f.Member) {
			i, repeats := index[causeOf(f)]
			if repeats {
				kept[i].Others++
				continue
			}
			index[causeOf(f)] = len(kept)
		}
		kept = append(kept, f)
	}
	return kept
}

// GroupMembers merges the lines about members that are alike. lines[i] is about members[i].
func GroupMembers(lines []string, members []status.Member) []string {
	return merge(lines, func(i int) (member, cause string) { return members[i].Node, Likeness(members[i]) })
}

// Likeness returns the same text for members that have the same state, verdict and reasons, apart
// from quantities.
func Likeness(m status.Member) string {
	var text strings.Builder
	fmt.Fprintln(&text, m.Self, m.State, m.Absent, m.InSync, len(m.WhyNot), m.Differ, m.Lacks, m.OtherLayouts, m.Alone, m.Without, m.Unbacked, m.Unproven)
	for _, missing := range m.Missing {
		fmt.Fprintln(&text, missing.Map, missing.Waiting > 0, missing.Evicted > 0, missing.Unresolved > 0)
	}
	return text.String()
}

// causes returns a function that gives the same text for findings of s that differ only in the member.
func causes(s status.Status) func(status.Finding) string {
	details := make(map[subject]string)
	for _, m := range s.Members {
		details[subject{code: status.CodeOutOfSync, member: m.Node}] = Likeness(m)
	}
	for _, w := range s.Ways {
		details[subject{code: status.CodePath, member: w.Member}] = w.Fault
	}
	return func(f status.Finding) string {
		return fmt.Sprintln(f.Code, f.Map, f.Member == s.Node, details[subject{code: f.Code, member: f.Member}])
	}
}

// merge keeps the first line of each cause, and adds the members of the other lines to it.
func merge(lines []string, about func(i int) (member, cause string)) []string {
	var kept []string
	var members [][]string        // members has the members that each kept line stands for.
	index := make(map[string]int) // index maps a cause to the position of its kept line.
	for at, line := range lines {
		member, cause := about(at)
		if i, ok := index[cause]; ok && !slices.Contains(members[i], member) {
			members[i] = append(members[i], member)
			continue
		}
		index[cause] = len(kept)
		kept = append(kept, line)
		members = append(members, []string{member})
	}
	for i, names := range members {
		if len(names) > 1 {
			kept[i] += " (likewise " + phrase.Some(names[1:]) + ")"
		}
	}
	return kept
}
