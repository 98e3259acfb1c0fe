package finding

import (
	"slices"
	"strings"
)

// Finding is one fact about a host that an operator should know.
type Finding struct {
	// Map and Member are the subject. If both are empty, the subject is the host.
	Map, Member string
	Kind        Kind
	Severity    Severity
	Evidence    string   // what was observed, in a sentence that names the subject
	Remedy      string   // what to do; empty if Evidence says so, or if waiting is enough
	Setting     string   // the line of configuration that settles the finding, if one is known
	Answers     []string // of a question: each of these lines settles it
	Cause       string   // of a question: the part of its text that other bytes or maps can have, too
	Values      string   // of suspect bytes: a few sampled values. Only a rehearsal has them, because they are content of a map
}

// String returns the evidence and the remedy in one line.
func (f Finding) String() string {
	switch {
	case f.Evidence == "" || f.Remedy == "":
		return f.Evidence + f.Remedy
	case f.Kind == UnnamedAllocator: // a rehearsal continues the same evidence with the setting
		return f.Evidence + ", and no map names it in free: " + f.Remedy
	}
	return f.Evidence + ": " + f.Remedy
}

// Severity is the set of verdicts that a finding turns to no. It is a set and no scale, because the verdicts
// are independent: a host that is being filled is healthy and not ready, and one with a wrong clock is the
// reverse. A finding without a severity is only shown.
type Severity uint8

const (
	Unhealthy     Severity = 1 << iota // a human is needed: /healthz
	NotReady                           // this member lacks what the cluster knows: /readyz
	BlocksRollout                      // a roll-out must not go on to the next host: /readyz?rollout
	Unfit                              // this host could not take over: /fitz and status --self
	OutOfSync                          // some host could not be replaced: status

	// The other two decide only the rehearsal.

	// Harmful means that a failover costs connections, at once or later.
	Harmful
	// Suspect means that a failover may cost connections, and only the user knows. A rehearsal
	// then answers "cannot tell".
	Suspect
)

// Kind says what a finding is about. Views select by it, and never search a text.
type Kind uint8

// Kinds of findings about the agent and the cluster. Of computes them.
const (
	Agent         Kind = iota + 1 // the agent does not answer, or is not filled yet
	Conflict                      // two members have one node ID or address
	Split                         // a seed leads to another cluster
	StateDir                      // the state directory cannot be written
	Clock                         // clocks disagree
	MapFault                      // a map of this host is not served as it is configured
	Layout                        // members have different layouts of a map
	Capacity                      // a map is full or too small
	Tombstones                    // deletes wait for a member
	Reachability                  // a member is not reached
	Divergence                    // a member lacks maps or entries
	Encryption                    // there is no keyring
	UndoneDeletes                 // the agent keeps writing back what programs of this host delete
	Redundancy                    // no other member could take over
)

// Kinds of findings about the configuration and the programs. Package audit computes them.
const (
	MissingField     Kind = iota + Redundancy + 1 // a time or an interface is copied as it is
	WrongField                                    // a duration is translated as a time
	MissingTimer                                  // values have a bpf_timer, and the option timer is not set
	UnsharedMap                                   // programs keep state in a map that is not replicated
	UnnamedAllocator                              // programs allocate ports from a map that free does not name
	UnusedMap                                     // no program uses a replicated map
	Expiry                                        // the option expire does not suit the other options
	Unwritable                                    // a map is frozen, or the agent may only read it
	Question                                      // the samples of suggest leave something open; package advisor computes these
	Unreadable                                    // the programs cannot be read, so that findings may be missing
	Unanswered                                    // a member does not say what its maps hold
)

// Kinds of findings about the targets and contents of maps. Of computes them. They come last, because the numbers above are released.
const (
	EmptyPattern Kind = iota + Unanswered + 1 // a pattern matches no replicated map
	StaleMap                                  // programs use another kernel map than the replicated one
	LossRisk                                  // entries or deletes can get lost although the agent works as configured
	HeldRollout                               // the configuration has replaced a target by one that no member has found
)

// List is findings in the order in which views show them.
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

// Verdict reports whether no finding has that severity. Otherwise it returns the evidence of those that have.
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
