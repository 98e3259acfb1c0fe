package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/node"
)

// TestHelpPages: help prints the pages in help/, and they have exactly the commands,
// flags and defaults of the program.
func TestHelpPages(t *testing.T) {
	flagLine := regexp.MustCompile(`(?m)^  (?:-\w, )?--([a-z-]+)`)
	for _, c := range commands() {
		page := helpPage(c.name)
		if page == "" {
			t.Errorf("no help page for %s", c.name)
			continue
		}
		for _, args := range [][]string{{c.name, "--help"}, {c.name, "-h"}, {"help", c.name}} {
			wantResult(t, invoke(t, nil, args...), result{0, page, ""})
		}
		if !regexp.MustCompile(`(?m)^  ` + c.name + ` `).MatchString(helpPage("")) {
			t.Errorf("command %s is not in the help", c.name)
		}
		entries := make(map[string]string) // flag -> its paragraph
		marks := flagLine.FindAllStringSubmatchIndex(page, -1)
		for i, m := range marks {
			end := len(page)
			if i+1 < len(marks) {
				end = marks[i+1][0]
			}
			entries[page[m[2]:m[3]]] = page[m[0]:end]
		}
		if _, ok := entries["help"]; !ok {
			t.Errorf("%s: --help is not in its help", c.name)
		}
		delete(entries, "help")
		newCall(c.name, nil, nil, nil).flags.VisitAll(func(f *pflag.Flag) {
			entry, ok := entries[f.Name]
			delete(entries, f.Name)
			switch {
			case !ok:
				t.Errorf("%s: --%s is not in its help", c.name, f.Name)
			case f.DefValue == "" || f.DefValue == "[]" || f.DefValue == "false":
			case !strings.Contains(entry, "(default "+f.DefValue):
				t.Errorf("%s: the help of --%s does not tell the default %s", c.name, f.Name, f.DefValue)
			}
		})
		for name := range entries {
			t.Errorf("%s: the help has --%s, the program does not", c.name, name)
		}
	}
}

// Each page fits 100 columns, and its examples use the paths of the packages.
func TestHelpLines(t *testing.T) {
	files, err := pages.ReadDir("help")
	if err != nil {
		t.Fatal(err)
	}
	otherPath := regexp.MustCompile(`/(etc|run|var/lib)/mapgossip\.\w`)
	for _, file := range files {
		for i, line := range strings.Split(helpPage(strings.TrimSuffix(file.Name(), ".txt")), "\n") {
			if len(line) > 100 {
				t.Errorf("%s:%d has %d columns, want 100 at most", file.Name(), i+1, len(line))
			}
			if otherPath.MatchString(line) {
				t.Errorf("%s:%d has a path outside the directories of the packages", file.Name(), i+1)
			}
		}
	}
}

// The options of a map have a page of their own, to which the first page and that of the agent lead.
func TestHelpOptions(t *testing.T) {
	r := invoke(t, nil, "help", "options")
	for _, o := range node.Options() {
		if label := " " + o.Name + "=" + o.Value + " "; !strings.Contains(r.stdout, label) || strings.Contains(helpPage("agent"), label) {
			t.Errorf("want option %s in 'help options', and not in 'help agent'", o.Name)
		}
	}
	for _, topic := range []string{"", "agent"} {
		if !strings.Contains(helpPage(topic), "'mapgossip help options'") {
			t.Errorf("help %s does not lead to the options", topic)
		}
	}
}

func TestHelpWords(t *testing.T) {
	for _, args := range [][]string{{"help"}, {"--help"}, {"-h"}, {"help", "help"}} {
		wantResult(t, invoke(t, nil, args...), result{0, helpPage(""), ""})
	}
}

func TestAgentHelpBeginsWithMainFlags(t *testing.T) {
	top, _, _ := strings.Cut(helpPage("agent"), "\nExample\n")
	if !regexp.MustCompile(`\n  --map .*\n  --join .*\n  --keyring `).MatchString(top) {
		t.Errorf("the page begins with:\n%s", top)
	}
}
