package agent

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/mapgossip/mapgossip/mapwatch"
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
	million := []mapwatch.Shape{{KeyBytes: 16, ValueBytes: 64, MaxEntries: 1_000_000}}
	if text := memoryWarning(128<<20, million); !strings.Contains(text, "about 307 MiB") || !strings.Contains(text, "is 128 MiB") {
		t.Errorf("the warning is %q", text)
	}
	if text := memoryWarning(512<<20, million) + memoryWarning(0, million); text != "" {
		t.Errorf("maps that fit get the warning %q", text)
	}
}
