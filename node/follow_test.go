package node_test

import (
	"context"
	"encoding/hex"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// writer identifies the process that made a captured change, as in mapwatch.Change.
type writer struct {
	source   mapwatch.Source
	pid, cpu uint32
	comm     [16]byte
}

// viewer follows a map of a node from a goroutine of its own.
type viewer struct {
	changes chan node.Change
	stop    context.CancelFunc
	ended   chan error
}

// viewOf starts a viewer, and returns once the node has registered it.
func viewOf(t *testing.T, n *nodetest.Member, mapName string) *viewer {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	v := &viewer{make(chan node.Change, 1<<16), stop, make(chan error, 1)}
	go func() {
		v.ended <- n.Follow(ctx, mapName, func(c node.Change) error {
			v.changes <- c
			return nil
		})
	}()
	synctest.Wait()
	return v
}

// got returns the changes that have come so far.
func (v *viewer) got() (changes []node.Change) {
	synctest.Wait()
	for {
		select {
		case c := <-v.changes:
			changes = append(changes, c)
		default:
			return changes
		}
	}
}

// end stops following the map.
func (v *viewer) end(t *testing.T) {
	t.Helper()
	v.stop()
	if err := <-v.ended; err != nil {
		t.Error(err)
	}
	synctest.Wait()
}

func hexOf(n int) string { return hex.EncodeToString(nodetest.Number(n)) }

// TestFollow checks that Follow reports each change once, with its writer and its lag, on the member that captured it and on the
// others.
func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, k := addWitness(r, false)
		b := r.Add()
		nodetest.Pass(5 * time.Second)
		here, there := viewOf(t, a, "flows"), viewOf(t, b, "flows")
		k.wrote(writer{mapwatch.SourceSyscall, 77, 3, [16]byte{'b', 'p', 'f', 't', 'o', 'o', 'l'}})
		a.Write(t, 1, 10)
		a.Write(t, 1, 11) // in the same batch, and yet a change of its own
		if err := a.Map.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		local := here.got()
		if len(local) != 3 {
			t.Fatalf("%d local changes: %+v", len(local), local)
		}
		for i, want := range []string{hexOf(10), hexOf(11), ""} {
			c := local[i]
			if c.Map != "flows" || c.Key != hexOf(1) || c.Value != want || c.Deleted != (want == "") || c.Origin != node.OriginLocal || c.From != "" || c.Node != "n0" {
				t.Errorf("local change %d: %+v", i, c)
			}
			if c.LagMS < 0 || c.LagMS > 10 || c.Lost != 0 || c.Pending || c.Kernel != nil {
				t.Errorf("local change %d: %+v", i, c)
			}
			if want := (node.Writer{Source: "syscall", PID: 77, Process: "bpftool", CPU: 3}); c.Writer == nil || *c.Writer != want {
				t.Errorf("local change %d is by %+v, want %+v", i, c.Writer, want)
			}
		}
		remote := there.got()
		if len(remote) == 0 {
			t.Fatal("no remote change")
		}
		last := remote[len(remote)-1] // those before it may have been overtaken
		if last.Key != hexOf(1) || !last.Deleted || last.Origin != node.OriginRemote || last.From != "n0" || last.Node != "n0" || last.Writer != nil || last.Pending {
			t.Errorf("remote change: %+v", last)
		}
		if last.LagMS < 1 || last.LagMS > 100 || !last.Time.Equal(local[2].Time) || last.Logical != local[2].Logical {
			t.Errorf("remote change: %+v, local %+v", last, local[2])
		}
		// An entry that loses the merge is not reported.
		old := crdt.Entry{Key: nodetest.Number(1), Value: nodetest.Number(5), Version: crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "n1"}}
		if _, err := a.Replica().Merge(t.Context(), "flows", gossip.Sender{Node: "n1"}, []crdt.Entry{old}); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(10 * time.Second)
		if more := here.got(); len(more) != 0 {
			t.Errorf("%+v", more)
		}
		here.end(t)
		there.end(t)
	})
}

