package node_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// upAndDown starts the agent and ends it before it has looked at its map.
func upAndDown(l *nodetest.Host) {
	listenAgain(l)
	n, err := node.New(l.Config)
	if err != nil {
		l.Rig.T.Fatal(err)
	}
	if err := n.Close(); err != nil {
		l.Rig.T.Fatal(err)
	}
}

// listenAgain gives the next run a transport and the disk.
func listenAgain(l *nodetest.Host) {
	transport, err := l.Rig.Net.Listen(l.Addr)
	if err != nil {
		l.Rig.T.Fatal(err)
	}
	l.Config.Transport, l.Config.StateFS = transport, l.Disk.Mount()
}

// editState writes to the state directory like an agent that is killed afterwards.
func editState(l *nodetest.Host, write func(*state.Dir)) {
	dir, _, err := state.Open(l.Disk.Mount(), state.Identity{Node: l.Config.Node, Cluster: l.Config.Cluster}, slog.New(slog.DiscardHandler))
	if err != nil {
		l.Rig.T.Fatal(err)
	}
	write(dir)
	if err := dir.Flush(); err != nil {
		l.Rig.T.Fatal(err)
	}
	l.Disk.Kill()
}

// TestRestartTwiceOnNewMap checks that a new map does not count as flushed if the agent stopped
// again before filling it.
func TestRestartTwiceOnNewMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(3 * time.Second)
		for key := range 100 {
			a.Write(t, key, key)
		}
		r.Converge(t, time.Minute)
		b.Down(false)
		b.Map = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
		upAndDown(b)
		b.Up()
		nodetest.Pass(3 * time.Second)
		r.Converge(t, time.Minute)
		if n := len(a.Map.Content()); n != 100 {
			t.Errorf("%d keys are left, want 100", n)
		}
	})
}

// TestFirstStartCutShort checks that pre-existing elements still count as pre-existing at the
// second start, if the first run did not read them all.
func TestFirstStartCutShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.PrepareHost(1)
		nodetest.Pass(3 * time.Second)
		a.Write(t, 1, 111)
		b.Write(t, 1, 5)
		b.Config.Transport.Shutdown()
		b.Addr = b.Config.Bind.String()
		upAndDown(b)
		listenAgain(b)
		b.Member = r.Start(b.Config, b.Kernel, b.Map)
		r.Converge(t, time.Minute)
		if value := a.Map.Content()[string(nodetest.Number(1))]; value != string(nodetest.Number(111)) {
			t.Errorf("key 1 is %x, want 111", value)
		}
	})
}

// TestRestartTwiceAfterKill checks that a write to the kernel map that a kill interrupted is
// repeated, even if the next run also ends too early.
func TestRestartTwiceAfterKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.StartHost(0)
		nodetest.Pass(3 * time.Second)
		a.Write(t, 1, 1)
		nodetest.Pass(10 * time.Second)
		a.Down(true)
		nodetest.Pass(time.Second)
		editState(a, func(dir *state.Dir) {
			dir.AllApplied()
			dir.Append(a.EntriesName("flows"), crdt.Entry{Key: nodetest.Number(1), Deleted: true,
				Version: crdt.Version{Time: crdt.Timestamp{Wall: time.Now().UnixNano()}, Member: "n9"}}, state.Applied)
		})
		upAndDown(a)
		a.Up()
		nodetest.Pass(5 * time.Second)
		if s := a.MapStatus(t); len(a.Map.Content()) != 0 || s.Tombstones != 1 {
			t.Errorf("the map has %x and %d tombstones: want the delete", a.Map.Content(), s.Tombstones)
		}
	})
}

// TestRestartKeepsUnappliedDelete checks that a send-only member keeps a tombstone over a restart
// after all others have collected it, because its kernel map still has the key.
func TestRestartKeepsUnappliedDelete(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, renewed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.StartForgetfulHost(0), r.PrepareHost(1)
			b.Config.Maps[0].Direction = node.DirectionSend
			b.Up()
			nodetest.Pass(3 * time.Second)
			b.Write(t, 1, 1)
			a.Write(t, 2, 2)
			nodetest.Pass(10 * time.Second)
			a.RemoveKeys(t, 1, 2)
			nodetest.Pass(3 * time.Minute)
			if got := tombstonesOf(t, a.Member); got != 0 || len(a.Map.Content()) != 1 {
				t.Fatalf("%d tombstones, %d keys before the restart", got, len(a.Map.Content()))
			}
			b.Down(true)
			if renewed { // a send-only map has only this member's own writes
				b.Map = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
				b.Write(t, 1, 1)
			}
			b.Up()
			nodetest.Pass(3 * time.Second)
			if renewed {
				b.Down(true)
				b.Up()
				nodetest.Pass(10 * time.Second)
				if content := a.Map.Content(); content[string(nodetest.Number(2))] == "" {
					t.Error("a key that the member never had in its map was deleted")
				}
				return
			}
			nodetest.Pass(10 * time.Second)
			if content := a.Map.Content(); len(content) != 1 {
				t.Errorf("the deleted key is back: %x", content)
			}
		})
	}
}

