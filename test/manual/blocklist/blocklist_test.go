//go:build linux && e2e

package blocklist

import (
	"bytes"
	_ "embed"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

//go:embed lab.sh
var lab string

var (
	command = regexp.MustCompile(`(?m)^(\S+)# (.*)\n((?:[^#\n]*\n)*)`)
	feedURL = regexp.MustCompile(`-o download https://\S+`)
)

// steps translates the page into calls of the functions in lab.sh.
func steps(t *testing.T, page string) string {
	var script strings.Builder
	call := func(words ...string) {
		for _, word := range words {
			script.WriteString("'" + strings.ReplaceAll(word, "'", `'\''`) + "' ")
		}
		script.WriteString("\n")
	}
	hosts := map[string][]string{"lb-1": {"lb-1"}, "lb-2": {"lb-2"}, "both": {"lb-1", "lb-2"}}
	for _, section := range strings.Split(page, "\n## ")[1:] {
		for _, found := range block.FindAllStringSubmatch(section, -1) {
			kind, text := found[1], found[2]
			if name := fileName.FindStringSubmatch(text); name != nil {
				for _, host := range hosts["both"] {
					call("on", host, "mkdir -p "+path.Dir(name[1])+"; cat >"+name[1]+" <<'END'\n"+text+"END")
				}
				continue
			}
			if kind != "console" {
				t.Fatalf("this block has neither commands nor the name of its file:\n%s", text)
			}
			for _, c := range command.FindAllStringSubmatch(text, -1) {
				if hosts[c[1]] == nil {
					t.Fatalf("the lab has no host %s", c[1])
				}
				for _, host := range hosts[c[1]] {
					call(append([]string{"step", host, c[2]}, strings.FieldsFunc(c[3], func(r rune) bool { return r == '\n' })...)...)
				}
			}
		}
		heading, _, _ := strings.Cut(section, "\n")
		call("after", heading)
	}
	return script.String()
}

func TestBlocklistPage(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	for _, tool := range []string{"xdp-filter", "fail2ban-client", "curl", "ping", "ip"} {
		if _, err := exec.LookPath(tool); err != nil {
			need.Skip(t, "needs "+tool+", which 'make soak PARTS=blocklist' installs")
		}
	}
	page, err := os.ReadFile("../../../docs/blocklist.md")
	if err != nil {
		t.Fatal(err)
	}
	program, err := agenttest.Build(t.Context(), t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	script := path.Join(t.TempDir(), "page.sh")
	text := lab + steps(t, feedURL.ReplaceAllLiteralString(string(page), "-o download file://"+dir+"/feed"))
	if err := os.WriteFile(script, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	shell := exec.Command("bash", script, program, dir)
	shell.Dir = "../../.."
	shell.Stdout = &out
	shell.Stderr = &out
	if err := need.Start(t, shell); err != nil {
		t.Fatal(err)
	}
	err = shell.Wait()
	t.Log(out.String())
	if err != nil || !strings.Contains(out.String(), "all sections hold") {
		t.Fatalf("the page did not run to its end: %v", err)
	}
}
