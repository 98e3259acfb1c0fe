package syntax

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// ParseDuration is time.ParseDuration with days of 24 hours, which come first: 2d, 1.5d, 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	days, rest, found := strings.Cut(text, "d")
	if !found {
		return time.ParseDuration(text)
	}
	hours, err := time.ParseDuration(days + "h")
	var more time.Duration
	if err == nil && rest != "" {
		more, err = time.ParseDuration(rest)
	}
	if err != nil || strings.Trim(days, "0123456789.") != "" || strings.ContainsAny(rest, "+-") || hours > (math.MaxInt64-more)/24 {
		return 0, fmt.Errorf("invalid duration %q", text)
	}
	return 24*hours + more, nil
}
