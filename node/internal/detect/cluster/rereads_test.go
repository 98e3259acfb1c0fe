package cluster

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// readCounter is a kernel that counts the reads of its maps, and lets each scan take some virtual time.
type readCounter struct {
	mapwatch.Kernel
	lookups, scans, scanTakes atomic.Int64
	searchTakes               atomic.Int64 // If searchTakes is not 0, the maps can search for new keys, which takes that long.
	counts                    func() int   // If counts is not nil, the kernel counts the elements of its map, as that of a trie.
}

type readCounted struct {
	mapwatch.Map
	by *readCounter
}

func (k *readCounter) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	return readCounted{m, k}, err
}

func (k *readCounter) Watch(maps []mapwatch.Map, o mapwatch.Options) (mapwatch.Watch, error) {
	return k.Kernel.Watch([]mapwatch.Map{maps[0].(readCounted).Map}, o)
}

func (m readCounted) Lookup(key []byte) ([]byte, error) {
	m.by.lookups.Add(1)
	return m.Map.Lookup(key)
}

func (m readCounted) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	m.by.scans.Add(1)
	time.Sleep(time.Duration(m.by.scanTakes.Load()))
	return m.Map.Scan(ctx, fn)
}

func (m readCounted) SearchesInserts() bool     { return m.by.searchTakes.Load() > 0 }
func (m readCounted) Inserts() mapwatch.Scanner { return searched{m} }

func (m readCounted) HasLen(elements int) bool {
	return m.by.counts != nil && m.by.counts() == elements
}

func (m readCounted) Skim(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	return m.Scan(ctx, fn)
}

// searched is the search of a readCounted. It passes the old keys, too.
type searched struct{ readCounted }

func (m searched) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	if !m.SearchesInserts() {
		return m.readCounted.Scan(ctx, fn)
	}
	time.Sleep(time.Duration(m.by.searchTakes.Load()))
	return m.Map.Scan(ctx, fn)
}

// firewallHost is a host whose program inserts a connection as synSent, and notes the reply through
// a pointer.
type firewallHost struct {
	*nodetest.Member
	reads *readCounter
}

const synSent, established, closed = 1, 2, 3

func firewalls(t *testing.T, mode mapwatch.Mode, shape mapwatch.Shape, change ...func(*node.Config)) (r *nodetest.Rig, a, b firewallHost) {
	r = nodetest.New(t, 1, simnet.Link{Delay: 200 * time.Microsecond})
	add := func() firewallHost {
		c, kernel, m := r.Prepare(len(r.Members), shape)
		reads := &readCounter{Kernel: kernel}
		c.Capture, c.Kernel = mode, reads
		for _, f := range change {
			f(&c)
		}
		return firewallHost{r.Start(c, kernel, m), reads}
	}
	a, b = add(), add()
	nodetest.Pass(5 * time.Second)
	return r, a, b
}

func (h firewallHost) set(t *testing.T, key, state int) {
	t.Helper()
	if err := h.Map.Poke(nodetest.Number(key), nodetest.Number(state)); err != nil {
		t.Fatal(err)
	}
}

func (h firewallHost) holds(key, state int) bool {
	value, _ := h.Map.Get(nodetest.Number(key))
	return bytes.Equal(value, nodetest.Number(state))
}

// open inserts a key every 50 ms, starting at first, and returns the next key.
func (h firewallHost) open(t *testing.T, first int, length time.Duration) int {
	for end := time.Now().Add(length); time.Now().Before(end); first++ {
		h.Write(t, first, synSent)
		nodetest.Pass(50 * time.Millisecond)
	}
	return first
}

