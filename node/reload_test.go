package node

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

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

const otherPin = "/sys/fs/bpf/other"

// reload changes the configuration of a running Node.
func (n *rigNode) reload(t *testing.T, change func(*Config)) {
	t.Helper()
	c := n.Config()
	change(&c)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel() // The daemon's context ends with the call, too, and the work that follows must go on.
	if err := n.Reload(ctx, c); err != nil {
		t.Fatal(err)
	}
}

func names(t *testing.T, n *rigNode) (list string) {
	t.Helper()
	maps, err := n.Maps(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range maps {
		list += fmt.Sprintf("%s %t;", m.Name, m.Bound)
	}
	return list
}

func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for range 600 {
		if ok() {
			return
		}
		pass(100 * time.Millisecond)
	}
	t.Fatalf("not within a minute: %s", what)
}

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

// TestReloadMaps: a map comes and goes on running members, while another one is written all
// the time. That one loses nothing, and forgets its deletes.
func TestReloadMaps(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.startLasting(0), r.startLasting(1)
		other := MapConfig{Name: "other", Target: otherPin}
		am, bm := a.kernel.AddMap(mapwatch.Shape{Target: otherPin}), b.kernel.AddMap(mapwatch.Shape{Target: otherPin})
		pass(5 * time.Second)
		keys := 0
		write := func() {
			for range 50 {
				a.write(t, keys, keys)
				b.write(t, 1e6+keys, keys)
				keys++
				pass(time.Millisecond)
			}
		}
		for round := range 3 {
			for _, n := range []*lasting{a, b} {
				n.reload(t, func(c *Config) { c.Maps = []MapConfig{c.Maps[0], other} })
				write()
			}
			until(t, "bound", func() bool {
				return names(t, a.rigNode) == "flows true;other true;" && names(t, b.rigNode) == names(t, a.rigNode)
			})
			if err := am.Write(number(round), number(round), 0); err != nil {
				t.Fatal(err)
			}
			until(t, "the added map is equal", equalMaps(am, bm, round+1))
			if err := bm.Write(number(100), number(round), 0); err != nil { // the last change before it goes
				t.Fatal(err)
			}
			b.reload(t, func(c *Config) { c.Maps = c.Maps[:1] })
			write()
			until(t, "the last change is handed over", func() bool { v, _ := am.Get(number(100)); return bytes.Equal(v, number(round)) })
			if got := names(t, b.rigNode); got != "flows true;" {
				t.Errorf("b has %s", got)
			}
			if err := am.Remove(number(100), 0); err != nil {
				t.Fatal(err)
			}
			pass(10 * time.Minute)
			maps, err := a.Maps(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if maps[1].Tombstones != 0 {
				t.Errorf("%d tombstones wait for %q, which does not replicate the map", maps[1].Tombstones, maps[1].HeldBackBy)
			}
			if err := bm.Remove(number(100), 0); err != nil { // as nobody replicates it there
				t.Fatal(err)
			}
			a.reload(t, func(c *Config) { c.Maps = c.Maps[:1] })
			until(t, "a lets it go", func() (gone bool) {
				if err := a.Call(t.Context(), func() { gone = len(a.Bindings()) == 1 }); err != nil {
					t.Fatal(err)
				}
				return gone
			})
		}
		r.converge(t, 20*time.Second)
		if n := a.m.Len(); n != 2*keys {
			t.Errorf("%d of %d keys", n, 2*keys)
		}
		r.wantNoDeletes(t)
		b.down(true)
		b.up()
		r.converge(t, 20*time.Second)
		if _, err := b.Entry(t.Context(), "other", number(1)); !errors.Is(err, ErrUnknownMap) {
			t.Errorf("a removed map is back: %v", err)
		}
	})
}

