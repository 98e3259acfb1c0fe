package finding

import (
	"regexp"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// aside matches the parts of a capture reason that never state its cause. A capture reason is the
// message that explains why a method of capturing map changes is unavailable.
var aside = regexp.MustCompile(`^capture by [^:]*: | \([^)]*\)|: ` + mapwatch.ErrPermission.Error() + `|: ` + mapwatch.ErrUnsupported.Error())

// CaptureCause returns the cause in a capture reason, which has the form "action: action: cause;
// remedy" in all releases. A cause as short as an errno keeps the action before it.
func CaptureCause(reason string) string {
	const fewestWords = 4
	clause, _, _ := strings.Cut(aside.ReplaceAllString(reason, ""), "; ")
	parts := strings.Split(clause, ": ")
	from := len(parts) - 1
	for from > 0 && len(strings.Fields(parts[from])) < fewestWords {
		from--
	}
	return strings.Join(parts[from:], ": ")
}

// BriefCaptureReason shortens the reason why no hook works to its cause and remedy. Other capture
// reasons keep their details.
func BriefCaptureReason(reason string) string {
	reason = WithoutScanAdvice(reason)
	_, remedy, found := strings.Cut(aside.ReplaceAllString(reason, ""), "; ")
	if !found || !strings.HasPrefix(reason, "capture by fexit and fentry: ") {
		return reason
	}
	return CaptureCause(reason) + "; " + remedy + " (details: --capture fexit)"
}

// WithoutScanAdvice removes the advice to use scans from the message that says why a capture method
// is unavailable. The message is the error that --capture fexit would give. The advice is right
// there, but pointless for an agent that already scans.
func WithoutScanAdvice(reason string) string {
	return strings.NewReplacer(
		"; use capture mode scan or ", "; use ",
		"; use capture mode scan, or ", "; ",
		"; use capture mode scan and ", "; ",
		"; use capture mode scan", "",
		", or use capture mode scan", "",
		" or use capture mode scan", "",
		" or capture mode scan", "",
	).Replace(reason)
}
