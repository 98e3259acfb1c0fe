package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestProfileFileLocal checks that a pattern warns only about the pins that its profile does not
// mention.
func TestProfileFileLocal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const dir = "/sys/fs/bpf/nat/"
		config, kernel, _ := nodetest.New(t, 1, simnet.Link{}).Prepare(0, mapwatch.Shape{})
		for _, name := range []string{"flows", "flow_stats", "other"} {
			kernel.AddMap(mapwatch.Shape{Target: dir + name})
		}
		config.Maps = []node.MapConfig{{Target: dir + "*", MapOptions: node.MapOptions{Profile: "nat.yaml", ProfileText: "{local: [flow*], maps: [{name: flows}]}"}}}
		n, err := node.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if skipped, intended := n.SkippedPins(); len(skipped) != 2 || !intended[dir+"flow_stats"] || intended[dir+"other"] {
			t.Errorf("skipped %q, on purpose %v", skipped, intended)
		}
	})
}

// TestProfileFileReload checks that each edit of a profile file takes effect at the next Reload.
// Here an author corrects a timeout that a rehearsal has questioned.
func TestProfileFileReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		file := filepath.Join(t.TempDir(), "nat.yaml")
		edit := func(kind, timeout string) {
			text := "maps: [{name: flows, fields: {'value[0:8]': " + kind + "}, options: {idle-timeout: " + timeout + "}}]"
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		edit("time", "6s")
		for _, n := range []*nodetest.Host{a, b} {
			n.Reconfigure(t, func(c *node.Config) { c.Maps[0].Profile = file })
		}
		nodetest.Pass(10 * time.Second)
		a.Write(t, 1, 1<<32) // In either byte order, this time is just after the boot.
		for _, step := range []struct {
			kind, timeout string
			err           error
			asks          bool
		}{{"time", "soon", node.ErrConfig, true}, {"time", "2h", nil, false}, {"time", "6s", nil, true}, {"time deadline", "6s", nil, false}} {
			edit(step.kind, step.timeout)
			if err := b.Reload(t.Context(), b.Node.Config()); !errors.Is(err, step.err) {
				t.Fatalf("%+v: %v", step, err)
			}
			nodetest.Pass(30 * time.Second)
			all, err := b.Rehearse(t.Context(), "")
			if err != nil || len(all) != 1 || slices.ContainsFunc(all[0].Questions, func(q node.Question) bool { return q.Kind == status.QuestionIdle }) != step.asks {
				t.Errorf("%+v: %+v, %v", step, all, err)
			}
		}
	})
}

// TestProfile checks that a profile gives a map its fields, also through a pattern, and that fields
// in the configuration take precedence.
func TestProfile(t *testing.T) {
	const placed = "value[24:32]: time\nvalue[16:24]: time\n" // dl_start, ul_start
	for _, c := range []struct {
		name   string
		config node.MapConfig
		fields string
	}{
		{"by the name in the cluster", node.MapConfig{Name: "qer_map", Target: "id:7"}, placed},
		{"by the pin", node.MapConfig{Name: "limits", Target: "/sys/fs/bpf/qer_map"}, placed},
		{"by the name in the kernel", node.MapConfig{Name: "limits", Target: "name:qer_map"}, placed},
		{"without fields", node.MapConfig{Name: "far_map", Target: "id:7"}, ""},
		{"with other fields", node.MapConfig{Name: "qer_map", Target: "id:7", MapOptions: node.MapOptions{Fields: "value[0:8]: local\n"}}, "value[0:8]: local\n"},
	} {
		c.config.Profile = "eupf"
		if got, err := option.WithProfile(c.config); err != nil || got.Fields != c.fields {
			t.Errorf("%s: fields %q, %v; want %q", c.name, got.Fields, err, c.fields)
		}
	}
	config := node.DefaultConfig()
	config.Node, config.Maps = "a", []node.MapConfig{{Name: "flows", Target: "id:7", MapOptions: node.MapOptions{Profile: "eupf"}}}
	var fault node.Fault
	if err := config.Validate(); !errors.As(err, &fault) || fault.Option != "profile" || !strings.Contains(err.Error(), "it has qer_map") {
		t.Errorf("a map that the profile does not know: %v", err)
	}

	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		config, kernel, _ := r.Prepare(0, mapwatch.Shape{})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/upf/qer_map", Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 32})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/upf/far_map", Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 20})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/upf/other", KeyBytes: 4, ValueBytes: 20})
		config.Maps = []node.MapConfig{{Target: "/sys/fs/bpf/upf/*", MapOptions: node.MapOptions{Profile: "eupf"}}}
		n, err := node.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		fields := make(map[string]string)
		for _, b := range n.Bindings() {
			fields[b.Name] = b.Fields
		}
		if len(fields) != 2 || fields["qer_map"] != placed || fields["far_map"] != "" {
			t.Errorf("the pattern stands for %q", fields)
		}
		skipped, _ := n.SkippedPins()
		if why := skipped["/sys/fs/bpf/upf/other"]; !strings.Contains(why, "profile eupf knows no map other") {
			t.Errorf("the other map was skipped because %q", why)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		config, _, _ := r.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: 40})
		config.Maps[0].Name, config.Maps[0].Profile = "qer_map", "eupf"
		if _, err := node.New(config); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "its values have 40 bytes") {
			t.Errorf("a map with other values: %v", err)
		}
		time.Sleep(time.Second)
	})
}
