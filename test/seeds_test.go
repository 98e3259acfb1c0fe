package test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestRapidIsSeeded: rapid draws a fresh seed in each package whose TestMain does not prevent that.
func TestRapidIsSeeded(t *testing.T) {
	out, err := exec.Command("go", "list", "-f", `{{.Dir}} {{.TestImports}} {{.XTestImports}}`, module+"/...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	users := 0
	for line := range strings.Lines(string(out)) {
		dir, imports, _ := strings.Cut(line, " [")
		if !strings.Contains(imports, "pgregory.net/rapid") || filepath.Base(dir) == "seed" {
			continue
		}
		users++
		files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
		seeded := false
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			seeded = seeded || strings.Contains(string(text), "seed.Rapid()")
		}
		if !seeded {
			t.Errorf("the tests in %s use rapid with a fresh seed: call seed.Rapid in TestMain", dir)
		}
	}
	if users == 0 {
		t.Error("go list found no test that uses rapid")
	}
}
