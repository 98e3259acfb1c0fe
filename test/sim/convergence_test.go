package sim

import (
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// These regression tests each follow a single key.

// addLimited starts a node whose kernel offers no better capture than mode, and
// which scans often, so that little time need pass.
func addLimited(r *nodetest.Rig, mode mapwatch.Mode) *nodetest.Member {
	config, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{})
	config.ScanInterval = time.Second
	kernel.LimitCapture(mode, "test")
	return r.Start(config, kernel, m)
}

// TestSameValueAgain checks that a program's write counts as new even if it repeats the value of an earlier remote entry.
func TestSameValueAgain(t *testing.T) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				a, b := r.Add(), addLimited(r, mode)
				nodetest.Pass(5 * time.Second)
				a.Write(t, 1, 1)
				nodetest.Pass(5 * time.Second)
				b.Write(t, 1, 2)
				nodetest.Pass(5 * time.Second)
				if mode == mapwatch.ModeFexit {
					b.Map.Lose(1, fake.Dropped)
				}
				b.Write(t, 1, 1)
				nodetest.Pass(5 * time.Second)
				if a.At(1) != 1 || b.At(1) != 1 {
					t.Errorf("a has %d and b has %d, want 1", a.At(1), b.At(1))
				}
			})
		})
	}
}

// TestLastWriteWins checks that all hosts end with the last local write before a pause. It uses few distinct values, all capture
// modes, and faults.
func TestLastWriteWins(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range nodetest.Seeds(16) {
		synctest.Test(t, func(t *testing.T) {
			dice := rand.New(rand.NewPCG(seed, seed+100))
			r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond, Jitter: 5 * time.Millisecond, Loss: 0.1})
			addLimited(r, mapwatch.ModeFexit)
			addLimited(r, mapwatch.ModeFentry)
			addLimited(r, mapwatch.ModeScan)
			nodetest.Pass(5 * time.Second)
			last := map[int]int{}
			for round := range 120 {
				n := r.Members[dice.IntN(3)]
				for key := range 4 {
					switch dice.IntN(16) {
					case 0:
						n.Map.Lose(1, fake.Dropped)
					case 1:
						n.Map.Lose(1, fake.Silent)
					case 2:
						n.Map.FailApply(1, mapwatch.ErrBusy)
					case 3:
						n.Map.Misread(1)
					}
					switch v := dice.IntN(6) - 1; {
					case v < 0:
						_ = n.Map.Remove(nodetest.Number(key), 0) // absent is fine
						last[key] = v
					case v < 2:
						n.Write(t, key, v)
						last[key] = v
					}
				}
				nodetest.Pass(4 * time.Second)
				for key, v := range last {
					for i, x := range r.Members {
						if got := x.At(key); got != v {
							t.Fatalf("seed %d, round %d, key %d: node %d has %d, %s wrote %d", seed, round, key, i, got, n.Name, v)
						}
					}
				}
			}
		})
	}
}

// TestLocalMatters checks that a change that events= keeps local is not undone, and does not make an entry wait indefinitely.
func TestLocalMatters(t *testing.T) {
	start := func(t *testing.T, events node.Events, entries int) (a, b *nodetest.Member) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a = r.Add()
		config, kernel, m := r.Prepare(1, mapwatch.Shape{MaxEntries: entries})
		config.Maps[0].Events = events
		b = r.Start(config, kernel, m)
		nodetest.Pass(5 * time.Second)
		return a, b
	}
	settled := func(t *testing.T, n *nodetest.Member) {
		t.Helper()
		if ready, why := n.Ready(t.Context()); !ready {
			t.Errorf("not ready: %v, %+v", why, n.MapStatus(t))
		}
	}
	t.Run("a delete stays", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			a, b := start(t, node.EventsUpdate, 0)
			a.Write(t, 1, 1)
			nodetest.Pass(time.Second)
			if err := a.Map.Remove(nodetest.Number(1), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Second)
			b.Write(t, 1, 2)
			nodetest.Pass(time.Second)
			if err := b.Map.Remove(nodetest.Number(1), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(65 * time.Second)
			if b.At(1) != -1 || a.At(1) != 2 {
				t.Errorf("b has %d, a has %d", b.At(1), a.At(1))
			}
		})
	})
	t.Run("a refused write and a delete", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			a, b := start(t, node.EventsUpdate, 0)
			a.Write(t, 1, 1)
			nodetest.Pass(time.Second)
			b.Map.FailApply(1, mapwatch.ErrBusy)
			a.Write(t, 1, 2)
			if err := b.Map.Remove(nodetest.Number(1), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(10 * time.Second)
			settled(t, b)
		})
	})
	t.Run("a full map and an update", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			a, b := start(t, node.EventsDelete, 2)
			b.Write(t, 7, 7)
			b.Write(t, 8, 8)
			a.Write(t, 1, 1) // does not fit
			nodetest.Pass(100 * time.Millisecond)
			if err := b.Map.Remove(nodetest.Number(7), 0); err != nil {
				t.Fatal(err)
			}
			b.Write(t, 1, 9) // stays local
			nodetest.Pass(10 * time.Second)
			settled(t, b)
		})
	})
}

// TestHotCounter checks that the agent trusts a scan's value if the element changes in place between any two reads, so that no
// lookup can confirm it.
func TestHotCounter(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		config, kernel, m := r.Prepare(1, mapwatch.Shape{})
		hot := &hotKernel{Kernel: kernel, m: m}
		config.Kernel = hot
		b := r.Start(config, kernel, m)
		nodetest.Pass(5 * time.Second)
		b.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		hot.count.Store(1)
		nodetest.Pass(2 * time.Minute)
		if n := a.At(1); n < 2 {
			t.Errorf("after two minutes of counting on b, a has %d", n)
		}
		hot.count.Store(0)
		nodetest.Pass(time.Minute)
		if a.At(1) != b.At(1) {
			t.Errorf("a has %d, b has %d", a.At(1), b.At(1))
		}
	})
}

