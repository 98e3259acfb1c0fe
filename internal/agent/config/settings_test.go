package config

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node"
)

// help/agent.txt and deploy/agent.yaml have each setting as the table has it. The text before and
// after the settings in these files is written by hand.
func TestSettings(t *testing.T) {
	var common, rare, file strings.Builder
	heading := "" // heading waits for the first common setting of its section.
	for _, s := range new(Options).settings() {
		if s.section != "" {
			heading = "\n" + s.section + "\n"
		}
		help := &rare
		if !s.rare {
			help = &common
			help.WriteString(heading)
			heading = ""
		}
		help.WriteString(strings.TrimRight("  --"+s.name+" "+s.value, " ") + "\n")
		for line := range strings.SplitSeq(s.inText(s.help), "\n") {
			help.WriteString("        " + line + "\n")
		}
		if s.example == "" {
			continue
		}
		if s.section != "" || strings.HasPrefix(s.example, "# ") { // The example begins a paragraph.
			file.WriteString("\n")
		}
		file.WriteString(s.inText(s.example) + "\n")
	}
	const page, rareHeading = "../../../cmd/mapgossip/help/agent.txt", "\nFlags that few clusters need\n"
	between(t, page, "\nConfiguration file\n", "  --help\n", common.String())
	between(t, page, rareHeading, "\nDurations have", rareHeading+rare.String())
	between(t, "../../../deploy/agent.yaml", "\n\n", "", "\n"+file.String())
}

// inText expands the placeholders in a text of s.
func (s setting) inText(text string) string {
	return strings.NewReplacer("{default}", s.byDefault, "{options}", optionsInFile()).Replace(text)
}

// help/options.txt has each option of a map once, under the heading of the task that needs it.
func TestSettingsOfMaps(t *testing.T) {
	left := make(map[string]node.Option)
	for _, o := range node.Options() {
		left[o.Name] = o
	}
	var help strings.Builder
	for _, group := range []struct{ heading, names string }{
		{"For a list", "key expire history profile"},
		{"For connections that must survive a failover", "idle-timeout keeps free group apply"},
		{"For a new version of your program", "convert"},
		{"To share less", "direction events only members writers exclude"},
		{"For special types of maps", "percpu evict into inner loader"},
		{"Rarely needed, because the idle timeout implies them", "deletes refresh timer"},
	} {
		help.WriteString("\n" + group.heading + "\n")
		for name := range strings.FieldsSeq(group.names) {
			o, found := left[name]
			if !found {
				t.Fatalf("%s is no option, or is in two groups", name)
			}
			delete(left, name)
			label := o.Name + "=" + o.Value
			for line := range strings.SplitSeq(o.Help, "\n") {
				fmt.Fprintf(&help, "  %-28s %s\n", label, line)
				label = ""
			}
		}
	}
	for name := range left {
		t.Errorf("option %s is in no group", name)
	}
	between(t, "../../../cmd/mapgossip/help/options.txt", "\nFor a list\n", "\nFor counters, times and other bytes that differ between hosts\n", help.String())
}

func optionsInFile() string {
	var lines, others []string
	for _, o := range node.Options() {
		for line := range strings.SplitSeq(o.Example, "\n") {
			if strings.HasPrefix(o.Example, "- ") { // The example is a whole item of "maps".
				others = append(others, "#  "+line)
			} else {
				lines = append(lines, "#    "+line)
			}
		}
	}
	return strings.Join(append(lines, others...), "\n")
}

// between compares want with the part of a file from the first begin to the next end. An empty end
// means the end of the file. If UPDATE_GOLDEN is 1, between rewrites that part instead.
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

// phrase.Duration omits units that are zero, and its text parses back to the same duration.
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
		between(t, "../../../deploy/kubernetes/chart/values.schema.json", begin, "]}", begin+`"`+strings.Join(keys, `", "`)+`"`)
	}
}