// TestCrashUnderTraffic bounds the share of connections that a crash would lose, at 200 new
// connections a second. At each millisecond, it counts the established connections whose packets
// the other host would drop. The share is relative to 1,100 open connections, which is what that
// rate gives if each lasts 5.5 s.
func TestCrashUnderTraffic(t *testing.T) {
	need.Long(t)
	const gap, open, warm, length = 5, 1100, 1500, 3500 // The times are in milliseconds.
	for mode, percent := range map[mapwatch.Mode]float64{mapwatch.ModeFexit: 0.2, mapwatch.ModeFentry: 0.2, mapwatch.ModeScan: 0.5} {
		for name, c := range map[string]struct {
			shape   mapwatch.Shape
			options node.MapOptions
		}{
			"plain":    {shape: mapwatch.Shape{MaxEntries: 1000}},
			"fields":   {mapwatch.Shape{MaxEntries: 1000}, node.MapOptions{Fields: "value[0:4]: local", IdleTimeout: time.Hour}},
			"full LRU": {shape: mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 256}},
		} {
			t.Run(fmt.Sprint(mode, " ", name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					_, a, b := firewalls(t, mode, c.shape, func(config *node.Config) { config.Maps[0].MapOptions = c.options })
					replies, exposed, lost := map[int][]int{}, map[int]bool{}, 0
					for ms := range length {
						if key := ms / gap; ms%gap == 0 {
							a.Write(t, key, synSent)
							at := ms + []int{0, 1, 6, 23}[key%4]
							replies[at] = append(replies[at], key)
						}
						for _, key := range replies[ms] {
							if a.set(t, key, established); ms >= warm {
								exposed[key] = true
							}
						}
						lost += len(exposed)
						nodetest.Pass(time.Millisecond)
						for key := range exposed {
							if b.holds(key, established) {
								delete(exposed, key)
							}
						}
					}
					if got := 100 * float64(lost) / (length - warm) / open; got > percent {
						t.Errorf("a crash loses %.2f %% of the connections, want at most %.1f %%", got, percent)
					}
					if c := b.MapStatus(t).Counters; c.Local+c.Refreshed > 0 {
						t.Errorf("the host without packets has made versions: %+v", c)
					}
				})
			})
		}
	}
}

// TestUnusualHandshakes checks that both hosts soon see the reply of a handshake in three cases:
// the reply takes a second, the key is reused, or the reply arrives at another host than the first
// packet did.
func TestUnusualHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b := firewalls(t, mapwatch.ModeFexit, mapwatch.Shape{})
		for _, c := range []struct {
			name          string
			key           int
			via           firewallHost
			reply, within time.Duration
		}{
			{"slow", 1, a, 1050 * time.Millisecond, 150 * time.Millisecond},
			{"reused", 1, a, time.Millisecond, 10 * time.Millisecond},
			{"asymmetric", 2, b, 3 * time.Millisecond, 10 * time.Millisecond},
		} {
			a.Write(t, c.key, synSent)
			nodetest.Pass(c.reply)
			c.via.set(t, c.key, established)
			if nodetest.Pass(c.within); !a.holds(c.key, established) || !b.holds(c.key, established) {
				t.Errorf("%s: a host lacks the reply after %v", c.name, c.within)
			}
			nodetest.Pass(2 * time.Second)
		}
	})
}

func TestNoRereadsOfFillsAndRefreshes(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		const keys = 20_000
		_, a, b := firewalls(t, mapwatch.ModeFexit, mapwatch.Shape{MaxEntries: 2 * keys}, func(c *node.Config) {
			c.Maps[0].Fields, c.Maps[0].Refresh = "value[0:4]: local", 4*time.Second
		})
		a.Map.SetUses(nodetest.UseOf(0, code.Inserts))
		for key := range keys {
			a.Write(t, key, synSent)
		}
		nodetest.Pass(5 * time.Second)
		if lookups := a.reads.lookups.Swap(0); lookups > keys/2 || b.Map.Len() != keys {
			t.Errorf("a fill took %d lookups, and %d of %d keys have arrived", lookups, b.Map.Len(), keys)
		}
		a.Write(t, 0, synSent)
		nodetest.Pass(2 * time.Second)
		if lookups, refreshed := a.reads.lookups.Load(), a.MapStatus(t).Counters.Refreshed; lookups > 0 || refreshed != 1 {
			t.Errorf("%d refreshes took %d lookups", refreshed, lookups)
		}
	})
}
