package phrase

import "time"

// Milliseconds returns d as the JSON fields that end in _ms have it.
func Milliseconds(d time.Duration) float64 {
	return float64(d.Round(time.Microsecond)) / float64(time.Millisecond)
}

// FromMilliseconds converts a number of milliseconds, the unit of the JSON, into a duration.
func FromMilliseconds(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }
