package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/hosttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestSuggest: a map with times of this host gets a field for them, as a part of a configuration
// file that the agent takes.
func TestSuggest(t *testing.T) {
	kernel := fake.NewKernel(nil)
	m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/conntrack", ValueBytes: 16})
	fill := func(n int) {
		for i := range uint64(n) {
			value := binary.NativeEndian.AppendUint64(nil, i*0x9e3779b97f4a7c15)
			value = binary.NativeEndian.AppendUint64(value, uint64(hosttest.Uptime)-i*1_000_003)
			if err := m.Write(binary.NativeEndian.AppendUint64(nil, i), value, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	stamp := code.Member{At: 8, Bytes: 8}
	stores := []code.Use{{Member: stamp, Does: code.StoresClock, Unit: code.Unit{By: 1}}, {Member: stamp, Does: code.StoresOther}}
	for _, test := range []struct {
		elements int
		uses     []code.Use
		format   string
		stdout   string
		stderr   string
	}{
		{2, nil, "table", `\nmaps:\n  # conntrack is shared \(2 elements and 0 changes were seen\)\.\n(  #.*\n)*  # Question: 2 elements cannot prove anything.*\n(  #.*\n)*  - target: .*\n$`, `^mapgossip: the file has \d open questions?:`},
		{40, nil, "json", `(?s)"fields": \[\],.*'value\[8:16\]: same' for an identifier, or 'value\[8:16\]: time' for a timestamp`, `^$`},
		{40, stores, "table", `(?s)Question: no element was added.*--for.*  - target: /sys/fs/bpf/conntrack\n    fields:\n      # A guess.*'value\[8:16\]: same'.*\n      value\[8:16\]: time\n$`, `open question`},
		{40, stores, "json", `"name": "value\[8:16\]",\n      "kind": "time",\n      "sure": false,`, `^$`},
	} {
		fill(test.elements)
		m.SetUses(test.uses...)
		var stdout, stderr bytes.Buffer
		c := newCall("suggest", nil, &stdout, &stderr)
		if err := c.parse([]string{"/sys/fs/bpf/conntrack", "--for", "10ms", "-o", test.format}); err != nil {
			t.Fatal(err)
		}
		if err := suggest(t.Context(), c, kernel, hosttest.View(), c.flags.Args()); err != nil {
			t.Fatal(err)
		}
		if !regexp.MustCompile(test.stdout).Match(stdout.Bytes()) || !regexp.MustCompile(test.stderr).Match(stderr.Bytes()) {
			t.Errorf("%d elements, %s: stdout\n%s\nstderr\n%s", test.elements, test.format, &stdout, &stderr)
		}
		if test.format == "table" && test.elements == 40 {
			f := config.ParseFile("suggested.yaml", stdout.Bytes())
			if len(f.Faults) > 0 || len(f.Maps) != 1 || f.Maps[0].Fields != "value[8:16]: time\n" {
				t.Errorf("the agent takes it as %+v, faults %v", f.Maps, f.Faults)
			}
		}
	}
}

// TestSuggestPerCPU: for the rules of xdp-filter, which counts packets above them, suggest finds the
// option and the field that its profile has.
func TestSuggestPerCPU(t *testing.T) { synctest.Test(t, suggestPerCPU) }

func suggestPerCPU(t *testing.T) {
	kernel := fake.NewKernel(nil)
	m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/rules_ipv4", Type: mapwatch.TypePerCPUHash, KeyBytes: 4})
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		random := rand.New(rand.NewPCG(1, 1))
		for packets := [40]uint64{}; ; {
			for i := range uint32(40) {
				packets[i] += 1 + random.Uint64N(9) // in step, all would keep a bit if few changes are seen
				var element []byte
				for cpu := range uint64(m.Shape().CPUs) {
					element = binary.NativeEndian.AppendUint64(element, (packets[i]+cpu)<<6|uint64(1+i%2))
				}
				if err := m.Write(binary.NativeEndian.AppendUint32(nil, 1000*i), element, 0); err != nil {
					t.Error(err)
				}
			}
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
		}
	}()
	var stdout, stderr bytes.Buffer
	c := newCall("suggest", nil, &stdout, &stderr)
	if err := c.parse([]string{"/sys/fs/bpf/rules_ipv4", "--for", "4s"}); err != nil {
		t.Fatal(err)
	}
	if err := suggest(t.Context(), c, kernel, hosttest.View(), c.flags.Args()); err != nil {
		t.Fatal(err)
	}
	close(stop)
	<-stopped
	f := config.ParseFile("suggested.yaml", stdout.Bytes())
	if len(f.Faults) > 0 || len(f.Maps) != 1 || f.Maps[0].PerCPU != "same" || f.Maps[0].Fields != "value[0:8]: local bits 6-63\n" {
		t.Errorf("the agent takes it as %+v, faults %v:\n%s%s", f.Maps, f.Faults, &stdout, &stderr)
	}
	if f.Maps[0].Deletes != "" {
		t.Errorf("the agent would undo an operator's delete of a rule: %s", &stdout)
	}
}

// TestSuggestMaps: the agent takes what suggest prints for several maps as it is.
func TestSuggestMaps(t *testing.T) {
	connections := advisor.Proposal{Shared: true, Why: "state", Withheld: map[string]string{"timer": "2h"}, Because: map[string]string{"refresh": "why"}, Questions: []string{"no element ended"},
		MapConfig: node.MapConfig{Name: "connections", Target: "/sys/fs/bpf/nat/connections", MapOptions: node.MapOptions{
			Fields: "value[0:8]: time", Apply: node.ApplyTakeover, IdleTimeout: time.Hour, Refresh: 15 * time.Second, Keeps: "reverse=value[8:14]+0x0000\nbindings=key[0:4]"}}}
	connections.Advice.Fields = []sample.Advised{{Field: schema.Field{Name: "value[0:8]", Kind: schema.Time}, Reason: "changes set it", Sure: true}}
	reverse := advisor.Proposal{Shared: true, Questions: connections.Questions, MapConfig: node.MapConfig{Name: "reverse", Target: "name:reverse"}}
	bindings := advisor.Proposal{Shared: true, MapConfig: node.MapConfig{Name: "bindings", Target: "name:binding", MapOptions: node.MapOptions{PerCPU: node.PerCPUAny, Timer: 90 * time.Second, Types: "nat.o"}}}
	bindings.Fields = "value.packets: local"
	bindings.Advice.Fields = []sample.Advised{{Field: schema.Field{Name: "value.packets", Kind: schema.Local}}}
	settings := advisor.Proposal{Why: "settings", Questions: []string{"nothing changed"}, MapConfig: node.MapConfig{Name: "settings", Target: "/sys/fs/bpf/nat/settings"}}
	sweeper := bindings
	sweeper.Name, sweeper.Target, sweeper.Shared, sweeper.Unconfirmed = "sweeper", "name:sweeper", false, true
	drops := advisor.Proposal{Why: "statistics", MapConfig: node.MapConfig{Name: "drops", Target: "id:7"}}
	var stdout, stderr bytes.Buffer
	printProposals(newCall("suggest", nil, &stdout, &stderr), fake.NewKernel(nil), []advisor.Proposal{reverse, bindings, connections, settings, drops, sweeper})
	f := config.ParseFile("suggested.yaml", stdout.Bytes())
	if len(f.Faults) > 0 || len(f.Maps) != 3 {
		t.Fatalf("the agent takes it as %+v, faults %v:\n%s", f.Maps, f.Faults, &stdout)
	}
	for i, want := range []advisor.Proposal{reverse, bindings, connections} {
		if got := f.Maps[i].MapConfig; got.Text() != want.Text() || got.Name != want.Name || got.Target != want.Target || strings.TrimSpace(got.Fields) != want.Fields || got.Types != want.Types {
			t.Errorf("the agent takes it as %+v, want %+v:\n%s", got, want.MapConfig, &stdout)
		}
	}
	for _, want := range []string{"  # settings is not shared (settings).\n  # Question: nothing changed.\n", "  # drops is not shared (statistics).\n"} {
		if !strings.Contains(stdout.String(), want) {
			t.Errorf("stdout lacks %q:\n%s", want, &stdout)
		}
	}
	if !strings.Contains(stderr.String(), "3 open questions") {
		t.Errorf("stderr: %s", &stderr)
	}

	// Each line that is left to the user works once its # is removed.
	f = config.ParseFile("suggested.yaml", regexp.MustCompile(`(?m)^( *)#(\S|  )`).ReplaceAll(stdout.Bytes(), []byte("$1$2")))
	var flags []string
	for _, s := range f.Settings {
		flags = append(flags, s.Flag)
	}
	if got := strings.Join(slices.Compact(flags), " "); len(f.Faults) > 0 || len(f.Maps) != 5 || f.Maps[2].Timer != 2*time.Hour || got != "join keyring local" {
		t.Errorf("uncommented, the file has %s, maps %+v, faults %v:\n%s", got, f.Maps, f.Faults, &stdout)
	}
}

// TestSuggestOffers: the agent takes each item that suggest leaves as a comment.
func TestSuggestOffers(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinSpec(t, dir+"/queue", &ebpf.MapSpec{Type: ebpf.Queue, ValueSize: 4, MaxEntries: 8})
	pinSpec(t, dir+"/percpu", &ebpf.MapSpec{Type: ebpf.PerCPUHash, KeySize: 4, ValueSize: 8, MaxEntries: 8})
	array := &ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 8}
	pinSpec(t, dir+"/outer", &ebpf.MapSpec{Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 1, InnerMap: array,
		Contents: []ebpf.MapKV{{Key: uint32(0), Value: pinSpec(t, need.BPFFS(t)+"/inner", array)}}})
	text := regexp.MustCompile(`(?m)^  #(-|  )`).ReplaceAllString(invoke(t, nil, "suggest", dir, "--for", "10ms").stdout, "  $1")
	r := invoke(t, nil, "agent", "--check", "--node", "n", "--capture", "scan", "--bind", freePort(t), "--http=", "--config", writeFile(t, text, 0o600))
	if r.code != exitOK {
		t.Errorf("%s\n%s", r.stderr, text)
	}
}

// TestSuggestByID: the file has no ID as a target, so it does not warn of one.
func TestSuggestByID(t *testing.T) {
	var stdout bytes.Buffer
	printProposals(newCall("suggest", nil, &stdout, io.Discard), fake.NewKernel(nil), []advisor.Proposal{
		{Shared: true, Questions: []string{advisor.TargetIsID}, MapConfig: node.MapConfig{Name: "flows", Target: "id:7"}}})
	if strings.Contains(stdout.String(), "reboot") {
		t.Error(&stdout)
	}
}

// TestSuggestTargets: a directory needs no slash, and no target in the file is a map's ID, which differs from host to host.
func TestSuggestTargets(t *testing.T) {
	directory := t.TempDir()
	kernel := fake.NewKernel(nil)
	var ids []string
	for i, name := range []string{"flows", "twice", "twice"} {
		target := fmt.Sprint(directory, "/", i)
		kernel.AddMap(mapwatch.Shape{Target: target, Name: name})
		d, err := kernel.Describe(target)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, fmt.Sprint("id:", d.ID))
	}
	var stdout bytes.Buffer
	c := newCall("suggest", nil, &stdout, io.Discard)
	if err := c.parse([]string{directory, "--for", "10ms"}); err != nil {
		t.Fatal(err)
	}
	if err := suggest(t.Context(), c, kernel, hosttest.View(), c.flags.Args()); err != nil || strings.Count(stdout.String(), "target: "+directory) != 3 {
		t.Errorf("%v:\n%s", err, &stdout)
	}

	stdout.Reset()
	printProposals(c, namedMaps{kernel, map[string]string{ids[0]: directory + "/0", "name:flows": directory + "/0", ids[1]: directory + "/1"}}, []advisor.Proposal{
		{Shared: true, MapConfig: node.MapConfig{Name: "flows", Target: ids[0], MapOptions: node.MapOptions{Free: ids[1] + "=key[0:2]"}}},
		{Shared: true, MapConfig: node.MapConfig{Name: "twice", Target: ids[1]}}})
	f := config.ParseFile("suggested.yaml", stdout.Bytes())
	if len(f.Faults) > 0 || f.Maps[0].Target != "name:flows" || !strings.HasPrefix(f.Maps[0].Free, "/sys/fs/bpf/twice=") || f.Maps[1].Target != "/sys/fs/bpf/twice" ||
		!strings.Contains(stdout.String(), "bpftool map pin id "+ids[1][len("id:"):]+" /sys/fs/bpf/twice\n") {
		t.Errorf("maps %+v, faults %v:\n%s", f.Maps, f.Faults, &stdout)
	}
}