// TestFollowWhatNoHookSaw checks that Follow reports changes without a writer if no hook saw them: a change that a scan finds,
// and the pre-existing elements of a new map.
func TestFollowWhatNoHookSaw(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, _ := addWitness(r, false)
		nodetest.Pass(5 * time.Second)
		v := viewOf(t, a, "flows")
		a.Write(t, 1, 10)
		a.Map.Lose(1, fake.Silent)
		a.Write(t, 1, 11)
		nodetest.Pass(2 * node.DefaultScanInterval)
		changes := v.got()
		if len(changes) != 2 || changes[1].Value != hexOf(11) || changes[1].Origin != node.OriginLocal || changes[1].Writer != nil || changes[1].Node != "n0" {
			t.Fatalf("%+v", changes)
		}
		next := a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin}) // a loader has started again
		for i := range 3 {
			if err := next.Write(nodetest.Number(100+i), nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(5 * time.Second)
		changes = v.got()
		if len(changes) != 3 || changes[0].Writer != nil || changes[0].Origin != node.OriginLocal {
			t.Fatalf("%+v", changes)
		}
		v.end(t)
	})
}

// TestFollowExpired checks that Follow reports a local delete when the store drops an entry that the kernel evicted long ago.
func TestFollowExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddLRU("")
		nodetest.Pass(5 * time.Second)
		v := viewOf(t, a, "flows")
		for i := range 2*nodetest.LRUEntries + 5 {
			a.Write(t, i, i)
		}
		nodetest.Pass(10 * time.Second)
		expired := 0
		for _, c := range v.got() {
			if c.Deleted {
				expired++
				if c.Origin != node.OriginLocal || c.Writer != nil {
					t.Errorf("%+v", c)
				}
			}
		}
		if want := nodetest.LRUEntries/2 + 5; expired != want { // the store keeps one and a half times the map
			t.Errorf("%d deletes are told, want %d", expired, want)
		}
		v.end(t)
	})
}

// TestFollowRefused checks that Follow reports an entry that the kernel refuses as pending.
func TestFollowRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{MaxEntries: 2})
		b := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		v := viewOf(t, b, "flows")
		for i := range 3 {
			a.Write(t, i, i)
			nodetest.Pass(time.Second)
		}
		changes := v.got()
		if len(changes) != 3 || changes[1].Pending || !changes[2].Pending {
			t.Errorf("%+v", changes)
		}
		v.end(t)
	})
}

// TestFollowSlowly checks that a slow follower blocks nothing. It loses the oldest queued changes, learns at the gap how many it
// lost, and gets the latest change.
func TestFollowSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		nodetest.Pass(5 * time.Second)
		const count = 3 * inspect.QueueChanges
		held, letGo := make(chan struct{}), make(chan struct{})
		var seen []int // the value of each change
		var lost uint64
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			ended <- a.Follow(ctx, "flows", func(c node.Change) error {
				if len(seen) == 0 {
					close(held)
					<-letGo
				}
				value, _ := hex.DecodeString(c.Value)
				v := int(value[6])<<8 | int(value[7])
				if len(seen) > 0 {
					if want := seen[len(seen)-1] + 1 + int(c.Lost); v != want {
						t.Errorf("change %d with %d lost, want %d", v, c.Lost, want)
					}
				}
				lost += c.Lost
				seen = append(seen, v)
				return nil
			})
		}()
		quick := viewOf(t, a, "flows")
		a.Write(t, 0, 0)
		<-held
		for i := 1; i < count; i++ {
			a.Write(t, i%100, i)
			if i%500 == 0 {
				nodetest.Pass(10 * time.Millisecond)
			}
		}
		nodetest.Pass(time.Second)
		if n := len(quick.got()); n != count {
			t.Errorf("a follower who is quick gets %d of %d changes", n, count)
		}
		if s := a.MapStatus(t); s.Counters.Local != count {
			t.Errorf("%d of %d changes are merged", s.Counters.Local, count)
		}
		close(letGo)
		synctest.Wait()
		if len(seen)+int(lost) != count || len(seen) != inspect.QueueChanges+1 || seen[len(seen)-1] != count-1 {
			t.Errorf("%d changes and %d lost of %d", len(seen), lost, count)
		}
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		quick.end(t)
	})
}

