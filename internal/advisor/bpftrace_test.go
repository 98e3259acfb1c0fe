package advisor

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestBpftrace checks that suggest proposes the profile for the maps that add up, and that an agent
// with the profile holds all others back. The uses are those of bpftrace 0.17's programs.
func TestBpftrace(t *testing.T) {
	count := usesOf(firstWord, code.Adds)
	for script, test := range map[string]struct {
		mapType string
		uses    []code.Use
		addsUp  bool
	}{
		"@x[k] = count()":               {mapwatch.TypePerCPUHash, count, true},
		"@x = count()":                  {mapwatch.TypePerCPUArray, count, true},
		"@x = sum(nsecs - @start[tid])": {mapwatch.TypePerCPUHash, usesOf(firstWord, code.Adds), true},
		"@x = sum(-1)":                  {mapwatch.TypePerCPUHash, usesOf(firstWord, code.Subtracts), false},
		"@x = max(n)":                   {mapwatch.TypePerCPUHash, usesOf(firstWord, code.StoresOther, code.Reads), false},
		"@x[nsecs] = count()":           {mapwatch.TypePerCPUHash, slices.Concat(count, usesOf(code.Member{Key: true, Bytes: 8}, code.StoresClock)), false},
		"no program yet":                {mapwatch.TypePerCPUHash, nil, false},
	} {
		t.Run(script, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				shape := mapwatch.Shape{Target: "/bpf/AT_x", Name: "AT_x", Type: test.mapType, KeyBytes: 8, ValueBytes: 8, CPUs: 2}
				if shape.IsArray() {
					shape.KeyBytes = 4
					shape.MaxEntries = 1
				}
				kernel := fake.NewKernel(nil)
				kernel.AddMap(shape).SetUses(test.uses...)
				p := suggestAll(t, kernel)[0]
				if p.Shared != test.addsUp || (p.Profile == "bpftrace") != test.addsUp || p.Unconfirmed {
					t.Errorf("suggest proposes %+v", p)
				}

				c, err := option.WithProfile(option.MapConfig{Name: "x", Target: "name:AT_x", MapOptions: option.MapOptions{Profile: "bpftrace"}})
				if err != nil {
					t.Fatal(err)
				}
				m := typedMap{shape: shape}
				if f, held := Hold(m, option.Parse(c), Prove(m, "", test.uses)); held == test.addsUp {
					t.Errorf("held back: %t, %s", held, f.Evidence)
				}
			})
		})
	}
}