// TestRestartAmidToldDelete checks that a restart applies a saved delete if the agent was killed
// before applying it. Other members sent the tombstone in reply to a write of this member that they
// had already deleted, so it has that write's version.
func TestRestartAmidToldDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.StartHost(0)
		nodetest.Pass(time.Second)
		a.Write(t, 1, 1)
		nodetest.Pass(10 * time.Second)
		var version crdt.Version
		var kept node.MapMeta
		if err := a.Call(t.Context(), func() {
			b := a.Bindings()[0]
			e, _ := b.State.Store.Get(nodetest.Number(1))
			version = e.Version
			kept = node.MapMeta{Type: b.Shape.Type, KeyBytes: b.Shape.KeyBytes, ValueBytes: b.Shape.ValueBytes, Entries: new(a.EntriesName("flows")),
				Boot: a.Kernel.Boot(), ID: b.Shape.ID, Progress: crdt.Report{Floor: version.Time.Wall}}
		}); err != nil {
			t.Fatal(err)
		}
		a.Down(true)
		editState(a, func(dir *state.Dir) {
			text, err := json.Marshal(node.StateMeta{Maps: map[string]node.MapMeta{"flows": kept}})
			if err != nil {
				t.Fatal(err)
			}
			dir.Meta(text)
			dir.AllApplied()
			dir.Append(a.EntriesName("flows"), crdt.Entry{Key: nodetest.Number(1), Deleted: true, Version: version}, state.Applied)
		})
		a.Up()
		nodetest.Pass(5 * time.Second)
		if n := len(a.Map.Content()); n != 0 {
			t.Errorf("%d keys, want the delete", n)
		}
	})
}

// TestRestartWithStrangeState checks that an agent starts even if its saved state is unreadable or
// describes a map of another shape.
func TestRestartWithStrangeState(t *testing.T) {
	for name, write := range map[string]func(l *nodetest.Host, dir *state.Dir){
		"entry of another shape": func(l *nodetest.Host, dir *state.Dir) {
			dir.Append(l.EntriesName("flows"), crdt.Entry{Key: []byte("four"), Value: []byte("four"),
				Version: crdt.Version{Time: crdt.Timestamp{Wall: time.Now().UnixNano()}, Member: "n0"}}, state.Applied)
		},
		"note that is none": func(_ *nodetest.Host, dir *state.Dir) { dir.Meta([]byte("{")) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{})
			a := r.StartHost(0)
			a.Write(t, 1, 1)
			nodetest.Pass(10 * time.Second)
			a.Down(true)
			editState(a, func(dir *state.Dir) { write(a, dir) })
			a.Up()
			nodetest.Pass(5 * time.Second)
			if s := a.MapStatus(t); s.Entries != 1 || !s.Bound {
				t.Errorf("%s: %d entries, bound %v", name, s.Entries, s.Bound)
			}
		})
	}
}

// TestCrowdedStart checks that a member that starts with too many tombstones still waits a while
// for the members that it has not met yet.
func TestCrowdedStart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.PrepareHost(0)
		now := time.Now().UnixNano()
		editState(a, func(dir *state.Dir) {
			for i := range feature.TombstoneLimit(a.Map.Shape().MaxEntries) + 1 {
				dir.Append("flows", crdt.Entry{Key: nodetest.Number(i), Deleted: true,
					Version: crdt.Version{Time: crdt.Timestamp{Wall: now - 1}, Member: "n1"}}, state.Applied)
			}
			shape := a.Map.Shape()
			text, err := json.Marshal(node.StateMeta{Maps: map[string]node.MapMeta{"flows": {Type: shape.Type, KeyBytes: shape.KeyBytes, ValueBytes: shape.ValueBytes, Entries: new("flows"),
				Boot: a.Kernel.Boot(), ID: shape.ID, Progress: crdt.Report{Marks: []crdt.Mark{{Member: "n1", Seen: now, Has: now}}}}}})
			if err != nil {
				t.Fatal(err)
			}
			dir.Meta(text)
		})
		a.Up()
		waits := func() (yes bool) {
			if err := a.Call(t.Context(), func() {
				yes = a.Bindings()[0].State.Store.Progress().WaitsFor("n1", time.Now().UnixNano(), a.Config.ForgetAfter)
			}); err != nil {
				t.Fatal(err)
			}
			return yes
		}
		nodetest.Pass(10 * time.Second)
		if !waits() {
			t.Error("n1 is given up on at the start")
		}
		nodetest.Pass(2 * node.CrowdedAge)
		if waits() {
			t.Error("n1 is waited for although there are too many tombstones")
		}
	})
}

// TestCloseDuringRun checks that Close is safe at any moment of Run.
func TestCloseDuringRun(t *testing.T) {
	for i := range 5 {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{})
			a := r.PrepareHost(0)
			a.Config.CapturePins = "/sys/fs/bpf/mapgossip"
			a.Up()
			var writers sync.WaitGroup
			writers.Go(func() {
				for key := range 1000 {
					_ = a.Map.Write(nodetest.Number(key), nodetest.Number(key), 0)
				}
			})
			time.Sleep(time.Duration(i+1) * 500 * time.Millisecond)
			if err := a.Close(); err != nil {
				t.Error(fmt.Errorf("close: %w", err))
			}
			writers.Wait()
			nodetest.Pass(time.Second)
		})
	}
}

// A host that has left gets another job, so what its maps lack afterwards says nothing about the cluster.
func TestHostThatHasLeftDeletesNothing(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		a, b := preparePair(t, mode)
		upAndSettle(a, b)
		a.Write(t, 1, 10)
		b.Write(t, 2, 20)
		nodetest.Pass(10 * time.Second)
		b.Retire()
		b.Down(false)
		b.RemoveKeys(t, 1, 3)
		upAndSettle(b)
		a.WantContent(t, map[int]int{1: 10, 2: 20})
		b.WantContent(t, map[int]int{1: 10, 2: 20})
	})
}
