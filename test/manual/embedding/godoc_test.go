package embedding

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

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
