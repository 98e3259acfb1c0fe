package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// passing is what differs between two answers of 'mapgossip status' though nothing has
// happened: times, digests, and which member was asked for this one's address.
var passing = regexp.MustCompile(`just now|never|[+-]?\b[0-9][0-9.]*(µs|ms|s|m|h|d)([0-9.]+[ms])*( ago)?\b|\b[0-9a-f]{12}\b|\(member \w+ reaches`)

// whatDiffers returns the lines of an answer of 'mapgossip status' that the usual answer
// of the same host has not. A row of a table keeps the table's head.
func whatDiffers(usual, answer string) string {
	form := func(line string) string {
		words := strings.Fields(passing.ReplaceAllString(line, ""))
		return strings.Join(slices.DeleteFunc(words, func(word string) bool { return word == "-" }), " ") // not measured yet
	}
	var known []string
	for line := range strings.Lines(usual) {
		known = append(known, form(line))
	}
	var parts []string
	for part := range strings.SplitSeq(strings.TrimSpace(answer), "\n\n") {
		lines := strings.Split(part, "\n")
		kept := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(known, form(line)) })
		if len(kept) == 0 {
			continue
		}
		if tableHead := lines[0]; strings.ToUpper(tableHead) == tableHead && kept[0] != tableHead {
			kept = slices.Insert(kept, 0, tableHead)
		}
		parts = append(parts, strings.Join(kept, "\n"))
	}
	return strings.Join(parts, "\n\n") + "\n"
}

func TestWhatDiffers(t *testing.T) {
	const usual = `alpha of cluster c, version devel, up 1m4s

in sync   yes, with 2 other members, last exchange just now
ready     yes
address   10.77.0.1:7946 (member beta reaches this host there)

MAP    MEMBERS  PENDING  LAST SCAN  DIGEST
flows  3 of 3   0        20s ago    ba65965da052

NODE          STATE  CLOCK   RTT
alpha (self)  alive  -       -
beta          alive  -47ms   9.6ms
gamma         alive  -380ms  7.4ms
`
	const now = `alpha of cluster c, version devel, up 1m16s

in sync   no: some members do not answer (in sync with 1 other member)
          - gamma is dead, last exchange 11s ago
ready     yes
address   10.77.0.1:7946 (member gamma reaches this host there)

MAP    MEMBERS  PENDING  LAST SCAN  DIGEST
flows  3 of 3   0        3s ago     0065965da0ff

NODE          STATE  CLOCK    RTT
alpha (self)  alive  -        -
beta          alive  -        -
gamma         dead   -1m2.5s  1.2s

what to do
  - gamma does not answer
`
	const want = `in sync   no: some members do not answer (in sync with 1 other member)
          - gamma is dead, last exchange 11s ago

NODE          STATE  CLOCK    RTT
gamma         dead   -1m2.5s  1.2s

what to do
  - gamma does not answer
`
	if got := whatDiffers(usual, now); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := whatDiffers(usual, usual); got != "\n" {
		t.Errorf("nothing differs, but got %q", got)
	}
}