// TestFollowNobody checks that the agent works for followers, and the kernel names writers, only while a follower exists. That
// also holds after a new Watch was opened.
func TestFollowNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, k := addWitness(r, true)
		nodetest.Pass(5 * time.Second)
		idle := func(when string) {
			t.Helper()
			for i := range 1000 {
				a.Write(t, i, i)
			}
			nodetest.Pass(time.Second)
			if err := a.Call(t.Context(), func() {
				for _, b := range a.Bindings() {
					if a.FollowedMaps() != 0 || len(b.Hooks.Won) != 0 {
						t.Errorf("%s: %d maps have followers and notices; %d hooks run for each change", when, a.FollowedMaps(), len(b.Hooks.Won))
					}
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		want := func(when string, asked ...[]bool) {
			t.Helper()
			synctest.Wait()
			if got := k.named(); !reflect.DeepEqual(got, asked) {
				t.Errorf("%s: watches were asked for names %v, want %v", when, got, asked)
			}
		}
		idle("before")
		want("before", []bool{})
		v, w := viewOf(t, a, "flows"), viewOf(t, a, "flows")
		want("two follow", []bool{true})
		v.end(t)
		want("one follows", []bool{true})
		a.Kernel.AddMap(mapwatch.Shape{Target: latePin, ValueBytes: 64})
		nodetest.Pass(5 * time.Second)
		want("after another Watch", []bool{true}, []bool{true})
		x := viewOf(t, a, "late")
		want("another map", []bool{true}, []bool{true})
		k.wrote(writer{source: mapwatch.SourceProgram, pid: 5, comm: [16]byte{'x'}})
		a.Write(t, 5000, 1)
		nodetest.Pass(time.Second)
		if changes := w.got(); len(changes) != 1 || changes[0].Writer == nil || *changes[0].Writer != (node.Writer{Source: "program", PID: 5, Process: "x"}) {
			t.Errorf("%+v", changes)
		}
		if changes := x.got(); len(changes) != 0 {
			t.Errorf("changes of another map: %+v", changes)
		}
		w.end(t)
		x.end(t)
		want("nobody follows", []bool{true}, []bool{true, false})
		idle("after")
	})
}

// TestFollowDuringRewatch checks that the naming of writers ends up right if followers come and go while one Watch replaces
// another.
func TestFollowDuringRewatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{})
		k := &witness{Kernel: &nodetest.DelayedWatch{Kernel: kernel}}
		c.Kernel = k
		c.Maps = append(c.Maps, node.MapConfig{Name: "late", Target: latePin})
		began := time.Now()
		a := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		leaver := viewOf(t, a, "flows")
		kernel.AddMap(mapwatch.Shape{Target: latePin})
		for rewatching := false; !rewatching; nodetest.Pass(10 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				t.Fatal("no other Watch is made")
			}
			if err := a.Call(t.Context(), func() { rewatching = *a.Rewatching() }); err != nil {
				t.Fatal(err)
			}
		}
		leaver.end(t)
		comer := viewOf(t, a, "flows")
		if asked := k.named(); !reflect.DeepEqual(asked, [][]bool{{true}}) {
			t.Errorf("meanwhile %v", asked)
		}
		nodetest.Pass(5 * time.Second)
		if asked := k.named(); !reflect.DeepEqual(asked, [][]bool{{true}, {true}}) {
			t.Errorf("afterwards %v", asked)
		}
		comer.end(t)
	})
}

// TestFollowEnds checks that Follow ends with its context (without an error), with the callback's error, and with the Node. An
// unknown map is an error at once.
func TestFollowEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, _ := addWitness(r, true)
		nodetest.Pass(5 * time.Second)
		for _, name := range []string{"flow", "late", ""} {
			if err := a.Follow(t.Context(), name, nil); !errors.Is(err, node.ErrUnknownMap) {
				t.Errorf("map %q: %v", name, err)
			}
		}
		enough := errors.New("enough")
		ended := make(chan error, 1)
		go func() { ended <- a.Follow(t.Context(), "flows", func(node.Change) error { return enough }) }()
		synctest.Wait()
		a.Write(t, 1, 1)
		if err := <-ended; err != enough {
			t.Error(err)
		}
		over, cancel := context.WithCancel(t.Context())
		cancel()
		if err := a.Follow(over, "flows", nil); err != nil {
			t.Error(err)
		}
		v := viewOf(t, a, "flows")
		a.Stop()
		if err := <-v.ended; !errors.Is(err, node.ErrStopped) {
			t.Error(err)
		}
		if err := a.Follow(t.Context(), "flows", nil); !errors.Is(err, node.ErrStopped) {
			t.Error(err)
		}
	})
}
