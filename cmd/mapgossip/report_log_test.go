package main

import (
	"bytes"
	"log/slog"
	"runtime/debug"
	"strings"
	"testing"
)

// TestPublicLog logs marked bytes in each attribute that has keys or values, and in one that may come.
func TestPublicLog(t *testing.T) {
	const marked = "198.51.100.77"
	var log bytes.Buffer
	for _, handler := range []slog.Handler{slog.NewTextHandler(&log, nil), slog.NewJSONHandler(&log, nil)} {
		for _, attribute := range strings.Fields("error why row warning command key lost_key added_key guessed_key restored_keys output future") {
			for _, text := range []string{marked, `a" map=` + marked, "a\nmsg=" + marked, `\" id=` + marked + ` \`} {
				slog.New(handler).Warn("something happened", "map", "bans", attribute, text)
			}
		}
	}
	records := strings.Count(log.String(), "\n")
	log.WriteString("panic: key " + marked + "\n\n" + string(debug.Stack()) + "the rest of a long line, key=" + marked + "\n")
	var journal strings.Builder
	for line := range strings.Lines(log.String()) {
		journal.WriteString("2030-01-31T12:00:00.000000+00:00 lb-1 mapgossip[7]: " + line)
	}
	for _, text := range []string{log.String(), journal.String()} {
		got := string(publicLog([]byte(text)))
		isUseful := strings.Count(got, "something happened") == records && strings.Count(got, "bans") == records
		if strings.Contains(got, marked) || !isUseful || !strings.Contains(got, ".TestPublicLog(...)") || !strings.Contains(got, "report_log_test.go:") {
			t.Errorf("got\n%s", got)
		}
	}
}
