package node_test

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const rigCapture = "/sys/fs/bpf/mapgossip"

// step is a point at which an agent can stall, so that a test can kill it exactly there.
type step int

const (
	stepRead    step = iota // a batch was read from the ring, and the Node does not have it yet
	stepApply               // entries are on disk, and not in the kernel map yet
	stepApplied             // entries are in the kernel map, and the disk does not say so yet
	stepRelease             // a batch was handled, and not released yet
	stepWatch               // the next agent has not taken over the capture yet
	steps
)

// stalling is a kernel whose process stalls at each step for as long as the test says.
type stalling struct {
	mapwatch.Kernel

	killed atomic.Bool // the goroutines of the process go on, and must not open the map again

	mu    sync.Mutex
	times [steps]time.Duration
}

func (k *stalling) set(times [steps]time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.times = times
}

func (k *stalling) stall(s step) {
	k.mu.Lock()
	d := k.times[s]
	k.mu.Unlock()
	time.Sleep(d) // synctest's clock
}

type stallingMap struct {
	mapwatch.Map
	k *stalling
}

func (k *stalling) Open(target string) (mapwatch.Map, error) {
	if k.killed.Load() {
		return nil, mapwatch.ErrNotFound
	}
	m, err := k.Kernel.Open(target)
	if err != nil {
		return nil, err
	}
	return &stallingMap{m, k}, nil
}

func (k *stalling) Reopen(old mapwatch.Map) (mapwatch.Map, error) {
	return k.Open(old.Shape().Target)
}

func (m *stallingMap) Apply(ops []mapwatch.Op) {
	m.k.stall(stepApply)
	m.Map.Apply(ops)
	m.k.stall(stepApplied)
}

type stallingWatch struct {
	mapwatch.Watch
	batches chan mapwatch.Batch
}

func (w *stallingWatch) Batches() <-chan mapwatch.Batch { return w.batches }

func (k *stalling) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	k.stall(stepWatch)
	options.RingBytes = 64 << 10
	inner, err := k.Kernel.Watch([]mapwatch.Map{maps[0].(*stallingMap).Map}, options)
	if err != nil {
		return nil, err
	}
	w := &stallingWatch{inner, make(chan mapwatch.Batch, 1<<10)}
	go func() {
		defer close(w.batches)
		for batch := range inner.Batches() {
			passed := batch
			if len(batch.Changes) > 0 {
				k.stall(stepRead)
				passed.OnRelease(func() { k.stall(stepRelease); batch.Release() })
			}
			w.batches <- passed
		}
	}()
	return w, nil
}

// startStalling starts a member with a state directory, on a kernel that stalls.
func startStalling(r *nodetest.Rig, i int, pins string) (*nodetest.Host, *stalling) {
	l := r.PrepareHost(i)
	kernel := &stalling{Kernel: l.Kernel}
	l.Config.Kernel, l.Config.CapturePins = kernel, pins
	l.Up()
	return l, kernel
}

// kill ends the agent of l as kill -9 does, and returns as soon as the next one can start.
func (k *stalling) kill(l *nodetest.Host) {
	k.killed.Store(true)
	l.Disk.Kill()
	l.Kernel.Kill()
	l.Rig.Net.Kill(l.Addr)
	_ = l.Close() // fails: all that it had open is gone
	l.Down(true)
	k.killed.Store(false)
}

// wantValueAt fails the test unless the map has the value at key. The value 0 means that the key is
// absent.
func wantValueAt(t *testing.T, n *nodetest.Member, key, value int) {
	t.Helper()
	want := ""
	if value != 0 {
		want = string(nodetest.Number(value))
	}
	if got := n.Map.Content()[string(nodetest.Number(key))]; got != want {
		t.Errorf("key %d is %x, want %x", key, got, want)
	}
}

