package finding

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/node/status"
)

// Advice returns what an operator can do about the findings of a status, the most urgent first. If
// the member is not ready or not in sync and no finding has a remedy, a line says whether waiting
// is enough. OfStatus explains known.
func Advice(s status.Status, now time.Time, known ...Finding) []string {
	var advice, later []string // later has the advice that does not explain why this member is not ready.
	list := OfStatus(s, now, known...)
	for _, f := range list {
		switch {
		case f.Kind == posted:
			later = append(later, f.String())
		case f.Remedy == "":
		case f.Kind == Encryption || f.Kind == LossRisk || f.Kind == notice || f.Kind == Redundancy || f.Kind == EmptyPattern && f.Severity == Suspect:
			later = append(later, f.String())
		case f.Kind == EmptyPattern && !s.Ready:
			later = append(later, f.Remedy)
		case f.Severity&(Unhealthy|unready) == 0 || f.Kind == HeldRollout:
			advice = append(advice, f.String())
		case !slices.Contains(advice, f.Remedy): // The status already prints the evidence under its verdict.
			advice = append(advice, f.Remedy)
		}
	}
	waitsForMore := slices.ContainsFunc(s.NotReady, func(why string) bool { return waitOf(why, s, known).code != CodeNotFilled })
	filling := len(s.NotReady) > 0 && !waitsForMore
	switch {
	case len(advice) > 0:
	case !s.Ready && filling && livingOthers(s) > 0:
		advice = append(advice, "nothing yet: this host is being filled; 'mapgossip status --wait 5m' waits for that")
	case !s.Ready:
		advice = append(advice, "see above why it is not ready: a seed must be up, reachable by TCP and UDP, and have the same --cluster and --keyring")
	case !s.InSync && len(list.OfKind(Redundancy)) == 0:
		advice = append(advice, "nothing yet: the next exchange (--sync-interval) repairs differences; look again then")
	}
	return append(advice, later...)
}
