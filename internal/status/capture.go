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