// TestPinsKeepOverwrittenWrite checks that pinned capture saves a local write that the agent
// overwrote with an older entry just before a kill. Only the ring buffer still has that write.
func TestPinsKeepOverwrittenWrite(t *testing.T) {
	for _, takeOver := range []time.Duration{0, 2 * node.FirstWatchWait} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: 10 * time.Millisecond})
			a := r.Add()
			b, kernel := startStalling(r, 1, rigCapture)
			nodetest.Pass(5300 * time.Millisecond)
			kernel.set([steps]time.Duration{stepRead: time.Second})
			a.Write(t, 1, 1)
			nodetest.Pass(time.Millisecond)
			b.Write(t, 1, 2)
			nodetest.Pass(100 * time.Millisecond)
			wantValueAt(t, b.Member, 1, 1)
			kernel.kill(b)
			kernel.set([steps]time.Duration{stepWatch: takeOver})
			b.Up()
			nodetest.Pass(takeOver + 5*time.Second)
			r.Converge(t, time.Minute)
			wantValueAt(t, a, 1, 2)
		})
	}
}

// TestKillAfterApply checks that a key stays deleted if a program deletes it just after the agent's
// insert, and the agent is killed before it reads the record. Without pinned capture, this holds
// only if the agent had completed its write.
func TestKillAfterApply(t *testing.T) {
	for pins, applied := range map[string]time.Duration{"": 0, rigCapture: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a := r.Add()
			b, kernel := startStalling(r, 1, pins)
			nodetest.Pass(5300 * time.Millisecond)
			kernel.set([steps]time.Duration{stepRead: time.Second, stepApplied: applied})
			a.Write(t, 1, 1)
			nodetest.Pass(50 * time.Millisecond)
			b.RemoveKeys(t, 1, 2)
			nodetest.Pass(50 * time.Millisecond)
			kernel.kill(b)
			kernel.set([steps]time.Duration{})
			b.Up()
			nodetest.Pass(5 * time.Second)
			r.Converge(t, time.Minute)
			if len(a.Map.Content()) != 0 {
				t.Errorf("pins %q: the deleted key is back", pins)
			}
		})
	}
}

// TestPinsOverflowRevivesNothing checks that a key stays deleted if it is inserted just before a
// kill, and deleted while the pinned ring buffer is full.
func TestPinsOverflowRevivesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		b, kernel := startStalling(r, 1, rigCapture)
		nodetest.Pass(5 * time.Second)
		b.Write(t, 1, 1)
		b.RemoveKeys(t, 1, 2)
		nodetest.Pass(time.Second)
		kernel.set([steps]time.Duration{stepRead: time.Second})
		b.Write(t, 1, 2)
		nodetest.Pass(100 * time.Millisecond)
		kernel.kill(b)
		for value := range 2000 {
			b.Write(t, 2, value)
		}
		b.RemoveKeys(t, 1, 2)
		kernel.set([steps]time.Duration{})
		b.Up()
		nodetest.Pass(5 * time.Second)
		r.Converge(t, time.Minute)
		wantValueAt(t, a, 1, 0)
		wantValueAt(t, a, 2, 1999)
	})
}

// TestPinsLoseNoWrite lets two hosts write and delete the same keys while one agent stalls at
// random steps and is killed, also during its start. Each key must end with its last write.
func TestPinsLoseNoWrite(t *testing.T) {
	need.Long(t)
	for i := range uint64(6) {
		s := seed.Base() + i
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { killWithPins(t, s) })
		})
	}
}