// namedMaps is a kernel in which IDs and unique names lead to pinned maps.
type namedMaps struct {
	mapwatch.Kernel
	pins map[string]string
}

func (k namedMaps) Open(target string) (mapwatch.Map, error) { return k.Kernel.Open(k.pins[target]) }

func (k namedMaps) Describe(target string) (mapwatch.Description, error) {
	return k.Kernel.Describe(k.pins[target])
}

// The choice for a counter stands above the fields, and no question about a counter or about tokens
// offers the kind same, which would lose their changes.
func TestSectionOfCounters(t *testing.T) {
	p := advisor.Proposal{Shared: true, Because: map[string]string{"fields": "value.bytes seems to be a counter"},
		Questions: []string{"in this map, value.hits seems to be a counter: write 'value.hits: count up'", "in this map, value.level goes up and down. Hosts cannot share a token bucket"}}
	p.Name, p.Target, p.Advice.Fields = "m", "/sys/fs/bpf/m", []sample.Advised{{Field: schema.Field{Name: "value.bytes", Kind: schema.Local}, Sure: true}}
	if text := mapSection(p); strings.Contains(text, "same") || !strings.Contains(text, "# value.bytes seems to be a counter.\n    fields:\n") {
		t.Errorf("the section is\n%s", text)
	}
}
