package status

import (
	"encoding/json"
	"slices"
	"strings"
)

// Finding is one fact about a host that an operator should know. The JSON names are a contract.
type Finding struct {
	Code Code `json:"code"`
	// Map and Member are the subject. If both are empty, the subject is the host.
	Map      string   `json:"map,omitempty"`
	Member   string   `json:"member,omitempty"`
	Severity Severity `json:"fails"`
	Evidence string   `json:"evidence"`         // Evidence says what was observed, in a sentence that names the subject.
	Remedy   string   `json:"remedy"`           // Remedy says what to do. It is empty if Evidence says so, or if waiting is enough.
	Notice   bool     `json:"notice"`           // Notice means that the finding reports no fault.
	Others   int      `json:"others,omitempty"` // Others counts further members with this finding, which an overview leaves out.

	// An audit of the programs sets the remaining fields for a rehearsal. They are empty in a Status.
	Setting string   `json:"-"` // Setting is the configuration line that resolves the finding, if one is known.
	Answers []string `json:"-"` // Answers are configuration lines, any one of which resolves a question.
	Detail  string   `json:"-"` // Detail is the Evidence about suspect bytes without the map's name.
	Cause   string   `json:"-"` // Cause is the part of a question's text that other questions can have in common.
	Values  string   `json:"-"` // Values has a few samples of suspect bytes.
}

// String returns the evidence and the remedy in one line.
func (f Finding) String() string {
	if f.Remedy == "" {
		return f.Evidence
	}
	return f.Evidence + ": " + f.Remedy
}

// Severity is the set of verdicts that a finding turns to no. It is a set and not a scale, because
// the verdicts are independent: a host in its initial sync is healthy but not ready, and a host
// with a wrong clock is the reverse. In JSON, it is a list of the verdicts' names.
type Severity uint8

const (
	Unhealthy     Severity = 1 << iota // An operator must intervene (/healthz).
	NotReady                           // This member lacks entries that the cluster has (/readyz).
	BlocksRollout                      // A roll-out must not continue to the next host (/readyz?rollout).
	Unfit                              // This host could not take over (/fitz and status --self).
	OutOfSync                          // Members may not hold the same entries (Status.InSync).
)

// verdictNames returns the JSON name of each bit of a Severity, the lowest first.
func verdictNames() []string { return []string{"healthy", "ready", "rollout", "fit", "in_sync"} }

func (s Severity) names() []string {
	names := []string{}
	for bit, name := range verdictNames() {
		if s&(1<<bit) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// String returns the JSON names of the verdicts, such as "ready,fit".
func (s Severity) String() string { return strings.Join(s.names(), ",") }

// MarshalJSON returns the names of the verdicts as a list.
func (s Severity) MarshalJSON() ([]byte, error) { return json.Marshal(s.names()) }

// UnmarshalJSON reads a list of names. It skips unknown ones, because a later release can add verdicts.
func (s *Severity) UnmarshalJSON(text []byte) error {
	var names []string
	if err := json.Unmarshal(text, &names); err != nil {
		return err
	}
	*s = 0
	for bit, name := range verdictNames() {
		if slices.Contains(names, name) {
			*s |= 1 << bit
		}
	}
	return nil
}

// Findings holds findings in the order in which views show them. Its methods leave it unchanged.
type Findings []Finding

// Where returns the findings for which keep is true.
func (l Findings) Where(keep func(Finding) bool) (kept Findings) {
	for _, f := range l {
		if keep(f) {
			kept = append(kept, f)
		}
	}
	return kept
}

// With returns the findings that fail one of these verdicts.
func (l Findings) With(s Severity) Findings {
	return l.Where(func(f Finding) bool { return f.Severity&s != 0 })
}

// OfCode returns the findings that have this code.
func (l Findings) OfCode(code Code) Findings {
	return l.Where(func(f Finding) bool { return f.Code == code })
}

// OfMap returns the findings about one map.
func (l Findings) OfMap(name string) Findings {
	return l.Where(func(f Finding) bool { return f.Map == name })
}

// Verdict reports whether no finding has the severity s. If some do, it returns their evidence.
func (l Findings) Verdict(s Severity) (ok bool, reasons []string) {
	for _, f := range l.With(s) {
		reasons = append(reasons, f.Evidence)
	}
	return len(reasons) == 0, reasons
}

// Lines returns each finding as String does.
func (l Findings) Lines() (lines []string) {
	for _, f := range l {
		lines = append(lines, f.String())
	}
	return lines
}
