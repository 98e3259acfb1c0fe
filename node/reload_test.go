package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const otherPin = "/sys/fs/bpf/other"

func equalMaps(a, b *fake.Map, keys int) func() bool {
	return func() bool {
		x, y := a.Content(), b.Content()
		for k, v := range x {
			if y[k] != v {
				return false
			}
		}
		return len(x) == len(y) && len(x) == keys
	}
}

// TestReloadMaps adds and removes a map on running members, while programs keep writing a second map. The second map must lose
// nothing, and must still collect its tombstones.
func TestReloadMaps(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartForgetfulHost(0), r.StartForgetfulHost(1)
		other := node.MapConfig{Name: "other", Target: otherPin}
		am, bm := a.Kernel.AddMap(mapwatch.Shape{Target: otherPin}), b.Kernel.AddMap(mapwatch.Shape{Target: otherPin})
		nodetest.Pass(5 * time.Second)
		keys := 0
		write := func() {
			for range 50 {
				a.Write(t, keys, keys)
				b.Write(t, 1e6+keys, keys)
				keys++
				nodetest.Pass(time.Millisecond)
			}
		}
		for round := range 3 {
			for _, n := range []*nodetest.Host{a, b} {
				n.Reconfigure(t, func(c *node.Config) { c.Maps = []node.MapConfig{c.Maps[0], other} })
				write()
			}
			nodetest.Until(t, "bound", func() bool {
				return nodetest.MapNames(t, a.Member) == "flows true;other true;" && nodetest.MapNames(t, b.Member) == nodetest.MapNames(t, a.Member)
			})
			if err := am.Write(nodetest.Number(round), nodetest.Number(round), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Until(t, "the added map is equal", equalMaps(am, bm, round+1))
			if err := bm.Write(nodetest.Number(100), nodetest.Number(round), 0); err != nil { // the last change before the map is removed
				t.Fatal(err)
			}
			b.Reconfigure(t, func(c *node.Config) { c.Maps = c.Maps[:1] })
			write()
			nodetest.Until(t, "the last change is handed over", func() bool { v, _ := am.Get(nodetest.Number(100)); return bytes.Equal(v, nodetest.Number(round)) })
			if got := nodetest.MapNames(t, b.Member); got != "flows true;" {
				t.Errorf("b has %s", got)
			}
			if err := am.Remove(nodetest.Number(100), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(10 * time.Minute)
			maps, err := a.Maps(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if maps[1].Tombstones != 0 {
				t.Errorf("%d tombstones wait for %q, which does not replicate the map", maps[1].Tombstones, maps[1].HeldBackBy)
			}
			if err := bm.Remove(nodetest.Number(100), 0); err != nil { // as nobody replicates it there
				t.Fatal(err)
			}
			a.Reconfigure(t, func(c *node.Config) { c.Maps = c.Maps[:1] })
			nodetest.Until(t, "a lets it go", func() (gone bool) {
				if err := a.Call(t.Context(), func() { gone = len(a.Bindings()) == 1 }); err != nil {
					t.Fatal(err)
				}
				return gone
			})
		}
		r.Converge(t, 20*time.Second)
		if n := a.Map.Len(); n != 2*keys {
			t.Errorf("%d of %d keys", n, 2*keys)
		}
		r.WantNoDeletes(t)
		b.Down(true)
		b.Up()
		r.Converge(t, 20*time.Second)
		if _, err := b.Entry(t.Context(), "other", nodetest.Number(1)); !errors.Is(err, node.ErrUnknownMap) {
			t.Errorf("a removed map is back: %v", err)
		}
	})
}

// TestReloadRefused checks that an invalid configuration changes nothing, and that the error names the fault.
func TestReloadRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		a.Kernel.AddMap(mapwatch.Shape{Target: otherPin})
		a.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/queue", Type: "queue"})
		a.Kernel.AddOther("/sys/fs/bpf/program", "program")
		nodetest.Pass(5 * time.Second)
		good := node.MapConfig{Name: "other", Target: otherPin}
		for want, change := range map[string]func(*node.Config){
			"bind, state-dir cannot change": func(c *node.Config) { c.Bind, c.StateDir = netip.MustParseAddrPort("10.0.0.9:7946"), "/tmp" },
			"keyring":                       func(c *node.Config) { c.Keyring = [][]byte{make([]byte, 32)} },
			"no map to replicate":           func(c *node.Config) { c.Maps = nil },
			`seed "a b"`:                    func(c *node.Config) { c.Maps, c.Join = append(c.Maps, good), []string{"a b"} },
			"map q: open map": func(c *node.Config) {
				c.Maps = append(c.Maps, good, node.MapConfig{Name: "q", Target: "/sys/fs/bpf/queue"})
			},
			"a program is pinned there": func(c *node.Config) {
				c.Maps = append(c.Maps, good, node.MapConfig{Name: "p", Target: "/sys/fs/bpf/program"})
			},
			"one and the same kernel map": func(c *node.Config) {
				c.Maps = append(c.Maps, good, node.MapConfig{Name: "twin", Target: "name:flows"})
			},
			"evict=local is for maps": func(c *node.Config) {
				c.Maps = []node.MapConfig{{Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{Evict: node.EvictLocal}}}
			},
		} {
			c := a.Config()
			c.Maps = slices.Clone(c.Maps)
			change(&c)
			if err := a.Reload(t.Context(), c); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v, want %q", err, want)
			}
			nodetest.Pass(2 * time.Second)
			if got := nodetest.MapNames(t, a); got != "flows true;" {
				t.Errorf("%s: the Node has %s", want, got)
			}
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(errMoody)
		if err := a.Reload(ctx, a.Config()); !errors.Is(err, errMoody) {
			t.Errorf("after the end of its context: %v", err)
		}
	})
}

