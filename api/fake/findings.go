package fake

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

// Judged returns s with the findings and the advice that a real Node would have in that state. The
// verdicts of s stay as they are, and its own findings count as reported by parts of the Node.
func Judged(s status.Status) status.Status {
	facts := finding.Facts{Status: s, Now: Now(), Posted: s.Findings, Readiness: make(map[string]status.Severity)}
	_, explained := s.Findings.Verdict(status.NotReady)
	for _, m := range s.Maps {
		if m.Error != "" && m.Type == "" { // The agent has never opened the map.
			facts.Absent = append(facts.Absent, m.Name)
		}
		if reason := "map " + m.Name + ": " + m.Error; slices.Contains(s.NotReady, reason) {
			facts.Readiness[m.Name] = status.NotReady
			explained = append(explained, reason)
		}
	}
	for _, reason := range s.NotReady {
		if !slices.Contains(explained, reason) {
			facts.Waits = append(facts.Waits, status.Finding{Code: status.CodeNotReady, Evidence: reason})
		}
	}
	s.Findings = nil
	finding.Add(&s, finding.Of(facts))
	return s
}
