package node

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestGlobalsWarning checks that declaring the fields of a map of global variables, as local or as
// same, ends the warning in the log.
func TestGlobalsWarning(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/lb/lb_bss", Name: "lb.bss", Type: mapwatch.TypeArray, MaxEntries: 1})
	for fields, warns := range map[string]bool{"": true, "value[0:4]: local": false, "value: same": false} {
		var log strings.Builder
		bd, b := &binder{}, &binding{}
		bd.kernel, bd.log = kernel, slog.New(slog.NewTextHandler(&log, nil))
		b.Parsed = option.Parse(MapConfig{Target: "/sys/fs/bpf/lb/lb_bss", MapOptions: MapOptions{Fields: fields}})
		if bd.examineBound(b); strings.Contains(log.String(), "global variables") != warns {
			t.Errorf("fields %q: log %q", fields, &log)
		}
	}
}
