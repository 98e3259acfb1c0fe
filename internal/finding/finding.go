package finding

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/node/status"
)

// Finding is one fact about a host that an operator should know.
type Finding struct {
	// Map and Member are the subject. If both are empty, the subject is the host.
	Map, Member string
	Kind        Kind
	Severity    Severity
	Evidence    string   // Evidence says what was observed, in a sentence that names the subject.
	Remedy      string   // Remedy says what to do. It is empty if Evidence says so, or if waiting is enough.
	Setting     string   // Setting is the configuration line that resolves the finding, if one is known.
	Answers     []string // Answers are configuration lines, any one of which resolves a question.
	Cause       string   // Cause is the part of a question's text that other questions can have in common.
	Values      string   // Values has a few samples of suspect bytes. Only a rehearsal sets it, because it reveals map content.

	code Code // See CodeOf.
	// textOnly means that a status has only the text of this finding, so the Board keeps the rest.
	textOnly bool
	field    func(*status.MapStatus) // field sets the released field that stands for this finding, if there is one.
}

// String returns the evidence and the remedy in one line.
func (f Finding) String() string {
	switch {
	case f.Evidence == "" || f.Remedy == "":
		return f.Evidence + f.Remedy
	case f.Kind == UnnamedAllocator:
		// The words about the option free are added here, and are not part of Evidence, because a
		// rehearsal appends other words to the same Evidence.
		return f.Evidence + ", and no map names it in free: " + f.Remedy
	}
	return f.Evidence + ": " + f.Remedy
}

// Severity is the set of verdicts that a finding turns to no. It is a set and not a scale, because
// the verdicts are independent: a host in its initial sync is healthy but not ready, and a host
// with a wrong clock is the reverse. A finding without a severity is only displayed.
type Severity uint8

const (
	Unhealthy     Severity = 1 << iota // An operator must intervene (/healthz).
	NotReady                           // This member lacks entries that the cluster has (/readyz).
	BlocksRollout                      // A roll-out must not continue to the next host (/readyz?rollout).
	Unfit                              // This host could not take over (/fitz and status --self).
	OutOfSync                          // Members may not hold the same entries (status).

	// The remaining two severities affect only the verdict of a rehearsal.

	// Harmful means that a failover costs connections, at once or later.
	Harmful
	// Suspect means that a failover may cost connections, and only the user knows. A rehearsal
	// then answers "cannot tell".
	Suspect
)

// Kind says what a finding is about. Views select findings by their kind, and never by their text.
type Kind uint8

// These are the kinds of findings about the agent and the cluster. The function Of computes them.
const (
	Agent         Kind = iota + 1 // The agent does not answer, or has not completed its initial sync.
	Conflict                      // Two members have the same node ID or address.
	Split                         // A seed leads to another cluster.
	StateDir                      // The state directory cannot be written.
	Clock                         // The clocks of members disagree.
	MapFault                      // A map of this host is not replicated as configured.
	Layout                        // Members have different layouts of a map.
	Capacity                      // A map is full or too small.
	Tombstones                    // Tombstones are kept because a member does not answer.
	Reachability                  // A member cannot be reached.
	Divergence                    // A member lacks maps or entries.
	Encryption                    // Traffic is unencrypted, because there is no keyring.
	UndoneDeletes                 // The agent keeps restoring elements that programs of this host delete.
	Redundancy                    // No other member could take over.
)

// These are the kinds of findings about the configuration and the programs. Package audit computes
// them.
const (
	MissingField     Kind = iota + Redundancy + 1 // A timestamp or an interface index is copied without translation.
	WrongField                                    // A duration is translated as if it were a timestamp.
	MissingTimer                                  // The values have a bpf_timer, and the option timer is not set.
	UnsharedMap                                   // Programs keep state in a map that is not replicated.
	UnnamedAllocator                              // Programs allocate ports from a map that the option free does not name.
	UnusedMap                                     // No program uses a replicated map.
	Expiry                                        // The option expire does not suit the other options.
	Unwritable                                    // A map is frozen, or the agent may only read it.
	Question                                      // Samples leave a question open, such as the kind of a counter. Package advisor computes this kind.
	Unreadable                                    // The programs cannot be read, so findings may be missing.
	Unanswered                                    // A member does not report what its maps hold.
)

// These are the kinds of findings about the targets and contents of maps. The function Of computes
// them. They come last, because the numbers above are part of a release and must not change.
const (
	EmptyPattern Kind = iota + Unanswered + 1 // A pattern matches no replicated map.
	StaleMap                                  // Programs use another kernel map than the replicated one.
	LossRisk                                  // Entries or deletes can get lost although the agent works as configured.
	HeldRollout                               // The configuration has switched to a target that no member has found.
	notice                                    // A setting or an ordinary operation has a result that may surprise. See Notices.
	posted                                    // A part of the agent has put the finding on the Board.
)

// List holds findings in the order in which views show them.
type List []Finding

// With returns the findings that have one of these severities.
func (l List) With(s Severity) List {
	return l.where(func(f Finding) bool { return f.Severity&s != 0 })
}

// OfKind returns the findings of these kinds.
func (l List) OfKind(kinds ...Kind) List {
	return l.where(func(f Finding) bool { return slices.Contains(kinds, f.Kind) })
}

// Except returns the findings of all other kinds.
func (l List) Except(kinds ...Kind) List {
	return l.where(func(f Finding) bool { return !slices.Contains(kinds, f.Kind) })
}

// OfMap returns the findings about one map.
func (l List) OfMap(name string) List {
	return l.where(func(f Finding) bool { return f.Map == name })
}

func (l List) where(keep func(Finding) bool) (kept List) {
	for _, f := range l {
		if keep(f) {
			kept = append(kept, f)
		}
	}
	return kept
}

// Verdict reports whether no finding has the severity s. If some do, it returns their evidence.
func (l List) Verdict(s Severity) (ok bool, reasons []string) {
	reasons = l.With(s).each(func(f Finding) string { return f.Evidence })
	return len(reasons) == 0, reasons
}

// Lines returns each finding as String does.
func (l List) Lines() []string { return l.each(Finding.String) }

// Settings returns the settings of the findings in one line.
func (l List) Settings() string {
	return strings.Join(l.each(func(f Finding) string { return f.Setting }), ", ")
}

func (l List) each(text func(Finding) string) (texts []string) {
	for _, f := range l {
		texts = append(texts, text(f))
	}
	return texts
}
