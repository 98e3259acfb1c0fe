package main

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// TestSuggest: a map with times of this host gets a field for them, as a part of a configuration
// file that the agent takes.
func TestSuggest(t *testing.T) {
	kernel := fake.NewKernel(nil)
	m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/conntrack", ValueBytes: 16})
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		t.Fatal(err)
	}
	fill := func(n int) {
		for i := range uint64(n) {
			value := binary.NativeEndian.AppendUint64(nil, i*0x9e3779b97f4a7c15)
			value = binary.NativeEndian.AppendUint64(value, uint64(now.Nano())-i*1e6)
			if err := m.Write(binary.NativeEndian.AppendUint64(nil, i), value, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, test := range []struct {
		elements int
		format   string
		stdout   string
		stderr   string
	}{
		{2, "table", `^# 2 elements and 0 changes of them seen\n# no byte was seen .*\nmaps:\n  - target: .*\n    # .*\n    deletes: newest\n$`, `mapgossip: 2 elements cannot prove anything: try again when the program has more\n`},
		{40, "table", `^# 40 elements .*\nmaps:\n  - target: /sys/fs/bpf/conntrack\n    fields:\n      # likely; .*\n      value\[8:16\]: time\n    # .*\n    deletes: newest\n$`, `nothing changed.*--for 1m`},
		{40, "json", `"name": "value\[8:16\]",\n      "kind": "time",\n      "sure": false,`, `^$`},
	} {
		fill(test.elements)
		var stdout, stderr bytes.Buffer
		c := newCall("suggest", nil, &stdout, &stderr)
		if err := c.parse([]string{"/sys/fs/bpf/conntrack", "--for", "10ms", "-o", test.format}); err != nil {
			t.Fatal(err)
		}
		if err := suggest(t.Context(), c, kernel, c.Args()); err != nil {
			t.Fatal(err)
		}
		if !regexp.MustCompile(test.stdout).Match(stdout.Bytes()) || !regexp.MustCompile(test.stderr).Match(stderr.Bytes()) {
			t.Errorf("%d elements, %s: stdout\n%s\nstderr\n%s", test.elements, test.format, &stdout, &stderr)
		}
		if test.format == "table" && test.elements == 40 {
			f := parseConfigFile("suggested.yaml", stdout.Bytes())
			if len(f.faults) > 0 || len(f.maps) != 1 || f.maps[0].Fields != "value[8:16]: time\n" {
				t.Errorf("the agent takes it as %+v, faults %v", f.maps, f.faults)
			}
		}
	}
}

// TestSuggestPerCPU: for the rules of xdp-filter, which counts packets above them, suggest finds the
// option and the field that its profile has.
func TestSuggestPerCPU(t *testing.T) { synctest.Test(t, suggestPerCPU) }

func suggestPerCPU(t *testing.T) {
	kernel := fake.NewKernel(nil)
	m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/filter_ipv4", Type: mapwatch.TypePerCPUHash, KeyBytes: 4})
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
	if err := c.parse([]string{"/sys/fs/bpf/filter_ipv4", "--for", "4s"}); err != nil {
		t.Fatal(err)
	}
	if err := suggest(t.Context(), c, kernel, c.Args()); err != nil {
		t.Fatal(err)
	}
	close(stop)
	<-stopped
	f := parseConfigFile("suggested.yaml", stdout.Bytes())
	if len(f.faults) > 0 || len(f.maps) != 1 || f.maps[0].PerCPU != "same" || f.maps[0].Fields != "value[0:8]: local bits 6-63\n" {
		t.Errorf("the agent takes it as %+v, faults %v:\n%s%s", f.maps, f.faults, &stdout, &stderr)
	}
	if f.maps[0].Deletes != node.DeletesNewest {
		t.Errorf("fields alone let other hosts delete what is in use: %s", &stdout)
	}
}

// TestSuggestMaps: the agent takes what suggest prints for several maps as it is.
func TestSuggestMaps(t *testing.T) {
	connections := advisor.Proposal{Shared: true, Why: "state", Withheld: map[string]string{"timer": "2h"}, Because: map[string]string{"refresh": "why"}, Questions: []string{"no element ended"},
		MapConfig: node.MapConfig{Name: "connections", Target: "/sys/fs/bpf/nat/connections", MapOptions: node.MapOptions{
			Fields: "value[0:8]: time", Apply: node.ApplyTakeover, IdleTimeout: time.Hour, Refresh: 15 * time.Second, Keeps: "reverse=value[8:14]+0x0000\nbindings=key[0:4]"}}}
	connections.Advice.Fields = []sample.Advised{{Field: schema.Field{Name: "value[0:8]", Kind: schema.Time}, Reason: "in 12 elements, changes set it", Sure: true}}
	reverse := advisor.Proposal{Shared: true, Questions: connections.Questions, MapConfig: node.MapConfig{Name: "reverse", Target: "name:reverse"}}
	bindings := advisor.Proposal{Shared: true, MapConfig: node.MapConfig{Name: "bindings", Target: "name:binding/*", MapOptions: node.MapOptions{PerCPU: node.PerCPUAny, Timer: 90 * time.Second, Types: "nat.o"}}}
	bindings.Fields = "value.packets: local"
	bindings.Advice.Fields = []sample.Advised{{Field: schema.Field{Name: "value.packets", Kind: schema.Local}}}
	settings := advisor.Proposal{Why: "settings", MapConfig: node.MapConfig{Name: "settings", Target: "/sys/fs/bpf/nat/settings"}}
	sweeper := bindings
	sweeper.Shared, sweeper.Unconfirmed = false, true
	drops := advisor.Proposal{Why: "statistics", MapConfig: node.MapConfig{Name: "drops", Target: "id:7"}}
	var stdout, stderr bytes.Buffer
	printProposals(newCall("suggest", nil, &stdout, &stderr), []advisor.Proposal{reverse, bindings, connections, settings, drops, sweeper})
	f := parseConfigFile("suggested.yaml", stdout.Bytes())
	if len(f.faults) > 0 || len(f.maps) != 3 {
		t.Fatalf("the agent takes it as %+v, faults %v:\n%s", f.maps, f.faults, &stdout)
	}
	for i, want := range []advisor.Proposal{reverse, bindings, connections} {
		if got := f.maps[i].MapConfig; got.Text() != want.Text() || got.Name != want.Name || got.Target != want.Target || strings.TrimSpace(got.Fields) != want.Fields || got.Types != want.Types {
			t.Errorf("the agent takes it as %+v, want %+v:\n%s", got, want.MapConfig, &stdout)
		}
	}
	if !strings.Contains(stdout.String(), "#   /sys/fs/bpf/nat/settings: settings\n#   id:7 (drops): statistics\n") || stderr.String() != "mapgossip: reverse, connections: no element ended\n" {
		t.Errorf("stdout\n%s\nstderr\n%s", &stdout, &stderr)
	}
}
