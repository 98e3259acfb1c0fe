package api

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// patience limits each wait. What a test waits for takes a second or two, but the machine
// may be busy, and the race detector is slow.
const patience = 5 * time.Minute

// golden compares text with testdata/name. UPDATE_GOLDEN=1 writes the file instead; read
// the difference before you commit it.
func golden(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if os.Getenv("UPDATE_GOLDEN") == "1" {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if text != string(want) {
		t.Errorf("%s differs (UPDATE_GOLDEN=1 writes it anew); got:\n%s\nwant:\n%s", path, text, want)
	}
}

func cancelled(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}