// TestReloadRefused: a configuration with any fault changes nothing, and the error says which.
func TestReloadRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		a.kernel.AddMap(mapwatch.Shape{Target: otherPin})
		a.kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/queue", Type: "queue"})
		a.kernel.AddOther("/sys/fs/bpf/program", "program")
		pass(5 * time.Second)
		good := MapConfig{Name: "other", Target: otherPin}
		for want, change := range map[string]func(*Config){
			"bind, state-dir cannot change": func(c *Config) { c.Bind, c.StateDir = netip.MustParseAddrPort("10.0.0.9:7946"), "/tmp" },
			"keyring":                       func(c *Config) { c.Keyring = [][]byte{make([]byte, 32)} },
			"no map to replicate":           func(c *Config) { c.Maps = nil },
			`seed "a b"`:                    func(c *Config) { c.Maps, c.Join = append(c.Maps, good), []string{"a b"} },
			"map q: open map": func(c *Config) {
				c.Maps = append(c.Maps, good, MapConfig{Name: "q", Target: "/sys/fs/bpf/queue"})
			},
			"a program is pinned there": func(c *Config) {
				c.Maps = append(c.Maps, good, MapConfig{Name: "p", Target: "/sys/fs/bpf/program"})
			},
			"one and the same kernel map": func(c *Config) { c.Maps = append(c.Maps, good, MapConfig{Name: "twin", Target: "name:flows"}) },
			"evict=local is for maps": func(c *Config) {
				c.Maps = []MapConfig{{Name: "flows", Target: rigPin, MapOptions: MapOptions{Evict: EvictLocal}}}
			},
		} {
			c := a.Config()
			c.Maps = slices.Clone(c.Maps)
			change(&c)
			if err := a.Reload(t.Context(), c); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v, want %q", err, want)
			}
			pass(2 * time.Second)
			if got := names(t, a); got != "flows true;" {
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

// TestReloadChanges: a map gets another target, another name, and other options.
func TestReloadChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.add(), r.add()
		for i := range 100 {
			a.write(t, i, i)
		}
		r.converge(t, 10*time.Second)

		moved := b.kernel.AddMap(mapwatch.Shape{Target: otherPin})
		b.reload(t, func(c *Config) { c.Maps[0].Target = otherPin })
		b.write(t, 7, 7777) // a map that nobody replicates any more
		b.m = moved
		r.converge(t, 10*time.Second)
		r.wantNoDeletes(t)
		if a.m.Len() != 100 {
			t.Errorf("%d keys", a.m.Len())
		}

		b.reload(t, func(c *Config) { c.Maps[0].Direction = DirectionReceive })
		pass(2 * time.Second)
		b.write(t, 1, 1111)
		a.write(t, 2, 2222)
		r.converge(t, 10*time.Second)
		if got, _ := a.m.Get(number(1)); !bytes.Equal(got, number(1)) || a.m.Len() != 100 {
			t.Errorf("key 1 is %x, %d keys: a member that only receives wrote", got, a.m.Len())
		}

		b.reload(t, func(c *Config) { c.Maps[0].Direction, c.Maps[0].Events = DirectionBoth, EventsUpdate })
		pass(2 * time.Second)
		if err := b.m.Remove(number(3), 0); err != nil {
			t.Fatal(err)
		}
		b.write(t, 4, 4444)
		until(t, "the update spreads", func() bool { v, _ := a.m.Get(number(4)); return bytes.Equal(v, number(4444)) })
		if _, there := a.m.Get(number(3)); !there {
			t.Error("a local delete spread")
		}

		b.reload(t, func(c *Config) { c.Maps[0].Events = EventsAll }) // what was deleted by the rules of before comes back
		r.converge(t, 10*time.Second)
		r.wantNoDeletes(t)

		for _, n := range []*rigNode{a, b} { // in the place of one name comes another
			n.reload(t, func(c *Config) { c.Maps[0].Name = "streams" })
		}
		until(t, "renamed", func() bool { return names(t, a) == "streams true;" && names(t, b) == "streams true;" })
		a.write(t, 5, 5555)
		r.converge(t, 10*time.Second)
		r.wantNoDeletes(t)
	})
}

// TestReloadSeeds: a member that was started with a wrong seed finds the cluster.
func TestReloadSeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		c, kernel, m := r.prepare(1, mapwatch.Shape{})
		c.Join = []string{"10.9.9.9"}
		b := r.start(c, kernel, m)
		a.write(t, 1, 1)
		pass(time.Minute)
		if len(b.Members()) != 1 {
			t.Fatal("there is a member already")
		}
		b.reload(t, func(c *Config) { c.Join = []string{"10.0.0.1"} })
		r.converge(t, 30*time.Second)
	})
}

