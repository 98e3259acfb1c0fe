package finding

import (
	"slices"

	"github.com/mapgossip/mapgossip/node/status"
)

// Judge returns the status in the facts with its findings, and with the verdicts, the reasons and
// the advice that follow from them.
func Judge(facts Facts) status.Status {
	s := facts.Status
	list := Of(facts)
	s.InSync, _ = list.Verdict(status.OutOfSync)
	s.Ready, s.NotReady = list.Verdict(status.NotReady)
	s.Healthy, s.Unhealthy = list.Verdict(status.Unhealthy)
	s.NotReady = orEmpty(s.NotReady)
	s.Unhealthy = orEmpty(s.Unhealthy)
	s.Unshared = orEmpty(facts.Audited.Lines())
	s.Findings = nil
	Add(&s, list)
	return s
}

// Add appends findings to a status, and derives its advice and notices anew. It changes no verdict,
// so the parts around a Node may add only findings without a severity.
func Add(s *status.Status, list status.Findings) {
	s.Findings = orEmpty(slices.Clone(s.Findings))
	for _, f := range list {
		f.Severity &^= Harmful | Suspect
		f.Notice = f.Notice || has(f, harmless)
		s.Findings = append(s.Findings, f)
	}
	s.Notices = s.Findings.Where(func(f status.Finding) bool { return f.Notice }).Lines()
	s.Advice = orEmpty(advice(*s))
}

// orEmpty returns a list that JSON shows as [], and never as null.
func orEmpty[List ~[]T, T any](list List) List {
	if list == nil {
		return List{}
	}
	return list
}

// advice returns what an operator can do about the findings of a status, the most urgent first.
func advice(s status.Status) []string {
	var urgent, later []string // later has the advice that does not explain why this member is not ready.
	for _, f := range s.Findings {
		isEmptyPattern := f.Code == status.CodeEmptyPattern
		// A status prints the evidence of these findings under its verdicts.
		isReason := f.Severity&^status.BlocksRollout != 0 && f.Code != status.CodeHeldBack
		switch {
		case has(f, waiting) && f.Remedy == "":
		case has(f, minor), isEmptyPattern && f.Notice:
			later = append(later, f.String())
		case isEmptyPattern && !s.Ready:
			later = append(later, f.Remedy)
		case !isReason:
			urgent = append(urgent, f.String())
		case f.Remedy != "" && !slices.Contains(urgent, f.Remedy):
			urgent = append(urgent, f.Remedy)
		}
	}
	if len(urgent) == 0 {
		urgent = adviceToWait(s)
	}
	return append(urgent, later...)
}

// adviceToWait says whether waiting is enough, for a status in which no finding has an urgent
// remedy. It returns nothing if the member is ready and in sync.
func adviceToWait(s status.Status) []string {
	waits := s.Findings.With(status.NotReady)
	onlyFills := len(waits) > 0 && len(waits.OfCode(status.CodeNotFilled)) == len(waits)
	lacksRedundancy := slices.ContainsFunc(s.Findings, func(f status.Finding) bool { return has(f, redundancy) })
	switch {
	case !s.Ready && onlyFills && livingOthers(s) > 0:
		return []string{"nothing yet: this host is being filled; 'mapgossip status --wait 5m' waits for that"}
	case !s.Ready:
		return []string{"see above why it is not ready: a seed must be up, reachable by TCP and UDP, and have the same --cluster and --keyring"}
	case !s.InSync && !lacksRedundancy:
		return []string{"nothing yet: the next exchange (--sync-interval) repairs differences; look again then"}
	}
	return nil
}
