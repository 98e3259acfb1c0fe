package advisor

import (
	"context"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

func TestSummarize(t *testing.T) {
	kernel := fake.NewKernel(nil)
	var maps []mapwatch.Listed
	add := func(name, mapType string, uses ...code.Use) {
		m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/" + name, Type: mapType, KeyBytes: 4, ValueBytes: 8})
		m.SetUses(uses...)
		maps = append(maps, mapwatch.Listed{ID: m.Shape().ID, Name: name, Target: m.Shape().Target})
	}
	add("hits", mapwatch.TypeHash, usesOf(firstWord, code.Adds)...)
	add("seen", mapwatch.TypeHash, usesOf(firstWord, code.StoresClock)...)
	add("each", mapwatch.TypePerCPUHash)
	add("rules", mapwatch.TypeHash)
	bss := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/bss", Name: "lb.bss", Type: mapwatch.TypeArray, MaxEntries: 1}).Shape()
	maps = append(maps, mapwatch.Listed{ID: bss.ID, Name: bss.Name, Target: bss.Target})
	maps = append(maps, mapwatch.Listed{ID: 999, Name: "freed", Target: "name:freed"})
	verdicts := func(ctx context.Context) string {
		all, err := Summarize(ctx, kernel, hosttest.View(), maps)
		if err != nil {
			t.Fatal(err)
		}
		var lines []string
		for _, s := range all {
			lines = append(lines, s.Name+": "+string(s.Sharing)+": "+s.Why)
		}
		return strings.Join(lines, "\n")
	}
	want := "rules: yes: \n" +
		"hits: with options: its programs count in value[0:8]\n" +
		"seen: with options: its programs keep this host's uptime in value[0:8]\n" +
		"each: with options: it has a value for each CPU\n" +
		"lb.bss: with options: fields must say which global variables are each host's own"
	if got := verdicts(t.Context()); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if got := verdicts(ended); !strings.Contains(got, "rules: cannot tell") {
		t.Errorf("without time to read:\n%s", got)
	}
}
