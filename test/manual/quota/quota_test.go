//go:build linux && e2e

package quota

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/need"
)

const root = "../../.."

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a command in a directory, and logs its output.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	command := exec.CommandContext(t.Context(), name, args...)
	command.Dir = dir
	out, err := command.CombinedOutput()
	t.Logf("%s\n%s", name, out)
	check(t, err)
	return string(out)
}

// blocks returns a page's code blocks of one language.
func blocks(t *testing.T, page, language string, want int) (texts []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, page))
	check(t, err)
	for _, found := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllStringSubmatch(string(text), -1) {
		texts = append(texts, found[1])
	}
	if len(texts) != want {
		t.Fatalf("%s has %d %s blocks, want %d", page, len(texts), language, want)
	}
	return texts
}

// buildCopy builds the example in a module of its own, where no internal package is in reach. A
// workspace stands in for the download of mapgossip.
func buildCopy(t *testing.T) string {
	t.Helper()
	source, err := filepath.Abs(root)
	check(t, err)
	dir := t.TempDir()
	check(t, os.CopyFS(dir, os.DirFS(source+"/examples/quota")))
	run(t, dir, "go", "mod", "init", "example.com/quota")
	run(t, dir, "go", "work", "init", ".", source)
	check(t, lab.BuildIn(t.Context(), dir, dir+"/quota", "."))
	return dir + "/quota"
}

// compile returns an object file with these maps, and a program for tc that uses them.
func compile(t *testing.T, maps string) string {
	t.Helper()
	const program = `#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>
%s
SEC("tc") int count(struct __sk_buff *skb)
{
	__be32 address = skb->mark;
	struct client empty = {};
	bpf_map_update_elem(&clients, &address, &empty, BPF_NOEXIST);
	struct client *client = bpf_map_lookup_elem(&clients, &address);
	if (client)
		__sync_fetch_and_add(&client->packets, 1);
	struct rule *rule = bpf_map_lookup_elem(&rules, &address);
	return rule ? rule->action : 0;
}
`
	dir := t.TempDir()
	check(t, os.WriteFile(dir+"/guide.c", fmt.Appendf(nil, program, maps), 0o600))
	clang := strings.TrimSpace(run(t, root, "test/tools/install.sh", "--clang"))
	machine := strings.TrimSpace(run(t, root, "uname", "-m"))
	run(t, dir, clang, "-O2", "-g", "-target", "bpf", "-I/usr/include/"+machine+"-linux-gnu", "-c", "guide.c")
	return dir + "/guide.o"
}

// TestGuides runs scripts that check each step in the kernel maps of their hosts. The scripts mostly
// wait, so they run in parallel.
func TestGuides(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	agent, loader := agenttest.Program(t), buildCopy(t)

	const guide, quotas = "docs/your-program.md", "docs/quotas.md"
	maps := blocks(t, guide, "c", 1)[0]
	grown := strings.Replace(maps, "__u32 action;", "__u32 priority; __u32 action;", 1)

	for name, line := range map[string][]string{
		"agent":          {"examples/quota/run.sh", agent, loader, "agent"},
		"embedded":       {"examples/quota/run.sh", agent, loader, "embedded"},
		"alone-agent":    {"test/manual/quota/testdata/alone.sh", agent, loader, "agent"},
		"alone-embedded": {"test/manual/quota/testdata/alone.sh", agent, loader, "embedded"},
		"program":        append([]string{"test/manual/quota/testdata/program.sh", agent, compile(t, maps), compile(t, grown)}, blocks(t, guide, "sh", 7)...),
		"quotas":         {"test/manual/quota/testdata/quotas.sh", agent, loader, blocks(t, quotas, "yaml", 2)[0], blocks(t, quotas, "sh", 1)[0]},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, root, line[0], line[1:]...)
		})
	}
}
