// Package phrase formats the parts of messages that several packages write: lists of names, counts and
// durations. It also guesses which name a user meant. All functions are pure.
package phrase

import (
	"fmt"
	"strings"
	"time"
)

// Some returns "a", "a and b" or, of many names, "a, b and 5 others".
func Some(names []string) string {
	switch n := len(names); {
	case n == 0:
		return ""
	case n == 1:
		return names[0]
	case n <= 3:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	default:
		return fmt.Sprintf("%s, %s and %d others", names[0], names[1], n-2)
	}
}

// List joins items. Of a list that is too long to read, it gives the first items and the number of the rest.
func List(items []string, separator string) string {
	const longest, shown = 32, 8
	if len(items) <= longest {
		return strings.Join(items, separator)
	}
	return fmt.Sprintf("%s%sand %d more", strings.Join(items[:shown], separator), separator, len(items)-shown)
}

// Similar returns the candidate of which text is probably a misspelling, or "". It allows two
// edits, or fewer in a short word.
func Similar(text string, candidates []string) string {
	best := min(2, (len(text)+1)/3)
	found := ""
	for _, c := range candidates {
		if max(len(text)-len(c), len(c)-len(text)) > best { // The distance is at least that difference.
			continue
		}
		if d := distance(text, c); d <= best && (found == "" || d < best) {
			best = d
			found = c
		}
	}
	return found
}

// distance counts the letters to insert, delete, replace or swap with a neighbour to turn
// a into b (optimal string alignment).
func distance(a, b string) int {
	before := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	next := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		next[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			next[j] = min(row[j]+1, next[j-1]+1, row[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				next[j] = min(next[j], before[j-2]+1)
			}
		}
		before, row, next = row, next, before
	}
	return row[len(b)]
}

// Count formats a number with its noun: 1 delete, 3 deletes.
func Count(n int, noun string) string { return Agree(n, noun, noun+"s") }

// Agree formats a number with the words that agree with it: 1 entry waits, 3 entries wait.
func Agree[N int | int64 | uint64](n N, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// Rounded formats a duration as precisely as people need it: 850µs, 1.2ms, 12ms, 3.4s,
// 12s, 2m5s, 3h2m, 4d3h.
func Rounded(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + Rounded(-d)
	case d < 10*time.Millisecond:
		return d.Round(max(time.Microsecond, round10(d))).String()
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < time.Hour:
		return trimZero(d.Round(time.Second).String(), "m0s")
	case d < 24*time.Hour:
		return trimZero(strings.TrimSuffix(d.Round(time.Minute).String(), "0s"), "h0m")
	}
	hours := int(d.Round(time.Hour) / time.Hour)
	return fmt.Sprintf("%dd%dh", hours/24, hours%24)
}

// trimZero removes an empty smaller unit: 10m0s becomes 10m.
func trimZero(text, suffix string) string {
	if whole, ok := strings.CutSuffix(text, suffix); ok {
		return whole + suffix[:1]
	}
	return text
}

// round10 returns the unit to which Rounded rounds a duration below 10 ms.
func round10(d time.Duration) time.Duration {
	if d < time.Millisecond {
		return time.Microsecond
	}
	return 100 * time.Microsecond
}

// Signed is Rounded with a sign: +12ms, -3s, 0s.
func Signed(d time.Duration) string {
	switch {
	case d.Abs() < time.Microsecond:
		return "0s"
	case d > 0:
		return "+" + Rounded(d)
	}
	return Rounded(d)
}

// Duration formats a duration as people write it: 1h, not 1h0m0s.
func Duration(d time.Duration) string {
	return strings.Replace(strings.Replace(d.String(), "m0s", "m", 1), "h0m", "h", 1)
}

// WithoutDigits returns a sentence without its digits, to compare sentences that differ only in counts.
func WithoutDigits(sentence string) string {
	return strings.Map(func(r rune) rune {
		if '0' <= r && r <= '9' {
			return -1
		}
		return r
	}, sentence)
}
