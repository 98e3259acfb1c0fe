package node_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// replacingPair is two members that have the keys 0 to 99. b has no hooks, and a loader replaces its map.
type replacingPair struct {
	a       *nodetest.Member
	b       *nodetest.Host
	replace func(mapwatch.Shape)
	log     *bytes.Buffer // log is that of b.
}

// forEachTarget runs f with a replacingPair for each kind of target that a loader can replace.
func forEachTarget(t *testing.T, f func(*testing.T, replacingPair)) {
	for kind, target := range map[string]string{"pin": nodetest.Pin, "dev": "dev:eth0/flows", "name": "name:flows"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				p := replacingPair{a: r.Add(), b: r.PrepareHost(1), log: new(bytes.Buffer)}
				p.b.Config.Logger = slog.New(slog.NewTextHandler(p.log, nil))
				p.replace = func(shape mapwatch.Shape) {
					shape.Name = "flows"
					shape.Target = nodetest.Pin
					p.b.Map = p.b.Kernel.AddMap(shape)
					p.b.Kernel.Attach("eth0", p.b.Map)
				}
				p.replace(mapwatch.Shape{})
				p.b.Config.Capture = mapwatch.ModeScan
				p.b.Config.ScanInterval = time.Hour // Only the last read can find the changes.
				p.b.Config.Maps = []node.MapConfig{{Name: "flows", Target: target}}
				p.b.Up()
				for key := range 100 {
					p.a.Write(t, key, key)
				}
				r.Converge(t, 10*time.Second)
				nodetest.Pass(10 * time.Second)
				f(t, p)
			})
		})
	}
}

// want checks that both kernel maps have that many elements, and these values among them.
func (p replacingPair) want(t *testing.T, elements int, values map[int]int) {
	t.Helper()
	nodetest.Pass(20 * time.Second)
	for _, m := range []*nodetest.Member{p.a, p.b.Member} {
		if m.Map.Len() != elements {
			t.Errorf("%s has %d elements, want %d", m.Addr, m.Map.Len(), elements)
		}
		for key, value := range values {
			if got, _ := m.Map.Get(nodetest.Number(key)); !bytes.Equal(got, nodetest.Number(value)) {
				t.Errorf("%s has %x at key %d, want %d", m.Addr, got, key, value)
			}
		}
	}
}

// TestLastChangesOfReplacedMap checks that an insert, an update and a delete just before a loader
// replaces the map reach all hosts.
func TestLastChangesOfReplacedMap(t *testing.T) {
	forEachTarget(t, func(t *testing.T, p replacingPair) {
		p.b.Write(t, 500, 500)
		p.b.Write(t, 1, 11)
		p.b.RemoveKeys(t, 2, 4)
		p.replace(mapwatch.Shape{})
		p.want(t, 99, map[int]int{500: 500, 1: 11})
	})
}

// TestShortLivedMap checks that the keys of a map reach all hosts, although a loader replaces that
// map before its first scan.
func TestShortLivedMap(t *testing.T) {
	forEachTarget(t, func(t *testing.T, p replacingPair) {
		values := make(map[int]int)
		for key := 500; key < 504; key++ {
			p.replace(mapwatch.Shape{})
			p.b.Write(t, key, key)
			values[key] = key
			nodetest.Pass(1500 * time.Millisecond)
		}
		p.replace(mapwatch.Shape{})
		p.want(t, 104, values)
	})
}

// TestRoutineRestartOfLoader checks that the log has advice only for a loader that could keep its pin.
func TestRoutineRestartOfLoader(t *testing.T) {
	forEachTarget(t, func(t *testing.T, p replacingPair) {
		p.replace(mapwatch.Shape{})
		p.want(t, 100, nil)
		isPinned := p.b.Config.Maps[0].Target == nodetest.Pin
		p.b.Down(false)
		log := p.log.String()
		if strings.Contains(log, "stop replacing the map") != isPinned || strings.Contains(log, "no program uses") {
			t.Errorf("the log is:\n%s", log)
		}
	})
}

// TestEmptiedOldMap checks that the last read deletes nothing if a loader empties the map that it
// has replaced, however fast, and although another host goes on writing.
func TestEmptiedOldMap(t *testing.T) {
	for _, pause := range []time.Duration{0, 10 * time.Millisecond, 50 * time.Millisecond} {
		t.Run(fmt.Sprint(pause), func(t *testing.T) {
			forEachTarget(t, func(t *testing.T, p replacingPair) {
				old := p.b.Map
				p.replace(mapwatch.Shape{})
				for key := range 100 {
					_ = old.Remove(nodetest.Number(key), 0) // The kernel frees the map once the agent has closed it.
					nodetest.Pass(pause)
				}
				p.a.Write(t, 500, 500)
				p.want(t, 101, map[int]int{0: 0, 500: 500})
			})
		})
	}
}

// TestEmptiedMapOfOldLayout is TestEmptiedOldMap for a loader that changes the layout.
func TestEmptiedMapOfOldLayout(t *testing.T) {
	forEachTarget(t, func(t *testing.T, p replacingPair) {
		p.b.RemoveKeys(t, 0, 100)
		p.b.Write(t, 500, 500)
		p.replace(mapwatch.Shape{ValueBytes: 16})
		nodetest.Pass(20 * time.Second)
		if n := p.a.Map.Len(); n != 101 {
			t.Errorf("the host with the old layout has %d elements, want 101", n)
		}
	})
}

// TestLastCountsOfReplacedMap checks that the counts from just before a replacement add to the sum
// exactly once, with hooks, and whether or not the loader copies them.
func TestLastCountsOfReplacedMap(t *testing.T) {
	for loader, found := range map[string]uint64{"fresh": 0, "copies": 907, "": 907} {
		t.Run(loader, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startWithLoader(t, mapwatch.TypeHash, plainFields, loader)
				countIn(t, hosts[1], client, 7)
				load(t, hosts[1], found)
				hosts.wantBoth(t, "in the new map", 907, 0)
			})
		})
	}
}