func killWithPins(t *testing.T, s uint64) {
	const rounds, keys, writes = 12, 64, 5
	random := rand.New(rand.NewPCG(s, 0))
	upTo := func(d time.Duration) time.Duration { return time.Duration(1 + random.Int64N(int64(d))) }
	r := nodetest.New(t, s, simnet.Link{Delay: upTo(10 * time.Millisecond)})
	a := r.Add()
	b, kernel := startStalling(r, 1, rigCapture)
	maps := []*nodetest.Member{a, b.Member} // the kernel map outlives the agent
	value := 0
	for round := range rounds {
		// The agent does not write an entry that repeats what the store has. Such an entry loses to
		// an earlier change whose record is late, even without a kill. So a deletes only keys that
		// b has, and each key is deleted at most once.
		first, deleted := round*2*keys, make(map[int]bool)
		for key := first; key < first+2*keys; key += 2 {
			a.Write(t, key, -1)
		}
		nodetest.Pass(2 * time.Second)
		r.Converge(t, time.Minute)
		var times [steps]time.Duration
		for s := range times {
			if random.IntN(2) == 0 {
				times[s] = upTo(20 * time.Millisecond)
			}
		}
		kernel.set(times)

		last, history := make(map[int]int), make(map[int][]string)
		var programs sync.WaitGroup
		began, writer := time.Now(), rand.New(rand.NewPCG(random.Uint64(), 0))
		programs.Go(func() {
			for i := range keys * writes { // a few keys at a time, so that no later write hides a loss
				time.Sleep(time.Duration(1 + writer.Int64N(int64(time.Millisecond))))
				key, host := first+i/writes+writer.IntN(8), writer.IntN(2)
				value++
				wrote := value
				if filled := key%2 == 0; writer.IntN(3) == 0 && (filled && !deleted[key] || !filled && host == 1) {
					deleted[key] = true
					if wrote = 0; maps[host].Map.Remove(nodetest.Number(key), 0) != nil {
						continue // the key is not there
					}
				} else if err := maps[host].Map.Write(nodetest.Number(key), nodetest.Number(value), 0); err != nil {
					t.Error(err)
				}
				last[key] = wrote
				history[key] = append(history[key], fmt.Sprintf("%v: n%d writes %x", time.Since(began), host, wrote))
			}
		})
		var kills []time.Duration
		for wait := upTo(160 * time.Millisecond); len(kills) == 0 || random.IntN(2) == 0; wait = upTo(30 * time.Millisecond) {
			nodetest.Pass(wait)
			kills = append(kills, time.Since(began))
			kernel.kill(b)
			b.Up()
		}
		programs.Wait()
		kernel.set([steps]time.Duration{})
		nodetest.Pass(time.Second)
		r.Converge(t, time.Minute)
		for key, want := range last {
			if wantValueAt(t, a, key, want); t.Failed() {
				t.Fatalf("round %d, stalls %v, kills at %v:\n%s", round, times, kills, strings.Join(history[key], "\n"))
			}
		}
	}
}

// TestOptionalPins checks that a Node which cannot use its pins fails, unless they are optional. It
// then has hooks all the same, and does not claim at Retire that hooks are left.
func TestOptionalPins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.PrepareHost(1)
		m, err := b.Kernel.Open(b.Config.Maps[0].Target)
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		other, err := b.Kernel.Watch([]mapwatch.Map{m}, mapwatch.Options{Pins: rigCapture})
		if err != nil {
			t.Fatal(err)
		}
		defer other.Close()

		strict, _, _ := r.Prepare(2, mapwatch.Shape{})
		strict.Kernel, strict.CapturePins, strict.StateFS = b.Kernel, rigCapture, fakefs.New().Mount()
		if _, err := node.New(strict); !errors.Is(err, mapwatch.ErrInUse) {
			t.Errorf("with pins that were asked for: %v, want ErrInUse", err)
		}

		var log strings.Builder
		b.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		b.Config.CapturePins = rigCapture
		b.Config.CapturePinsOptional = true
		b.Up()
		nodetest.Pass(5 * time.Second)
		b.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		wantValueAt(t, a, 1, 1)
		b.Retire()
		b.Down(false)
		said := log.String()
		if !strings.Contains(said, "capture by fexit") || !strings.Contains(said, "hooks are not pinned") || strings.Contains(said, "pinned hooks may still") {
			t.Errorf("the log is wrong:\n%s", said)
		}
	})
}
