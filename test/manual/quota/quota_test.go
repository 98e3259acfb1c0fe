//go:build linux && e2e

package quota

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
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
// workspace stands in for the download of mapgossip. The second loader is the example's next version,
// whose rules have another member, and whose clients have a further counter.
func buildCopy(t *testing.T) (loader, next string) {
	t.Helper()
	source, err := filepath.Abs(root)
	check(t, err)
	dir := t.TempDir()
	check(t, os.CopyFS(dir, os.DirFS(source+"/examples/quota")))
	run(t, dir, "go", "mod", "init", "example.com/quota")
	run(t, dir, "go", "work", "init", ".", source)
	check(t, lab.BuildIn(t.Context(), dir, dir+"/quota", "."))

	program, err := os.ReadFile(dir + "/quota.bpf.c")
	check(t, err)
	grown := strings.NewReplacer(
		"struct rule {", "struct rule { __u64 tenant;",
		"struct client {", "struct client { __u64 seen;",
		"__sync_fetch_and_add(&client->packets, 1);", "__sync_fetch_and_add(&client->packets, 1); __sync_fetch_and_add(&client->seen, 1);",
	).Replace(string(program))
	clang(t, grown, dir+"/bpf_bpfel.o")
	check(t, lab.BuildIn(t.Context(), dir, dir+"/next", "."))
	return dir + "/quota", dir + "/next"
}

// clang compiles a BPF program into an object file.
func clang(t *testing.T, program, object string) {
	t.Helper()
	source := t.TempDir() + "/program.c"
	check(t, os.WriteFile(source, []byte(program), 0o600))
	compiler := strings.TrimSpace(run(t, root, "test/tools/install.sh", "--clang"))
	machine := strings.TrimSpace(run(t, root, "uname", "-m"))
	run(t, root, compiler, "-O2", "-g", "-target", "bpf", "-I/usr/include/"+machine+"-linux-gnu", "-c", source, "-o", object)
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
	object := t.TempDir() + "/guide.o"
	clang(t, fmt.Sprintf(program, maps), object)
	return object
}

// TestGuides runs scripts that check each step in the kernel maps of their hosts. The scripts mostly
// wait, so they run in parallel.
func TestGuides(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	agent := agenttest.Program(t)
	loader, next := buildCopy(t)

	const guide, quotas = "docs/your-program.md", "docs/quotas.md"
	maps := blocks(t, guide, "c", 2)[0]
	// The timed bans and the maps without a pin are other maps, which the tests of the command put
	// and of the target dev: cover.
	commands := slices.DeleteFunc(blocks(t, guide, "sh", 6), func(block string) bool {
		return strings.Contains(block, "put bans") || strings.Contains(block, "=dev:")
	})
	commands = append(commands, blocks(t, "docs/structs.md", "sh", 2)...)
	grown := strings.Replace(maps, "__u32 action;", "__u32 priority; __u32 action;", 1)
	refused := strings.Replace(grown, "__u32 priority;", "__u32 zone; __u32 port;", 1)

	for name, line := range map[string][]string{
		"agent":          {"examples/quota/run.sh", agent, loader, "agent"},
		"embedded":       {"examples/quota/run.sh", agent, loader, "embedded"},
		"alone-agent":    {"test/manual/quota/testdata/alone.sh", agent, loader, "agent"},
		"alone-embedded": {"test/manual/quota/testdata/alone.sh", agent, loader, "embedded"},
		"grow-agent":     {"test/manual/quota/testdata/grow.sh", agent, loader, next, "agent"},
		"grow-embedded":  {"test/manual/quota/testdata/grow.sh", agent, loader, next, "embedded"},
		"program":        append([]string{"test/manual/quota/testdata/program.sh", agent, compile(t, maps), compile(t, grown), compile(t, refused)}, commands...),
		"quotas":         {"test/manual/quota/testdata/quotas.sh", agent, loader, blocks(t, quotas, "yaml", 2)[0], blocks(t, quotas, "sh", 1)[0]},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, root, line[0], line[1:]...)
		})
	}
}
