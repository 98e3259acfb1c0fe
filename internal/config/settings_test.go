package config

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/node"
)

// TestSettings: help/agent.txt and deploy/agent.yaml have each setting as the table has it. What
// stands before and after the settings there is written by hand.
func TestSettings(t *testing.T) {
	var help, file strings.Builder
	for i, s := range new(Options).settings() {
		if s.section != "" && i > 0 {
			help.WriteString("\n")
		}
		if s.section != "" {
			help.WriteString(s.section + "\n")
		}
		help.WriteString(strings.TrimRight("  --"+s.name+" "+s.value, " ") + "\n")
		for line := range strings.SplitSeq(s.inText(s.help, optionsInHelp()), "\n") {
			help.WriteString("        " + line + "\n")
		}
		if s.example == "" {
			continue
		}
		if s.section != "" || strings.HasPrefix(s.example, "# ") { // a paragraph
			file.WriteString("\n")
		}
		file.WriteString(s.inText(s.example, optionsInFile()) + "\n")
	}
	between(t, "../../cmd/mapgossip/help/agent.txt", "\nConfiguration file\n", "  --help\n", "\n"+help.String())
	between(t, "../../deploy/agent.yaml", "\n\n", "", "\n"+file.String())
}

// inText returns a text of s with its default, and with the options of a map.
func (s setting) inText(text, options string) string {
	return strings.NewReplacer("{default}", s.byDefault, "{options}", options).Replace(text)
}

func optionsInHelp() string {
	var lines []string
	for _, o := range node.Options() {
		for i, line := range strings.Split(o.Help, "\n") {
			name := ""
			if i == 0 {
				name = o.Name + "=" + o.Value
			}
			lines = append(lines, fmt.Sprintf("%-28s %s", name, line))
		}
	}
	return strings.Join(lines, "\n")
}

func optionsInFile() string {
	var lines, others []string
	for _, o := range node.Options() {
		for line := range strings.SplitSeq(o.Example, "\n") {
			if strings.HasPrefix(o.Example, "- ") { // an item of its own
				others = append(others, "#  "+line)
			} else {
				lines = append(lines, "#    "+line)
			}
		}
	}
	return strings.Join(append(lines, others...), "\n")
}

// between compares what a file has from the first begin to the next end, or to its end. As golden, it
// writes it if UPDATE_GOLDEN is 1.
func between(t *testing.T, path, begin, end, want string) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	before, rest, found := strings.Cut(string(text), begin)
	got, after := begin+rest, ""
	if end != "" {
		got, after, _ = strings.Cut(got, end)
		after = end + after
	}
	if !found {
		t.Fatalf("%s has no %q", path, begin)
	}
	if got == want {
		return
	}
	if os.Getenv("UPDATE_GOLDEN") == "1" {
		must(t, os.WriteFile(path, []byte(before+want+after), 0o644))
		return
	}
	t.Errorf("%s is not what the table of settings says (UPDATE_GOLDEN=1 writes it anew); got:\n%s\nwant:\n%s", path, got, want)
}

// TestWritten: a duration is as people write it, and means the same when it is read.
func TestWritten(t *testing.T) {
	for d, want := range map[time.Duration]string{2 * time.Hour: "2h", 90 * time.Minute: "1h30m", 10 * time.Minute: "10m", 90 * time.Second: "1m30s", time.Hour + 10*time.Second: "1h10s"} {
		if got := phrase.Duration(d); got != want {
			t.Errorf("%s is written %s, want %s", d, got, want)
		}
		if again, err := time.ParseDuration(phrase.Duration(d)); again != d || err != nil {
			t.Errorf("%s is read as %s, %v", d, again, err)
		}
	}
}

// The chart's schema refuses exactly the keys that the configuration file refuses.
func TestSettingsOfChart(t *testing.T) {
	settings := []string{"maps"}
	for _, s := range new(Options).settings() {
		if s.example != "" && s.name != "map" {
			settings = append(settings, s.name)
		}
	}
	for definition, keys := range map[string][]string{"setting": settings, "mapKey": mapKeys()} {
		begin := fmt.Sprintf(`%q: {"enum": [`, definition)
		between(t, "../../deploy/kubernetes/chart/values.schema.json", begin, "]}", begin+`"`+strings.Join(keys, `", "`)+`"`)
	}
}
