package agent

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// patience limits each wait in a test. A wait usually takes a second or two, but the machine
// may be busy, and the race detector is slow.
const patience = 5 * time.Minute

// transcript collects what a process writes. It can be read while the process runs.
type transcript struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (tr *transcript) Write(p []byte) (int, error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.Write(p)
}

func (tr *transcript) String() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.String()
}

// writeFile creates a file with that mode for one test.
func writeFile(t *testing.T, text string, mode os.FileMode) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// threadStates reads the lines with these labels from /proc/PID/task/TID/status, and counts the threads
// of the process that have each value.
func threadStates(t *testing.T, pid int, labels ...string) map[string]int {
	t.Helper()
	paths, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil || len(paths) < 2 {
		t.Fatalf("threads of %d: %q, %v", pid, paths, err)
	}
	states := make(map[string]int)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // The thread has ended meanwhile.
		}
		for line := range strings.Lines(string(text)) {
			label, value, _ := strings.Cut(line, ":")
			if slices.Contains(labels, label) {
				states[label+" "+strings.TrimSpace(value)]++
			}
		}
	}
	return states
}
