//go:build linux && e2e

package purposes

import (
	"io/fs"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sys/parsecache"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// pinAll loads programs, and returns a directory with the pins of their maps.
func pinAll(t *testing.T, spec *ebpf.CollectionSpec) string {
	for _, m := range spec.Maps {
		m.Pinning = ebpf.PinNone
		m.MaxEntries = min(m.MaxEntries, 1<<16) // Large tables only cost time.
	}
	// These programs need hooks, which only the guests' kernels are sure to allow.
	maps.DeleteFunc(spec.Programs, func(_ string, p *ebpf.ProgramSpec) bool { return p.Type == ebpf.Tracing })
	c, err := ebpf.NewCollection(spec)
	check(t, err)
	t.Cleanup(c.Close)
	dir := need.BPFFS(t)
	for name, m := range c.Maps {
		check(t, m.Pin(filepath.Join(dir, strings.ReplaceAll(name, ".", "_"))))
	}
	return dir
}

func openHost(t *testing.T) mapwatch.Kernel {
	need.Root(t)
	kernel, err := mapwatch.OpenHost()
	check(t, err)
	t.Cleanup(func() { kernel.Close() })
	t.Cleanup(parsecache.Hold())
	return kernel
}

// proofsOf returns a map, and what its programs prove.
func proofsOf(t *testing.T, kernel mapwatch.Kernel, target string) (mapwatch.Map, []advisor.Proof) {
	m, err := kernel.Open(target)
	check(t, err)
	t.Cleanup(func() { m.Close() })
	uses, err := kernel.Uses(t.Context(), []uint32{m.Shape().ID})
	check(t, err)
	return m, advisor.Prove(m, "", sample.UsesOf(uses, m.Shape().ID))
}

// TestLookalikes checks the proofs about compiled programs. The maps that it does not list must prove
// nothing.
func TestLookalikes(t *testing.T) {
	want := map[string]string{
		"own_timeout":      "value.last: time",
		"end_by_setting":   "value: time",
		"backoff":          "value.until: time, value.penalty: count up",
		"wall_end":         "value: time",
		"seed":             "value: local",
		"cookie":           "value: time",
		"sequence":         "value: count up",
		"next_port":        "value: count up",
		"one_of_some_ways": "value.out[0]: interface, value.out[1]: interface, value.out[2]: interface, value.out[3]: interface",
		"one_of_some_ends": "value.ends[0]: time, value.ends[1]: time, value.ends[2]: time, value.ends[3]: time",
		"grace_of_zero":    "value: time",
		"small_window":     "value.began: time, value.packets: count up, value.dropped: count up",
		"way_out":          "value: interface",
		"by_interface":     "key[0:4]: interface",
		"variants":         "value[8:16]: time",
		"milliseconds":     "value: local",
		"by_second":        "key[0:4]: time s",
	}
	kernel := openHost(t)
	spec := compile(t, "testdata/lookalikes.c")
	dir := pinAll(t, spec)
	for name := range spec.Maps {
		_, proofs := proofsOf(t, kernel, filepath.Join(dir, strings.ReplaceAll(name, ".", "_")))
		var lines []string
		for _, p := range proofs {
			lines = append(lines, p.Line)
		}
		if got := strings.Join(lines, ", "); got != want[name] {
			t.Errorf("%s proves %q, want %q", name, got, want[name])
		}
	}
}

// allPrograms returns the programs of the project's tests and examples, by the name of their file.
func allPrograms(t *testing.T) map[string]*ebpf.CollectionSpec {
	const root = "../../../"
	all := make(map[string]*ebpf.CollectionSpec)
	for _, dir := range []string{"examples", "test"} {
		check(t, filepath.WalkDir(root+dir, func(file string, _ fs.DirEntry, err error) error {
			if err == nil && filepath.Ext(file) == ".o" {
				all[strings.TrimPrefix(file, root)], err = ebpf.LoadCollectionSpec(file)
			}
			return err
		}))
	}
	for _, source := range []string{"examples/conntrack/conntrack.bpf.c", "examples/nat/nat.bpf.c", "examples/ratelimit/ratelimit.bpf.c",
		"test/e2e/purposes/testdata/programs.c", "test/e2e/purposes/testdata/lookalikes.c"} {
		all[source] = compile(t, root+source)
	}
	return all
}

// commentedItem matches the # that the user removes to share a map that suggest only offers.
var commentedItem = regexp.MustCompile(`(?m)^  #(-|  )`)

// TestSuggestionsAreNotHeld covers idle hosts, where only the code shows the fields. TestAdvice has
// the busy ones.
func TestSuggestionsAreNotHeld(t *testing.T) {
	kernel := openHost(t)
	proved := 0
	for name, spec := range allPrograms(t) {
		t.Run(name, func(t *testing.T) {
			dir := pinAll(t, spec)
			wantAccepted := func(c option.MapConfig) {
				m, proofs := proofsOf(t, kernel, c.Target)
				proved += len(proofs)
				if f, held := advisor.Hold(m, option.Parse(c), proofs); held {
					t.Errorf("with %s and the fields %q, %s", c.Text(), c.Fields, f)
				}
				for _, fault := range option.Faults(c) {
					t.Errorf("%s: %v", c.Target, fault)
				}
			}
			for _, args := range [][]string{{dir}, {dir + "/*", "--apply", "takeover"}} {
				text, err := exec.CommandContext(t.Context(), agenttest.Program(t), append([]string{"suggest", "--for", "1ms"}, args...)...).Output()
				check(t, err)
				file := config.ParseFile("suggested.yaml", commentedItem.ReplaceAll(text, []byte("  $1")))
				for _, m := range file.Maps {
					wantAccepted(m.MapConfig)
				}
			}
			pins, err := filepath.Glob(dir + "/*")
			check(t, err)
			for _, pin := range pins {
				// Maps that an agent cannot replicate, such as queues, cause an error.
				p, _, _, err := advisor.SuggestOne(t.Context(), kernel, host.NewView(nil, time.Now), pin, "", time.Millisecond)
				if err == nil && !p.Unshareable {
					wantAccepted(p.MapConfig)
				}
			}
		})
	}
	if proved == 0 {
		t.Error("no map had a proof")
	}
}
