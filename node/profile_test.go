package node

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestProfile: a profile gives a map its fields, also by way of a pattern, and those that the
// configuration has win.
func TestProfile(t *testing.T) {
	const placed = "value[24:32]: time\nvalue[16:24]: time\n" // dl_start, ul_start
	for _, c := range []struct {
		name   string
		config MapConfig
		fields string
	}{
		{"by the name in the cluster", MapConfig{Name: "qer_map", Target: "id:7"}, placed},
		{"by the pin", MapConfig{Name: "limits", Target: "/sys/fs/bpf/qer_map"}, placed},
		{"by the name in the kernel", MapConfig{Name: "limits", Target: "name:qer_map"}, placed},
		{"without fields", MapConfig{Name: "far_map", Target: "id:7"}, ""},
		{"with other fields", MapConfig{Name: "qer_map", Target: "id:7", MapOptions: MapOptions{Fields: "value[0:8]: local\n"}}, "value[0:8]: local\n"},
	} {
		c.config.Profile = "eupf"
		if got, err := option.WithProfile(c.config); err != nil || got.Fields != c.fields {
			t.Errorf("%s: fields %q, %v; want %q", c.name, got.Fields, err, c.fields)
		}
	}
	config := DefaultConfig()
	config.Node, config.Maps = "a", []MapConfig{{Name: "flows", Target: "id:7", MapOptions: MapOptions{Profile: "eupf"}}}
	var fault Fault
	if err := config.Validate(); !errors.As(err, &fault) || fault.Option != "profile" || !strings.Contains(err.Error(), "it has qer_map") {
		t.Errorf("a map that the profile does not know: %v", err)
	}

	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		config, kernel, _ := r.prepare(0, mapwatch.Shape{})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/upf/qer_map", Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 32})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/upf/far_map", Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 20})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/upf/other", KeyBytes: 4, ValueBytes: 20})
		config.Maps = []MapConfig{{Target: "/sys/fs/bpf/upf/*", MapOptions: MapOptions{Profile: "eupf"}}}
		n, err := New(config)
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
		skipped, _ := n.LeftOut()
		if why := skipped["/sys/fs/bpf/upf/other"]; !strings.Contains(why, "profile eupf knows no map other") {
			t.Errorf("the other map was skipped because %q", why)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		config, _, _ := r.prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: 40})
		config.Maps[0].Name, config.Maps[0].Profile = "qer_map", "eupf"
		if _, err := New(config); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "its values have 40 bytes") {
			t.Errorf("a map with other values: %v", err)
		}
		time.Sleep(time.Second)
	})
}
