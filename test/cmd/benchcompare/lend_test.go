package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"
)

// An earlier tree runs the rows of this tree that it can build.
func TestLendLeavesOutNewRows(t *testing.T) {
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }
	this := &tree{source: t.TempDir()}
	base := &tree{name: "base", source: t.TempDir(), program: filepath.Join(t.TempDir(), "bench")}
	for folder, files := range map[string]fstest.MapFS{
		base.source: {"go.mod": file("module example\n")},
		this.source: {
			"test/upgrade/previous":         file(""),
			"internal/agent/garbage/doc.go": file("package garbage\n"),
			benchFolder + "/rows_old.go":    file("package main\nfunc oldRow() {}\n"),
			benchFolder + "/rows_call.go":   file("package main\nfunc callRow() { missing() }\n"),
			benchFolder + "/rows_import.go": file("package main\nimport \"example/missing\"\nfunc importRow() { missing.Call() }\n"),
			benchFolder + "/table.go": file(`package main
var rows = []struct{ name string; measure func() }{
	{"call", callRow},
	{"old", oldRow},
	{"import", importRow},
}
func main() { for _, r := range rows { println(r.name) } }
`),
		},
	} {
		if err := os.CopyFS(folder, files); err != nil {
			t.Fatal(err)
		}
	}
	if err := lendBenchmark(t.Context(), base, this); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(base.program).CombinedOutput(); err != nil || string(out) != "old\n" {
		t.Errorf("the rows are %q (%v), want only old", out, err)
	}
}
