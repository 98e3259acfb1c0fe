package syntax

import (
	"strings"
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{"2d": 48 * time.Hour, "1.5d": 36 * time.Hour, "4d3h": 99 * time.Hour, "90s": 90 * time.Second} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "2", "d", "1d2", "1d2d", "1h2d", "-1d", "1d-1h", "2days", "106752d", "106751d24h"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q is %v", text, got)
		}
	}
}

func FuzzParseDuration(f *testing.F) {
	f.Add("1d12h")
	f.Add("-5m")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParseDuration(text)
		if want, fault := time.ParseDuration(text); fault == nil && (err != nil || got != want) || strings.Contains(text, "d") && got < 0 {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	})
}
