package hostmap

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// bulkKernel is a fake kernel whose maps implement mapwatch.BulkReader.
type bulkKernel struct{ *fake.Kernel }

func (k bulkKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	return bulkMap{m}, err
}

type bulkMap struct{ mapwatch.Map }

func (m bulkMap) LookupAll(n int, key func(i int) []byte) [][]byte {
	values := make([][]byte, n)
	for i := range values {
		values[i], _ = m.Lookup(key(i)) // nil for a missing key
	}
	return values
}

func TestContentsOfEqualsContents(t *testing.T) {
	for _, options := range []option.MapOptions{{}, {Fields: "value[4:8]: local"}, {Fields: "value[0:4]: time s"}, {Only: "value[0:1] == 0x61"}} {
		kernel := fake.NewKernel(nil)
		program := kernel.AddMap(mapwatch.Shape{Target: pin})
		for key, value := range map[string]string{"first...": "a value.", "second..": "b value."} {
			if err := program.Write([]byte(key), []byte(value), 0); err != nil {
				t.Fatal(err)
			}
		}
		_, _, m := open(t, bulkKernel{kernel}, options)
		keys := []string{"first...", "missing.", "second.."}
		for i, got := range ContentsOf(m, keys) {
			if want, err := m.Contents([]byte(keys[i])); err != nil || !slices.EqualFunc(got, want, engine.Content.Equal) {
				t.Errorf("%q %q: key %q has %v, want %v, %v", options.Fields, options.Only, keys[i], got, want, err)
			}
		}
	}
}
