//go:build linux && e2e

package readme

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
)

// TestQuickStart runs the commands of docs/quickstart.md that follow the installation, and wants
// the lines that the page shows.
func TestQuickStart(t *testing.T) {
	page, err := os.ReadFile(root + "/docs/quickstart.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?ms)^```(console|yaml)\n(.*?)^```$")
	step := regexp.MustCompile(`(?m)^(\S+)# (.*)\n((?:[^#\n]*\n)*)`)
	args := []string{agenttest.Program(t)}
	var shown []string
	for _, found := range block.FindAllStringSubmatch(string(page), -1) {
		kind, text := found[1], found[2]
		if kind == "yaml" {
			args = append(args, "lb-1", "cat >/etc/mapgossip/agent.yaml <<'END'\n"+text+"END")
			continue
		}
		for _, s := range step.FindAllStringSubmatch(text, -1) {
			args = append(args, s[1], s[2])
			shown = append(shown, strings.FieldsFunc(s[3], func(r rune) bool { return r == '\n' })...)
		}
	}
	if len(shown) == 0 {
		t.Fatal("the page shows no output")
	}
	output := run(t, "test/manual/readme/testdata/quickstart.sh", args...)
	t.Log(output)
	output = stable(output)
	for _, line := range shown {
		pattern := "(?m)^" + strings.ReplaceAll(regexp.QuoteMeta(stable(line)), "…", ".*") + "$"
		at := regexp.MustCompile(pattern).FindStringIndex(output)
		if at == nil {
			t.Fatalf("the page shows the line %q, which the commands did not print there", line)
		}
		output = output[at[1]:]
	}
}