// TestReloadChanges checks that a reload can change a map's target, name and options without deleting anything.
func TestReloadChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		for i := range 100 {
			a.Write(t, i, i)
		}
		r.Converge(t, 10*time.Second)

		moved := b.Kernel.AddMap(mapwatch.Shape{Target: otherPin})
		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Target = otherPin })
		b.Write(t, 7, 7777) // a map that nobody replicates any more
		b.Map = moved
		r.Converge(t, 10*time.Second)
		r.WantNoDeletes(t)
		if a.Map.Len() != 100 {
			t.Errorf("%d keys", a.Map.Len())
		}

		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Direction = node.DirectionReceive })
		nodetest.Pass(2 * time.Second)
		b.Write(t, 1, 1111)
		a.Write(t, 2, 2222)
		r.Converge(t, 10*time.Second)
		if got, _ := a.Map.Get(nodetest.Number(1)); !bytes.Equal(got, nodetest.Number(1)) || a.Map.Len() != 100 {
			t.Errorf("key 1 is %x, %d keys: a member that only receives wrote", got, a.Map.Len())
		}

		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Direction, c.Maps[0].Events = node.DirectionBoth, node.EventsUpdate })
		nodetest.Pass(2 * time.Second)
		if err := b.Map.Remove(nodetest.Number(3), 0); err != nil {
			t.Fatal(err)
		}
		b.Write(t, 4, 4444)
		nodetest.Until(t, "the update spreads", func() bool { v, _ := a.Map.Get(nodetest.Number(4)); return bytes.Equal(v, nodetest.Number(4444)) })
		if _, there := a.Map.Get(nodetest.Number(3)); !there {
			t.Error("a local delete spread")
		}

		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Events = node.EventsAll }) // the key that was deleted only locally comes back
		r.Converge(t, 10*time.Second)
		r.WantNoDeletes(t)

		for _, n := range []*nodetest.Member{a, b} { // renames the map
			n.Reconfigure(t, func(c *node.Config) { c.Maps[0].Name = "streams" })
		}
		nodetest.Until(t, "renamed", func() bool {
			return nodetest.MapNames(t, a) == "streams true;" && nodetest.MapNames(t, b) == "streams true;"
		})
		a.Write(t, 5, 5555)
		r.Converge(t, 10*time.Second)
		r.WantNoDeletes(t)
	})
}

// TestReloadSeeds checks that a member with a wrong seed finds the cluster after a reload corrects the seed.
func TestReloadSeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		c.Join = []string{"10.9.9.9"}
		b := r.Start(c, kernel, m)
		a.Write(t, 1, 1)
		nodetest.Pass(time.Minute)
		if len(b.Members()) != 1 {
			t.Fatal("there is a member already")
		}
		b.Reconfigure(t, func(c *node.Config) { c.Join = []string{"10.0.0.1"} })
		r.Converge(t, 30*time.Second)
	})
}

