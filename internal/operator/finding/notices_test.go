package finding

import (
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/node/status"
)

// onlyNotice returns the one line of advice for the facts, and checks that the line is a notice and
// changes no verdict.
func onlyNotice(t *testing.T, facts Facts) string {
	t.Helper()
	s := Judge(facts)
	if len(s.Advice) != 1 || !slices.Equal(s.Notices, s.Advice) {
		t.Fatalf("the advice is %q and the notices are %q, want the same single line", s.Advice, s.Notices)
	}
	if severe := s.Findings.With(^status.Severity(0)); len(severe) > 0 {
		t.Errorf("a notice has a severity: %+v", severe)
	}
	return s.Advice[0]
}

func withPosted(f status.Finding) Facts { return Facts{Posted: status.Findings{f}} }

// TestFirstReadNamesOnlyWhatHappened checks that each count comes with its own remedy, and that a
// count of zero is left out.
func TestFirstReadNamesOnlyWhatHappened(t *testing.T) {
	const loader, image = "/fitz?map=limits", "empty the map before a host joins"
	for _, test := range []struct {
		read      status.FirstRead
		want, not []string
	}{
		{status.FirstRead{Replaced: 1, Example: "7"}, []string{"replaced 1 of this host's values", loader}, []string{"key 7", "deleted", "added", image}},
		{status.FirstRead{Deleted: 2}, []string{"deleted 2 of this host's values", loader}, []string{"replaced", image}},
		{status.FirstRead{Added: 20, AddedExample: "192.0.2.1"}, []string{"added 20 keys", image}, []string{"192.0.2.1", "replaced", loader}},
		{status.FirstRead{Restored: 2}, []string{"restored 2 keys", "mapgossip delete limits KEY"}, []string{"replaced", "added", loader}},
		{status.FirstRead{Guessed: 2, GuessedExample: "7"}, []string{"counters of 2 keys", "loader: fresh", "loader: copies"}, []string{"key 7", "replaced", "added"}},
		{status.FirstRead{Replaced: 3, Deleted: 2, Added: 1}, []string{"replaced 3 and deleted 2 of", "added 1 key ", loader, image}, nil},
	} {
		test.read.At = now
		line := onlyNotice(t, withPosted(FirstRead("limits", test.read)))
		for _, text := range append(test.want, "map limits: ", "2026-01-01T12:00:00Z") {
			if !strings.Contains(line, text) {
				t.Errorf("%q is missing in: %s", text, line)
			}
		}
		for _, text := range test.not {
			if strings.Contains(line, text) {
				t.Errorf("%q is in: %s", text, line)
			}
		}
	}
}

// TestDifferingOptionsAreNotice checks that a roll-out, which always passes through differing
// options, fails no verdict.
func TestDifferingOptionsAreNotice(t *testing.T) {
	const difference = "expire is 15s on c, but 1h on a and b"
	s := status.Status{Maps: []status.MapStatus{{Name: "limits", Bound: true, DifferingOptions: difference}}}
	if line := onlyNotice(t, Facts{Status: s}); !strings.HasPrefix(line, "map limits: "+difference+": ") {
		t.Errorf("the notice is %q", line)
	}
}

// TestNoticeDoesNotExplainWaiting checks that a notice does not displace the advice for a member
// that is not in sync.
func TestNoticeDoesNotExplainWaiting(t *testing.T) {
	facts := withPosted(FirstRead("limits", status.FirstRead{Added: 1}))
	facts.Members = []status.Member{{Node: "b", State: "alive"}}
	if advice := Judge(facts).Advice; len(advice) != 2 || !strings.HasPrefix(advice[0], "nothing yet") {
		t.Errorf("the advice is %q", advice)
	}
}

// TestSettingsAreNotices checks that advice on a choice in the configuration is a notice, and that a
// refused load is not.
func TestSettingsAreNotices(t *testing.T) {
	onlyNotice(t, withPosted(MissedRenewals("limits")))
	onlyNotice(t, withPosted(CounterFell("limits", "a")))
	facts := withPosted(LoadRefused("limits", now))
	facts.Audited = status.Findings{{Code: status.CodeUnsharedMap, Evidence: "map ports is not replicated"}}
	facts.Members = []status.Member{{Self: true, InSync: true, Addr: "192.0.2.1:7946"}}
	s := Judge(facts)
	advice, notices := s.Advice, s.Notices
	faults := slices.DeleteFunc(slices.Clone(advice), func(line string) bool { return slices.Contains(notices, line) })
	if len(notices) != 2 || len(advice) != 3 || len(faults) != 1 || !strings.Contains(faults[0], "load was refused") {
		t.Errorf("the advice is %q and the notices are %q", advice, notices)
	}
}
