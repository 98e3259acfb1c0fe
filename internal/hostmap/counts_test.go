package hostmap

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Count fields that do not suit the map are refused, and the error names the remedy.
func TestCheckCounters(t *testing.T) {
	perCPU, plain := mapwatch.Shape{Type: mapwatch.TypePerCPUHash, CPUs: 2}, mapwatch.Shape{Type: mapwatch.TypeHash}
	for _, test := range []struct {
		shape    mapwatch.Shape
		options  option.MapOptions
		counters int
		want     string // a substring of the error
	}{
		{plain, option.MapOptions{}, mapwatch.CountersLimit, ""},
		{plain, option.MapOptions{}, mapwatch.CountersLimit + 1, "at most 16"},
		{plain, option.MapOptions{Into: "/sys/fs/bpf/into"}, 1, "make them local"},
		{perCPU, option.MapOptions{PerCPU: option.PerCPUSum}, 1, ""},
		{perCPU, option.MapOptions{PerCPU: option.PerCPUSum}, 0, "say which these are"},
		{perCPU, option.MapOptions{PerCPU: option.PerCPUSame}, 1, "make them local, or write percpu=sum"},
		{perCPU, option.MapOptions{PerCPU: option.PerCPUAny}, 0, ""},
	} {
		err := checkCounters(option.MapConfig{MapOptions: test.options}, test.counters, test.shape)
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%d counters in %s with %+v: %v, want %q", test.counters, test.shape.Type, test.options, err, test.want)
		}
	}
}
