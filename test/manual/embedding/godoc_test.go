package embedding

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestGoDocCommands: each go doc command that the package's comment or the manual shows has an answer.
func TestGoDocCommands(t *testing.T) {
	need.Long(t)
	for _, file := range []string{"mapgossip.go", "docs/embedding.md"} {
		text, err := os.ReadFile("../../../" + file)
		check(t, err)
		if !strings.Contains(string(text), "go doc github.com/mapgossip/mapgossip/node.Node.WaitReady") {
			t.Errorf("%s does not lead to WaitReady, which the examples call", file)
		}
		for _, found := range regexp.MustCompile(`go doc (github\.com/[\w/.]+)`).FindAllStringSubmatch(string(text), -1) {
			output(t, exec.Command("go", "doc", found[1]))
		}
	}
}

// TestGoDoc: go doc shows a type's fields, or names a public type that shows them.
func TestGoDoc(t *testing.T) {
	need.Long(t)
	const module = "github.com/mapgossip/mapgossip"
	link := regexp.MustCompile(`See\s+\[?(` + module + `[/\w]*\.\w+)`)
	for _, from := range []string{module, module + "/node"} {
		for _, name := range []string{"Config", "MapConfig", "MapOptions", "Status", "Member", "MapStatus", "Counters", "Room", "Missing"} {
			symbol := from + "." + name
			text := output(t, exec.Command("go", "doc", symbol))
			if next := link.FindStringSubmatch(text); next != nil {
				symbol = next[1]
				text = output(t, exec.Command("go", "doc", symbol))
			}
			if strings.Contains(symbol, "/internal/") || !strings.Contains(text, "type "+name+" struct {") {
				t.Errorf("go doc %s.%s ends at %s:\n%s", from, name, symbol, text)
			}
		}
	}
}