// hotKernel counts key 1 up at each lookup, once count is not 0.
type hotKernel struct {
	*fake.Kernel
	m     *fake.Map
	count atomic.Int64
}

type hotMap struct {
	mapwatch.Map
	kernel *hotKernel
}

func (k *hotKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	return &hotMap{m, k}, err
}

func (k *hotKernel) Watch(maps []mapwatch.Map, o mapwatch.Options) (mapwatch.Watch, error) {
	raw := make([]mapwatch.Map, len(maps))
	for i, m := range maps {
		raw[i] = m.(*hotMap).Map
	}
	return k.Kernel.Watch(raw, o)
}

func (m *hotMap) tick() {
	if m.kernel.count.Load() > 0 {
		_ = m.kernel.m.Poke(nodetest.Number(1), nodetest.Number(int(m.kernel.count.Add(1)))) // the key is there
	}
}

func (m *hotMap) Lookup(key []byte) ([]byte, error) {
	m.tick()
	return m.Map.Lookup(key)
}

func (m *hotMap) Current() error { // each second
	m.tick()
	return m.Map.Current()
}

// TestNotReadyBehind checks that a member is not ready, and says why, if its clock is so far behind that it refuses all entries.
func TestNotReadyBehind(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		for i := range 100 {
			a.Write(t, i, i)
		}
		nodetest.Pass(time.Second)
		config, kernel, m := r.Prepare(1, mapwatch.Shape{})
		config.Now = func() time.Time { return time.Now().Add(-time.Minute) }
		b := r.Start(config, kernel, m)
		nodetest.Pass(5 * time.Second)
		if ready, why := b.Ready(t.Context()); ready || !strings.Contains(strings.Join(why, " "), "clock") {
			t.Errorf("ready %t with %d of 100 entries: %q", ready, b.Map.Len(), why)
		}
		r.Converge(t, 2*time.Minute)
	})
}

// TestSlowSender checks that a send-only host with a slow clock still wins with a write that it made after receiving another
// host's write.
func TestSlowSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		config, kernel, m := r.Prepare(1, mapwatch.Shape{})
		config.Maps[0].Direction = node.DirectionSend
		config.Now = func() time.Time { return time.Now().Add(-4 * time.Second) }
		b := r.Start(config, kernel, m)
		nodetest.Pass(10 * time.Second)
		a.Write(t, 1, 2)
		nodetest.Pass(2 * time.Second)
		b.Write(t, 1, 3)
		nodetest.Pass(10 * time.Second)
		if a.At(1) != 3 {
			t.Errorf("a has %d, want 3", a.At(1))
		}
	})
}

// TestLeaveByScan checks that a leaving member that captures by scan also sends the writes since its last scan.
func TestLeaveByScan(t *testing.T) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFentry, mapwatch.ModeScan} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, nodetest.LAN)
			a, b := r.Add(), addLimited(r, mode)
			nodetest.Pass(5 * time.Second)
			for i := range 5000 {
				b.Write(t, i, i)
			}
			b.Stop()
			err := <-b.Ended
			b.Ended <- err
			nodetest.Pass(2 * time.Second)
			if n := a.Map.Len(); err != nil || n != 5000 {
				t.Errorf("%s: %d of 5000 entries were handed over: %v", mode, n, err)
			}
		})
	}
}

// TestClockSetBack checks that a member replicates in both directions after it crashes and restarts at once, at the same address
// and with its clock set back.
func TestClockSetBack(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.Add(), r.Add()
		nodetest.Pass(20 * time.Second)
		r.Net.Kill(b.Addr)
		config, kernel, m := r.Prepare(1, mapwatch.Shape{})
		config.Now = func() time.Time { return time.Now().Add(-30 * time.Second) }
		config.MaxClockSkew = time.Minute
		again := r.Start(config, kernel, m)
		nodetest.Pass(5 * time.Minute)
		a.Write(t, 2, 2)
		again.Write(t, 3, 3)
		nodetest.Pass(time.Minute)
		if a.At(3) != 3 || again.At(2) != 2 {
			t.Errorf("a has %d at 3, b has %d at 2", a.At(3), again.At(2))
		}
	})
}

// TestInSync checks that a member that can't be reached is not in sync.
func TestInSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.Add(), r.Add()
		nodetest.Pass(20 * time.Second)
		if s, err := a.Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("%v, %+v", err, s)
		}
		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
		a.Write(t, 1, 1)
		nodetest.Pass(6 * time.Second)
		if s, err := a.Status(t.Context()); err != nil || s.InSync {
			t.Errorf("in sync six seconds after the network was cut: %v, %+v", err, s.Members)
		}
	})
}

// TestOwnFormerRun checks that a member that is killed and restarts at the same address does not take its earlier instance for
// another member.
func TestOwnFormerRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		r.Add()
		b := r.Add()
		nodetest.Pass(20 * time.Second)
		r.Net.Kill(b.Addr)
		config, kernel, m := r.Prepare(1, mapwatch.Shape{})
		again := r.Start(config, kernel, m)
		nodetest.Pass(2 * time.Second)
		for _, m := range again.Members() {
			if m.Node == "n1" && !m.Self {
				t.Errorf("its former run is a member: %+v", m)
			}
		}
		begin := time.Now()
		again.Stop()
		err := <-again.Ended
		again.Ended <- err
		if took := time.Since(begin); err != nil || took > 3*time.Second {
			t.Errorf("left with %v after %v", err, took)
		}
	})
}
