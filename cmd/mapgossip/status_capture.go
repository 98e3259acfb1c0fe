package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/status"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// captureWords describe how changes are captured, and which maps are captured in another
// way. They leave out a reason that the screen has already, and unless wide, its details.
func captureWords(s node.Status, wide bool) (best string, others []string) {
	above := strings.Join(slices.Concat(s.NotReady, s.Unhealthy), "\n")
	why := func(mode, reason string) string {
		if reason != "" && strings.Contains(above, reason) {
			return ", see above"
		}
		if mode == string(mapwatch.ModeScan) {
			reason = status.WithoutScanAdvice(reason)
		}
		if cause := causeOf(reason); !wide && mode != "" && cause != reason {
			return because(cause) + " (details: --wide)"
		}
		return because(reason)
	}
	best = cmp.Or(s.Capture, "none") + why(s.Capture, s.CaptureReason)
	if s.Capture == "" && s.CaptureReason == "" {
		best = "none: no map is there"
	}
	above += "\n" + s.CaptureReason
	for _, m := range s.Maps {
		if m.Capture != "" && m.Capture != s.Capture {
			others = append(others, fmt.Sprintf("map %s: %s%s", m.Name, m.Capture, why(m.Capture, m.CaptureReason)))
		}
		if m.LocalReason != "" {
			others = append(others, fmt.Sprintf("map %s: while the agent writes an element, changes of its local fields can get lost%s", m.Name, because(m.LocalReason)))
		}
	}
	return best, others
}

// aside matches the parts of a capture reason that never state its cause.
var aside = regexp.MustCompile(`^capture by [^:]*: | \([^)]*\)|: ` + mapwatch.ErrPermission.Error() + `|: ` + mapwatch.ErrUnsupported.Error())

// causeOf returns the cause in a capture reason, which has the form "action: action: cause; remedy"
// in all releases. A cause as short as an errno keeps the action before it.
func causeOf(reason string) string {
	const fewestWords = 4
	clause, _, _ := strings.Cut(aside.ReplaceAllString(reason, ""), "; ")
	parts := strings.Split(clause, ": ")
	from := len(parts) - 1
	for from > 0 && len(strings.Fields(parts[from])) < fewestWords {
		from--
	}
	return strings.Join(parts[from:], ": ")
}

// briefReason shortens the reason why no hook works to its cause and remedy. Other capture reasons keep their details.
func briefReason(reason string) string {
	reason = status.WithoutScanAdvice(reason)
	_, remedy, found := strings.Cut(aside.ReplaceAllString(reason, ""), "; ")
	if !found || !strings.HasPrefix(reason, "capture by fexit and fentry: ") {
		return reason
	}
	return causeOf(reason) + "; " + remedy + " (details: --capture fexit)"
}
