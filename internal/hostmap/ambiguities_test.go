package hostmap

import (
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

func TestAmbiguitiesOfPerCPUMaps(t *testing.T) {
	const hash, array = mapwatch.TypePerCPUHash, mapwatch.TypePerCPUArray
	for _, test := range []struct {
		mapType string
		fields  string
		refresh time.Duration
		byScan  bool
		want    string // a part of the only warning; empty for none
	}{
		{hash, "", 0, true, "all zeros"},
		{hash, "", 0, false, ""},
		{array, "", 0, true, ""},
		{hash, "value: time deadline", 0, true, ""},
		{hash, "value: time deadline", time.Minute, true, "latest deadline"},
		{array, "value: local bits 6-63", 0, false, "late store"},
		{array, "value: local initial", time.Minute, false, "first CPU"},
		{array, "value: local initial", 0, false, ""},
	} {
		kernel := fake.NewKernel(nil)
		kernel.AddMap(mapwatch.Shape{Target: pin, Type: test.mapType})
		_, _, m := open(t, kernel, option.MapOptions{PerCPU: option.PerCPUAny, Fields: test.fields, Refresh: test.refresh})
		got := Ambiguities(m, test.byScan)
		if len(got) != min(len(test.want), 1) || !strings.Contains(strings.Join(got, ""), test.want) {
			t.Errorf("%+v: %q", test, got)
		}
	}
}
