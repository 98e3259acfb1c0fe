package test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestVirtualTimeImportsRaceproc finds the packages whose tests the race detector would crash now
// and then. Package raceproc describes that crash.
func TestVirtualTimeImportsRaceproc(t *testing.T) {
	const format = `{{.ImportPath}} {{join .Imports " "}} {{join .TestImports " "}} {{join .XTestImports " "}}`
	const raceproc, nodetest = module + "/test/raceproc", module + "/test/nodetest"
	out, err := exec.Command("go", "list", "-f", format, module+"/...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	users := 0
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		path, imports := fields[0], fields[1:]
		if !slices.Contains(imports, "testing/synctest") || path == raceproc {
			continue
		}
		users++
		// Package nodetest imports raceproc for its users, and is checked here, too.
		if !slices.Contains(imports, raceproc) && !slices.Contains(imports, nodetest) {
			t.Errorf("%s uses virtual time, which can crash the race detector: import _ %q in one of its test files", path, raceproc)
		}
	}
	if users == 0 {
		t.Error("go list found no package that uses virtual time")
	}
}
