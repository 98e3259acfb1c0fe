package hostmap

import (
	"errors"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

type kernelWithCPUs struct {
	mapwatch.Kernel
	cpus mapwatch.CPUs
}

func (k kernelWithCPUs) CPUs() mapwatch.CPUs { return k.cpus }

func TestCapacity(t *testing.T) {
	lists := mapwatch.Shape{MaxEntries: 8000, ListEntries: 1000}
	for name, c := range map[string]struct {
		shape              mapwatch.Shape
		online, reachable  int
		err                error
		elements, writable int
		remedy             string
	}{
		"a common list":         {mapwatch.Shape{MaxEntries: 8000}, 4, 1, nil, 8000, 8000, ""},
		"all CPUs":              {lists, 8, 8, nil, 8000, 8000, ""},
		"offline CPUs":          {lists, 4, 4, nil, 4000, 4000, "only 4 of them are online"},
		"a cpuset":              {lists, 4, 2, nil, 4000, 2000, "cpuset"},
		"a system call filter":  {lists, 8, 1, errors.ErrUnsupported, 8000, 1000, "SystemCallFilter="},
		"maps of several sizes": {mapwatch.Shape{MaxEntries: 20_000, ListEntries: 1000}, 4, 4, nil, 20_000, 4000, "online"},
	} {
		got := CapacityOf(c.shape, kernelWithCPUs{cpus: mapwatch.CPUs{Possible: 8, Online: c.online, Reachable: c.reachable, Err: c.err}})
		if got.Elements != c.elements || got.Writable != c.writable || !strings.Contains(got.Reason, c.remedy) || (got.Reason == "") != (c.remedy == "") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
