package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestBrokenConfigFiles: each file in testdata/config has faults. The text beside it has a
// line for each, which begins with the file and the line to correct.
func TestBrokenConfigFiles(t *testing.T) {
	files, err := filepath.Glob("testdata/config/*.yaml")
	if err != nil || len(files) < 30 {
		t.Fatalf("%d files: %v", len(files), err)
	}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(name, func(t *testing.T) {
			r := invoke(t, nil, "agent", "--config", file)
			if r.code != exitUsage || r.stdout != "" {
				t.Errorf("code %d, stdout %s", r.code, r.stdout)
			}
			for line := range strings.Lines(r.stderr) {
				if !regexp.MustCompile(`^mapgossip: ` + regexp.QuoteMeta(file) + `:\d+: `).MatchString(line) {
					t.Errorf("no file and line: %s", line)
				}
			}
			golden(t, filepath.Join("config", name+".txt"), r.stderr)
			wantResult(t, invoke(t, []string{"MAPGOSSIP_CONFIG=" + file}, "agent", "--check"), r)
		})
	}
}
