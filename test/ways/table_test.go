//go:build linux

package ways

import (
	"flag"
	"os"
	"path/filepath"
	"testing"
)

var update = flag.Bool("update", false, "write testdata/golden.md, and the tables of the stored reports")

// TestMarkdown: a cell has the result of most kernels and types, and notes have
// the others.
func TestMarkdown(t *testing.T) {
	cell := func(mapType, way string, outcome Outcome, reason string) Cell {
		return Cell{Type: mapType, Way: way, Outcome: outcome, Reason: reason}
	}
	var old, young []Cell
	for _, mapType := range Types() {
		for _, w := range rows() {
			c := cell(mapType.Name, w.Name, Captured, "")
			switch {
			case w.Name == "for each":
				c = cell(mapType.Name, w.Name, Scanned, "")
			case mapType.Name == "hash_timer" && w.Name == "program update, tracing":
				c = cell(mapType.Name, w.Name, Refused, "the verifier allows no timer to tracing programs")
			case mapType.Column == "ARRAY" && w.Name == "syscall delete":
				c = cell(mapType.Name, w.Name, Refused, "EINVAL")
			case mapType.Name == "array" && w.Name == "mmap store":
				c = cell(mapType.Name, w.Name, Refused, "EINVAL: made without it")
			}
			old = append(old, c)
			if mapType.Name == "lpm_trie" && c.Outcome == Captured {
				c.Outcome = Scanned
			}
			young = append(young, c)
		}
	}
	old = append(old, cell("queue", "", Refused, "no keys"), cell("arena", "", Refused, "none before Linux 6.9"))
	young = append(young, cell("queue", "", Refused, "no keys"), cell("arena", "", Refused, "memory"))
	reports := []Report{
		NewReport("newest", "7.3.4+deb13-cloud-amd64", []string{"full"}, [][]Cell{young}),
		NewReport("6.1", "6.1.0-50-cloud-amd64", nil, [][]Cell{old}),
	}
	got := Markdown(reports, "KERNELS.md") + "\n---\n\n" + Matrix(reports)
	golden := filepath.Join("testdata", "golden.md")
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("not as in %s (-update makes it anew):\n%s", golden, got)
	}
}

// TestTablesAreCurrent: the tables in Page and in this folder match testdata
// for all tested kernels. No cell is unknown or missing.
func TestTablesAreCurrent(t *testing.T) {
	root := filepath.Join("..", "..")
	if *update {
		if err := WriteTables(root); err != nil {
			t.Fatal(err)
		}
	}
	outdated, err := Outdated(root)
	if err != nil {
		t.Fatal(err)
	}
	if len(outdated) > 0 {
		t.Errorf("%q are not what the reports say; run make test-kernels", outdated)
	}
	reports, err := ReadReports(root)
	if err != nil {
		t.Fatal(err)
	}
	if len(reports) == 0 {
		t.Error("there are no reports; run make test-kernels")
	}
	tried := make(map[string]bool)
	for _, r := range reports {
		for _, c := range Unknowns(r.Cells) {
			t.Errorf("Linux %s: %s, %s: %s", r.Release, c.Type, c.Way, c.Reason)
		}
		have := make(map[[2]string]bool)
		for _, c := range r.Cells {
			have[[2]string{c.Type, c.Way}], tried[c.Type] = true, true
		}
		for _, mapType := range Types() {
			if first := rows()[0].Name; mapType.recent && !have[[2]string{mapType.Name, first}] {
				continue
			}
			for _, w := range rows() {
				if !have[[2]string{mapType.Name, w.Name}] {
					t.Errorf("Linux %s: %s, %s is missing", r.Release, mapType.Name, w.Name)
				}
			}
		}
	}
	for _, mapType := range Types() {
		if !tried[mapType.Name] {
			t.Errorf("%s was tried on no kernel", mapType.Name)
		}
	}
	for _, k := range refusedTypes() {
		if !tried[k.name] {
			t.Errorf("%s was tried on no kernel", k.name)
		}
	}
}
