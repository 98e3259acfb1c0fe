package hostmap

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

const coreMaps, coreEntries = 70, 40

// cores is a kernel with a map for each core and a fallback map. It counts lookups.
type cores struct {
	mapwatch.Kernel
	t       *testing.T
	own     []*fake.Map
	m       Map
	lookups int
}

type countedMap struct {
	mapwatch.Map
	lookups *int
}

func (m countedMap) Lookup(key []byte) ([]byte, error) {
	*m.lookups++
	return m.Map.Lookup(key)
}

func (c *cores) Open(target string) (mapwatch.Map, error) {
	m, err := c.Kernel.Open(target)
	return countedMap{m, &c.lookups}, err
}

func newCores(t *testing.T) *cores {
	kernel := fake.NewKernel(nil)
	c := &cores{Kernel: kernel, t: t}
	for core := range coreMaps {
		c.own = append(c.own, kernel.AddMap(mapwatch.Shape{Target: fmt.Sprint("/core", core), Type: mapwatch.TypeLRUHash, MaxEntries: coreEntries}))
	}
	kernel.SetInner(pin, c.own...)
	kernel.AddMap(mapwatch.Shape{Target: otherPin, Type: mapwatch.TypeLRUHash, MaxEntries: coreEntries})
	var err error
	c.m, err = (&Opener{Kernel: c}).Open(option.Parse(option.MapConfig{Name: "flows", Target: pin + "/*", MapOptions: option.MapOptions{Into: otherPin}}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.m.Close() })
	return c
}

func flowKey(flow int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(flow)) }

func (c *cores) insert(flow int) {
	if err := c.own[flow%coreMaps].Write(flowKey(flow), []byte("an older"), 0); err != nil {
		c.t.Fatal(err)
	}
}

// scan scans the map and calls meanwhile for each chunk. An error from meanwhile aborts the scan.
func (c *cores) scan(meanwhile func() error) {
	_ = c.m.Scan(c.t.Context(), func(_, _ []byte, _ int) error { return meanwhile() })
}

// wantOverwritten fails unless an entry replaces the copy of a flow.
func (c *cores) wantOverwritten(flow int) {
	c.t.Helper()
	c.m.Apply([]mapwatch.Op{{Key: flowKey(flow), Value: []byte("a newer.")}})
	if got, _ := c.own[flow%coreMaps].Get(flowKey(flow)); string(got) != "a newer." {
		c.t.Fatalf("flow %d is %q", flow, got)
	}
}

// A write finds the older copy of its key without a lookup in every map, however often the maps
// overflow.
func TestWritesVisitFewMaps(t *testing.T) {
	const flows = coreMaps * coreEntries / 2
	c := newCores(t)
	for round := range 12 {
		for flow := range flows {
			c.insert(round*flows + flow)
		}
		c.scan(func() error { return nil })
		c.lookups = 0
		for flow := range flows {
			c.wantOverwritten(round*flows + flow)
		}
		if c.lookups > 3*flows {
			t.Fatalf("round %d: %d lookups for %d writes", round, c.lookups, flows)
		}
	}
}

// A copy must still be found after an aborted scan, and when it is inserted into a map that the
// scan has already read.
func TestSightingsLoseNoCopy(t *testing.T) {
	c := newCores(t)
	c.insert(1)
	c.insert(2)
	c.scan(func() error { return errors.New("aborted") })
	c.wantOverwritten(2)
	c.scan(func() error {
		c.insert(0)
		Sighted(c.m, 0, flowKey(0), 1)
		return nil
	})
	c.wantOverwritten(0)
}
