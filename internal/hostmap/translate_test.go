package hostmap

import (
	"bytes"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestInitialInArray checks that "local initial" fills an array element only if the element is new
// to this host.
func TestInitialInArray(t *testing.T) {
	const none, entry = "\x00\x00\x00\x00", "stat" + "init" + "your" + "\x07\x00\x00\x00"
	index := []byte{3, 0, 0, 0}
	for name, test := range map[string]struct{ before, want string }{
		"zeros":             {none + none + none + none, "stat" + "init" + none + none},
		"only counts":       {none + none + none + "1234", "stat" + "init" + none + "1234"},
		"own initial bytes": {none + "mine" + none + none, "stat" + "mine" + none + none},
		"own local bytes":   {none + none + "mine" + none, "stat" + none + "mine" + none},
		"an older value":    {"old." + none + none + none, "stat" + none + none + none},
	} {
		for mapType, perCPU := range map[string]option.PerCPU{mapwatch.TypeArray: "", mapwatch.TypePerCPUArray: option.PerCPUSum} {
			t.Run(name+" in "+mapType, func(t *testing.T) {
				kernel := fake.NewKernel(nil)
				program := kernel.AddMap(mapwatch.Shape{Target: pin, Type: mapType, KeyBytes: 4, ValueBytes: 16, MaxEntries: 4})
				shape := program.Shape()
				last := max(shape.CPUs, 1) - 1
				if err := program.Write(index, []byte(test.before), uint32(last)); err != nil {
					t.Fatal(err)
				}
				fields := "value[4:8]: local initial\nvalue[8:12]: local\nvalue[12:16]: count"
				_, _, m := open(t, kernel, option.MapOptions{Fields: fields, PerCPU: perCPU})
				ops := []mapwatch.Op{{Key: index, Value: []byte(entry)}}
				m.Apply(ops)
				element, _ := program.Get(index)
				if got := shape.Slot(element, last); ops[0].Err != nil || string(got) != test.want {
					t.Errorf("the element is %q, want %q: %v", got, test.want, ops[0].Err)
				}
				filled := test.want[4:8] == "init"
				if got := shape.Slot(element, 0); bytes.Contains(got, []byte("init")) != filled {
					t.Errorf("the first CPU has %q", got)
				}
			})
		}
	}
}
