package hostmap

import (
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestOuterMapStaysWithItsLoader checks that name:NAME/* does not move to the inner maps of a second instance.
func TestOuterMapStaysWithItsLoader(t *testing.T) {
	var now time.Duration
	kernel := fake.NewKernel(func() int64 { return int64(now) })
	load := func(dir string) uint32 {
		inner := kernel.AddMap(mapwatch.Shape{Target: dir + "/inner"})
		kernel.SetInner(dir+"/flows", inner)
		return inner.Shape().ID
	}
	load("/first")
	o := &Opener{Kernel: kernel}
	c := option.Parse(option.MapConfig{Name: "flows", Target: "name:flows/*", MapOptions: option.MapOptions{Inner: option.InnerSame}})
	old, err := o.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	load("/second")
	for ; now < time.Minute; now += time.Second {
		if m, err := o.Successor(c, old); m != nil || err != nil {
			t.Fatalf("beside a second instance, there is a successor: %t, error %v", m != nil, err)
		}
	}
	kernel.Unpin("/first/flows")
	if m, err := o.Successor(c, old); m != nil || !errors.Is(err, mapwatch.ErrAmbiguous) {
		t.Fatalf("after the first instance's end, there is a successor: %t, error %v", m != nil, err)
	}
	want := load("/first")
	if m, err := o.Successor(c, old); m == nil || m.IDs()[0] != want {
		t.Errorf("after the first instance's restart, map %d is not the successor: %v", want, err)
	}
}
