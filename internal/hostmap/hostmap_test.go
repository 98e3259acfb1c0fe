package hostmap

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

const pin, otherPin = "/sys/fs/bpf/flows", "/sys/fs/bpf/fallback"

var key = []byte("a key...")

// open opens the map at pin.
func open(t *testing.T, kernel mapwatch.Kernel, options option.MapOptions) (*Opener, option.Parsed, Map) {
	t.Helper()
	facts := func(bool) (option.HostFacts, error) { return option.HostFacts{}, nil }
	o := &Opener{Kernel: kernel, View: host.NewView(facts, time.Now), Member: "self"}
	c := option.Parse(option.MapConfig{Name: "flows", Target: pin, MapOptions: options})
	m, err := o.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return o, c, m
}

func apply(t *testing.T, m Map, value []byte) {
	t.Helper()
	ops := []mapwatch.Op{{Key: key, Value: value}}
	if m.Apply(ops); ops[0].Err != nil {
		t.Fatal(ops[0].Err)
	}
}

func TestAWriteKeepsLocalFields(t *testing.T) {
	kernel := fake.NewKernel(nil)
	program := kernel.AddMap(mapwatch.Shape{Target: pin})
	if err := program.Write(key, []byte("old.mine"), 0); err != nil {
		t.Fatal(err)
	}
	_, _, m := open(t, kernel, option.MapOptions{Fields: "value[4:8]: local"})
	apply(t, m, []byte("new.your"))
	if got := program.Content()[string(key)]; got != "new.mine" {
		t.Errorf("the element is %q", got)
	}
}

func TestIntoGetsWhatTheWatchedMapLacks(t *testing.T) {
	kernel := fake.NewKernel(nil)
	watched := kernel.AddMap(mapwatch.Shape{Target: pin, Type: mapwatch.TypeLRUHash})
	fallback := kernel.AddMap(mapwatch.Shape{Target: otherPin})
	_, _, m := open(t, kernel, option.MapOptions{Into: otherPin})
	value := []byte("a value.")
	apply(t, m, value)
	if len(watched.Content()) != 0 || fallback.Content()[string(key)] != string(value) {
		t.Errorf("the watched map has %q, and the other one %q", watched.Content(), fallback.Content())
	}
	if found := m.Unlisted(key, value); !bytes.Equal(found.Value, value) || len(m.IDs()) != 2 || len(m.Watched()) != 1 {
		t.Errorf("programs find %+v in the maps %v", found, m.IDs())
	}
}

func TestSuccessorFollowsThePin(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: pin})
	o, c, m := open(t, kernel, option.MapOptions{})
	if next, err := o.Successor(c, m); next != nil || err != nil {
		t.Fatalf("before another map is pinned: %v, %v", next, err)
	}
	pinned := kernel.AddMap(mapwatch.Shape{Target: pin})
	next, err := o.Successor(c, m)
	if next == nil || next.Shape().ID != pinned.Shape().ID || !errors.Is(err, mapwatch.ErrGone) {
		t.Fatalf("after another map is pinned: %v, %v", next, err)
	}
	next.Close()
}
