package status

import "strings"

// WithoutScanAdvice removes the advice to use scans from a capture reason. The reason is the
// error that --capture fexit would give, where that advice is right.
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

// Attaching is the reason in Status.NotReady while the kernel attaches the capture programs. Status.Capture is
// empty meanwhile. Commands recognize that state by this text, which released agents send too.
const Attaching = "the kernel has not attached the capture yet"