// TestFollowEndsWithTheMap: whoever follows a map that is taken out gets told.
func TestFollowEndsWithTheMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.add()
		a.kernel.AddMap(mapwatch.Shape{Target: otherPin})
		pass(5 * time.Second)
		ended := make(chan error, 1)
		go func() { ended <- a.Follow(t.Context(), "flows", func(Change) error { return nil }) }()
		pass(time.Second)
		a.reload(t, func(c *Config) { c.Maps = []MapConfig{{Name: "other", Target: otherPin}} })
		if err := <-ended; !errors.Is(err, ErrRemoved) {
			t.Errorf("follow: %v", err)
		}
		until(t, "the other map", func() bool { return names(t, a) == "other true;" })
		a.m = a.kernel.AddMap(mapwatch.Shape{Target: rigPin})
	})
}

// TestStopDuringDrop: a map is being handed over to a member that cannot be reached. That
// does not keep the Node from stopping in time.
func TestStopDuringDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.add(), r.add()
		for _, n := range []*rigNode{a, b} {
			n.kernel.AddMap(mapwatch.Shape{Target: otherPin})
			n.reload(t, func(c *Config) { c.Maps = append(c.Maps, MapConfig{Name: "other", Target: otherPin}) })
		}
		pass(15 * time.Second)
		r.net.Partition([]string{a.addr}, []string{b.addr})
		b.reload(t, func(c *Config) { c.Maps = c.Maps[:1] })
		pass(100 * time.Millisecond)
		b.stop()
		err := <-b.ended
		b.ended <- err
		if err != nil {
			t.Error(err)
		}
	})
}

// TestReloadWithoutAlarm: a map that is taken out on purpose does not need attention.
func TestReloadWithoutAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		r.add()
		c, kernel, m := r.prepare(1, mapwatch.Shape{})
		var log bytes.Buffer // slog's handler locks it; it is read after the end of the Node
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		kernel.AddMap(mapwatch.Shape{Target: otherPin})
		c.Maps = append(c.Maps, MapConfig{Name: "other", Target: otherPin})
		b := r.start(c, kernel, m)
		pass(5 * time.Second)
		if err := b.Call(t.Context(), func() { // the hand-over takes a while
			b.Drop(t.Context(), "other")
			b.Housekeep(t.Context())
		}); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		b.stop()
		<-b.ended
		b.ended <- nil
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

// TestReloadDuringScan: a scan that began by the options of before does not take old contents
// for new ones.
func TestReloadDuringScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.add(), r.add()
		a.write(t, 1, 1)
		r.converge(t, 10*time.Second)
		b.reload(t, func(c *Config) { c.Maps[0].Direction = DirectionSend })
		pass(3 * time.Second)
		a.write(t, 1, 2222) // b knows it, and its kernel map keeps the old value
		pass(3 * time.Second)

		held := &heldMap{resume: make(chan struct{})}
		if err := b.Call(t.Context(), func() { held.Map, b.Bindings()[0].Kernel = b.Bindings()[0].Kernel, held }); err != nil {
			t.Fatal(err)
		}
		until(t, "a scan runs", held.held.Load)
		b.reload(t, func(c *Config) { c.Maps[0].Direction = DirectionBoth })
		close(held.resume)
		r.converge(t, 10*time.Second)
		if got, _ := a.m.Get(number(1)); !bytes.Equal(got, number(2222)) {
			t.Errorf("key 1 is %x: the old value came back", got)
		}
	})
}

// TestReloadKeepsChanges: an option that says nothing about the content of a kernel map leaves
// what a program has just changed in place.
func TestReloadKeepsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.add(), r.add()
		pass(5 * time.Second)
		a.write(t, 1, 1)
		pass(time.Second)
		if err := a.m.Poke(number(1), number(2)); err != nil {
			t.Fatal(err)
		}
		a.reload(t, func(c *Config) { c.Maps[0].Expire = time.Hour })
		pass(time.Minute)
		for _, n := range []*rigNode{a, b} {
			if v, _ := n.m.Get(number(1)); !bytes.Equal(v, number(2)) {
				t.Errorf("%s has %x", n.name, v)
			}
		}
	})
}
