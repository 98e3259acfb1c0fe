package agent

import (
	"log/slog"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/mapgossip/mapgossip/internal/agent/sizing"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestMemoryLimitOfCgroups(t *testing.T) {
	for name, test := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no cgroups":  {nil, 0},
		"a container": {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "1000\n"}, 1000},
		"a slice with a lower limit": {map[string]string{"proc/self/cgroup": "0::/a.slice/b.service\n",
			"sys/fs/cgroup/a.slice/b.service/memory.max": "max\n", "sys/fs/cgroup/a.slice/memory.max": "2000\n"}, 2000},
		"a container of version 1": {map[string]string{"proc/self/cgroup": "5:cpu:/x\n4:memory:/kubepods/x\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "3000\n"}, 3000},
		"version 1 without a limit": {map[string]string{"proc/self/cgroup": "4:memory:/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n"}, 0},
	} {
		root := make(fstest.MapFS)
		for path, text := range test.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := memoryLimit(root); got != test.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, test.want)
		}
	}
}

func TestMemoryWarningCountsFullMaps(t *testing.T) {
	million := []sizing.Map{{Shape: mapwatch.Shape{KeyBytes: 16, ValueBytes: 64, MaxEntries: 1_000_000}}}
	if text := memoryWarning(128<<20, million); !strings.Contains(text, "about 307 MiB") || !strings.Contains(text, "is 128 MiB") {
		t.Errorf("the warning is %q", text)
	}
	if text := memoryWarning(512<<20, million) + memoryWarning(0, million); text != "" {
		t.Errorf("maps that fit get the warning %q", text)
	}
}

// A million elements of 4 + 8 bytes fit 256 MiB, unless their values are counters.
func TestMemoryWarningIncludesCounters(t *testing.T) {
	const limit = 256 << 20
	for _, test := range []struct{ mapType, configured, described, want string }{
		{mapwatch.TypeHash, "value[0:8]: local", "value[0:8] local", ""},
		{mapwatch.TypeHash, "value[0:8]: count", "value[0:8] count", "about 314 MiB"},
		{mapwatch.TypeHash, "value[0:4]: count\nvalue[4:8]: count", "value[0:4] count, value[4:8] count", "about 329 MiB"},
		{mapwatch.TypeLRUHash, "value[0:8]: count up", "value[0:8] count", "about 383 MiB"},
		{mapwatch.TypeHash, "value[0:4]: count since value[4:8]", "value[0:4] count since [4:8], value[4:8] local", "about 806 MiB"},
	} {
		fields, err := schema.ParseFields(test.configured)
		if err != nil {
			t.Fatal(err)
		}
		shape := mapwatch.Shape{Type: test.mapType, KeyBytes: 4, ValueBytes: 8, MaxEntries: 1_000_000}
		atStart := memoryWarning(limit, []sizing.Map{configuredSize(shape, fields)})
		if !strings.Contains(atStart, test.want) || (atStart == "") != (test.want == "") {
			t.Errorf("%s: the warning at the start is %q, want %q", test.configured, atStart, test.want)
		}

		w := memoryWatch{limit: limit, board: finding.NewBoard(slog.New(slog.DiscardHandler))}
		w.checkStatus(node.Status{Maps: []status.MapStatus{{Type: shape.Type, KeyBytes: shape.KeyBytes,
			ValueBytes: shape.ValueBytes, MaxEntries: shape.MaxEntries, Fields: test.described}}})
		later := ""
		for _, f := range w.board.List() {
			later += f.Evidence
		}
		if later != atStart {
			t.Errorf("%s: the warning about the status is %q, want %q", test.configured, later, atStart)
		}
	}
}