// TestFollowEndsWithTheMap checks that a follower is notified when a reload removes its map.
func TestFollowEndsWithTheMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.Add()
		a.Kernel.AddMap(mapwatch.Shape{Target: otherPin})
		nodetest.Pass(5 * time.Second)
		ended := make(chan error, 1)
		go func() { ended <- a.Follow(t.Context(), "flows", func(node.Change) error { return nil }) }()
		nodetest.Pass(time.Second)
		a.Reconfigure(t, func(c *node.Config) { c.Maps = []node.MapConfig{{Name: "other", Target: otherPin}} })
		if err := <-ended; !errors.Is(err, node.ErrRemoved) {
			t.Errorf("follow: %v", err)
		}
		nodetest.Until(t, "the other map", func() bool { return nodetest.MapNames(t, a) == "other true;" })
		a.Map = a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
	})
}

// TestStopDuringDrop checks that the Node stops in time while it sends a removed map's last changes to an unreachable member.
func TestStopDuringDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		for _, n := range []*nodetest.Member{a, b} {
			n.Kernel.AddMap(mapwatch.Shape{Target: otherPin})
			n.Reconfigure(t, func(c *node.Config) { c.Maps = append(c.Maps, node.MapConfig{Name: "other", Target: otherPin}) })
		}
		nodetest.Pass(15 * time.Second)
		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
		b.Reconfigure(t, func(c *node.Config) { c.Maps = c.Maps[:1] })
		nodetest.Pass(100 * time.Millisecond)
		b.Stop()
		err := <-b.Ended
		b.Ended <- err
		if err != nil {
			t.Error(err)
		}
	})
}

// TestReloadWithoutAlarm checks that removing a map by a reload raises no alarm.
func TestReloadWithoutAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		var log bytes.Buffer // slog's handler locks it; it is read after the end of the Node
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		kernel.AddMap(mapwatch.Shape{Target: otherPin})
		c.Maps = append(c.Maps, node.MapConfig{Name: "other", Target: otherPin})
		b := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		if err := b.Call(t.Context(), func() { // the hand-over takes a while
			b.Drop(t.Context(), "other")
			b.Housekeep(t.Context())
		}); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		b.Stop()
		<-b.Ended
		b.Ended <- nil
		if text := log.String(); !strings.Contains(text, "no longer replicated here") || strings.Contains(text, "needs attention") {
			t.Errorf("logged:\n%s", text)
		}
	})
}

// heldMap is a kernel map whose first scan waits for resume.
type heldMap struct {
	hostmap.Map
	held   atomic.Bool
	resume chan struct{}
}

func (m *heldMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	if m.held.CompareAndSwap(false, true) {
		<-m.resume
	}
	return m.Map.Scan(ctx, fn)
}

// TestReloadDuringScan checks that a scan that began under the old options does not mistake old elements for new changes.
func TestReloadDuringScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		a.Write(t, 1, 1)
		r.Converge(t, 10*time.Second)
		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Direction = node.DirectionSend })
		nodetest.Pass(3 * time.Second)
		a.Write(t, 1, 2222) // b knows it, and its kernel map keeps the old value
		nodetest.Pass(3 * time.Second)

		held := &heldMap{resume: make(chan struct{})}
		if err := b.Call(t.Context(), func() { held.Map, b.Bindings()[0].Kernel = b.Bindings()[0].Kernel, held }); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "a scan runs", held.held.Load)
		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Direction = node.DirectionBoth })
		close(held.resume)
		r.Converge(t, 10*time.Second)
		if got, _ := a.Map.Get(nodetest.Number(1)); !bytes.Equal(got, nodetest.Number(2222)) {
			t.Errorf("key 1 is %x: the old value came back", got)
		}
	})
}

// TestReloadKeepsChanges checks that reloading an option that does not affect the map's content keeps a change that a program has
// just made in place.
func TestReloadKeepsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		nodetest.Pass(5 * time.Second)
		a.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		if err := a.Map.Poke(nodetest.Number(1), nodetest.Number(2)); err != nil {
			t.Fatal(err)
		}
		a.Reconfigure(t, func(c *node.Config) { c.Maps[0].Expire = time.Hour })
		nodetest.Pass(time.Minute)
		for _, n := range []*nodetest.Member{a, b} {
			if v, _ := n.Map.Get(nodetest.Number(1)); !bytes.Equal(v, nodetest.Number(2)) {
				t.Errorf("%s has %x", n.Name, v)
			}
		}
	})
}
