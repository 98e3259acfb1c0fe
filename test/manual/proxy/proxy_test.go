//go:build linux && e2e

package proxy

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

const root = "../../.."

// TestProxyGuide follows the section "From another host", and checks what each proxy refuses.
func TestProxyGuide(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	need.Programs(t, "nginx", "htpasswd", "openssl", "setsid")
	guide, err := os.ReadFile(root + "/docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	var languages []string
	args := []string{agenttest.Program(t)}
	for _, block := range regexp.MustCompile("(?ms)^```(c|yaml|sh|nginx)\n(.*?)^```$").FindAllStringSubmatch(string(guide), -1) {
		languages = append(languages, block[1])
		args = append(args, block[2])
	}
	want := strings.Fields("c yaml sh nginx nginx sh")
	if !slices.Equal(languages, want) {
		t.Fatalf("docs/http.md has the blocks %q, but testdata/proxy.sh takes %q", languages, want)
	}
	command := exec.CommandContext(t.Context(), "test/manual/proxy/testdata/proxy.sh", args...)
	command.Dir = root
	out, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
