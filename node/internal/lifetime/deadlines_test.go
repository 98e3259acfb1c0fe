package lifetime_test

import (
	"bytes"
	"encoding/binary"
	"slices"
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

// collectedNAT is a host with a NAT like Cilium's. The connection tracking map has an element with
// a deadline for each client. The NAT map has two elements for each client: one with the client's
// port, and a reverse element that leads from the port to the client.
type collectedNAT struct {
	*nodetest.Host
	tracks *fake.Map
	booted time.Time
}

func clientKey(client int) []byte { return []byte{1, byte(client >> 8), byte(client), 7: 0} }

func reverseKey(port int) []byte { return []byte{2, byte(port >> 8), byte(port), 7: 0} }

// withCollectedNATs runs a test with and without hooks, on two hosts whose maps of ports have these
// sizes.
func withCollectedNATs(t *testing.T, sizes [2]int, test func(t *testing.T, a, b *collectedNAT)) {
	t.Parallel()
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				var hosts [2]*collectedNAT
				for i, size := range sizes {
					shape := mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: size, EvictsFrom: size - 10}
					h := &collectedNAT{Host: r.HostOf(r.Prepare(i, shape)), booted: time.Now().Add(-time.Hour << i)}
					h.tracks = h.Kernel.AddMap(mapwatch.Shape{Target: nodetest.TracksPin, MaxEntries: 4096})
					h.Config.Capture, h.Config.ScanInterval = mode, time.Second
					h.Config.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(h.booted)}, nil }
					h.Config.Maps = []node.MapConfig{
						{Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{Only: "value[0:1]=2", Deletes: node.DeletesNewest, Keeps: "flows=0x02+value[1:8]\ntracks=key[0:8]"}},
						{Name: "tracks", Target: nodetest.TracksPin, MapOptions: node.MapOptions{Only: "kept", Keeps: "flows=key[0:8]",
							Fields: "value[0:8]: time deadline", Refresh: 5 * time.Second, IdleTimeout: time.Hour}},
					}
					h.Up()
					hosts[i] = h
				}
				nodetest.Pass(5 * time.Second)
				test(t, hosts[0], hosts[1])
			})
		})
	}
}

func (h *collectedNAT) deadline(in time.Duration) []byte {
	return binary.NativeEndian.AppendUint64(nil, uint64(time.Since(h.booted)+in))
}

func (h *collectedNAT) connect(t *testing.T, client, port int, lifetime time.Duration) {
	t.Helper()
	nodetest.WritePadded(t, h.Map, reverseKey(port), clientKey(client))
	nodetest.WritePadded(t, h.tracks, clientKey(client), h.deadline(lifetime))
	nodetest.WritePadded(t, h.Map, clientKey(client), reverseKey(port))
}

// forward lets a packet extend the deadline of a connection.
func (h *collectedNAT) forward(t *testing.T, client, port int) {
	t.Helper()
	if err := h.tracks.Poke(clientKey(client), h.deadline(time.Hour)); err != nil || !h.Map.Use(clientKey(client)) || !h.Map.Use(reverseKey(port)) {
		t.Fatalf("%s has lost connection %d: %v", h.Config.Node, client, err)
	}
}

// collect plays the program's collector. It deletes the expired connections and the reverse
// elements of their ports, without checking whether another client has the port by now.
func (h *collectedNAT) collect() {
	for key, value := range h.tracks.Content() {
		if time.Duration(binary.NativeEndian.Uint64([]byte(value))) < time.Since(h.booted) {
			_ = h.tracks.Remove([]byte(key), 0)
			if reverse, has := h.Map.Get([]byte(key)); has {
				_, _ = h.Map.Remove([]byte(key), 0), h.Map.Remove(reverse, 0)
			}
		}
	}
}

func (h *collectedNAT) wantConnection(t *testing.T, client, port int) {
	t.Helper()
	_, tracked := h.tracks.Get(clientKey(client))
	out, _ := h.Map.Get(clientKey(client))
	if back, _ := h.Map.Get(reverseKey(port)); !tracked || !bytes.Equal(out, reverseKey(port)) || !bytes.Equal(back, clientKey(client)) {
		t.Fatalf("%s has of connection %d: track %t, port %x, reverse element %x", h.Config.Node, client, tracked, out, back)
	}
}

func (h *collectedNAT) wantElements(t *testing.T, tracks, flows int) {
	t.Helper()
	if h.tracks.Len() != tracks || h.Map.Len() != flows {
		t.Fatalf("%s has %x and %x, want %d and %d elements", h.Config.Node, h.tracks.Content(), h.Map.Content(), tracks, flows)
	}
}

// TestDeadlinePassed lets the program's collector delete an expired connection. The agent must
// neither restore the connection nor report it missing, until the owner extends the deadline.
func TestDeadlinePassed(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 1, 101, time.Hour)
		a.connect(t, 2, 102, 2*time.Second)
		nodetest.Pass(10 * time.Second)
		b.wantElements(t, 2, 4)
		for _, event := range []func(){
			func() {
				b.collect()
				if r := b.RehearseOne(t, "n0"); r.GoOn != r.Total || r.Total == 0 {
					t.Errorf("directly after the collection: %+v", r)
				}
			},
			func() { nodetest.WritePadded(t, a.tracks, clientKey(2), a.deadline(-6*time.Second)) },
			func() { b.Down(true); b.Up() },
			func() {
				b.Down(false)
				b.Map = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapwatch.TypeLRUHash, MaxEntries: 100})
				b.tracks = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.TracksPin, MaxEntries: 4096})
				b.Up()
			},
		} {
			event()
			nodetest.Pass(6 * time.Second)
			a.wantElements(t, 2, 4)
			b.wantElements(t, 1, 2)
			nodetest.WantFit(t, b.Host, "")
			if s := b.MapStatus(t); s.Entries != 2 || s.Evicted != 0 || s.Counters.Undeleted != 0 {
				t.Errorf("%d entries count, %d are evicted, and %d deletes undone", s.Entries, s.Evicted, s.Counters.Undeleted)
			}
		}
		a.forward(t, 2, 102)
		nodetest.Pass(3 * time.Second)
		b.wantConnection(t, 2, 102)
	})
}

// TestDeadlineJustPassed lets the program's collector delete connections whose deadline passed less
// than MapOptions.Refresh ago. The agent must restore each connection, unless a new connection has
// taken its port.
func TestDeadlineJustPassed(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 1, 101, 3*time.Second)
		a.connect(t, 2, 102, 3*time.Second)
		nodetest.Pass(3100 * time.Millisecond)
		b.collect()
		b.connect(t, 3, 102, time.Hour)
		nodetest.Pass(4 * time.Second)
		b.wantConnection(t, 1, 101)
		b.wantElements(t, 2, 4)
		nodetest.Pass(2 * time.Second)
		b.collect()
		nodetest.Pass(5 * time.Second)
		b.wantConnection(t, 3, 102)
		b.wantElements(t, 1, 2)
	})
}

// TestDeadlineOfAnotherKeeper checks that a dependent is restored if any of its parents is live, or
// if it has no parent.
func TestDeadlineOfAnotherKeeper(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 1, 101, time.Second)
		a.connect(t, 2, 101, time.Hour)
		nodetest.WritePadded(t, a.Map, clientKey(3), reverseKey(103))
		nodetest.Pass(10 * time.Second)
		b.collect()
		if err := b.Map.Remove(clientKey(3), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(4 * time.Second)
		b.wantConnection(t, 2, 101)
		b.wantElements(t, 1, 3)
	})
}

// TestDeadlineOrphans deletes connections after the owner's kernel has evicted their NAT elements.
// The standby must delete its copies of those elements. It must keep shared elements, static
// elements, and elements that the owner still has.
func TestDeadlineOrphans(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 200}, func(t *testing.T, a, b *collectedNAT) {
		for client, port := range []int{100, 101, 102} {
			a.connect(t, client, port, time.Second)
		}
		a.connect(t, 3, 101, time.Hour)
		nodetest.WritePadded(t, a.Map, clientKey(4), reverseKey(104))
		nodetest.Pass(3 * time.Second)
		for client := 10; client < 60; client++ {
			a.connect(t, client, 100+client, time.Hour)
			a.Map.Use(clientKey(2))
			a.Map.Use(reverseKey(102))
			nodetest.Pass(100 * time.Millisecond)
		}
		nodetest.Pass(3 * time.Second)
		for client := range 3 {
			if err := a.tracks.Remove(clientKey(client), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(8 * time.Second)
		a.wantElements(t, 51, 100)
		for want, keys := range map[bool][][]byte{
			false: {clientKey(0), reverseKey(100), clientKey(1)},
			true:  {clientKey(2), reverseKey(102), clientKey(3), reverseKey(101), clientKey(4)},
		} {
			for _, key := range keys {
				if _, has := b.Map.Get(key); has != want {
					t.Errorf("the standby has %x: %t, want %t", key, has, want)
				}
			}
		}
	})
}

// TestDeadlineOfEvicted checks that a host that has evicted connections reports itself unfit to
// take over, until their deadline passes.
func TestDeadlineOfEvicted(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 1, 101, 10*time.Second)
		nodetest.Pass(3 * time.Second)
		for private := range 100 {
			nodetest.WritePadded(t, b.Map, clientKey(1000+private), nil)
		}
		nodetest.Pass(4 * time.Second)
		nodetest.WantFit(t, b.Host, "evicted")
		nodetest.Pass(5 * time.Second)
		nodetest.WantFit(t, b.Host, "")
	})
}

// TestDeadlineEvictedReturns checks that an idle connection whose copy a burst has evicted is
// restored once the collectors have made space.
func TestDeadlineEvictedReturns(t *testing.T) {
	need.Long(t)
	withCollectedNATs(t, [2]int{200, 100}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 1, 101, time.Hour)
		nodetest.Pass(3 * time.Second)
		for client := 10; client < 80; client++ {
			a.connect(t, client, 100+client, 10*time.Second)
			nodetest.Pass(100 * time.Millisecond)
		}
		nodetest.Pass(20 * time.Second)
		if _, has := b.Map.Get(clientKey(1)); has {
			t.Fatal("the full map has the oldest connection")
		}
		a.collect()
		b.collect()
		nodetest.Pass(15 * time.Second)
		b.wantConnection(t, 1, 101)
		b.wantElements(t, 1, 2)
	})
}

// TestDeadlineDeclaredWrongly checks that no connection counts as expired if the field that is
// declared as its deadline never holds a future time.
func TestDeadlineDeclaredWrongly(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 1, 101, 0)
		nodetest.Pass(time.Minute)
		b.collect()
		nodetest.Pass(4 * time.Second)
		b.wantConnection(t, 1, 101)
		if r := b.RehearseOne(t, "n0"); r.Total == 0 {
			t.Errorf("the rehearsal skips the connection: %+v", r)
		}
	})
}

// TestDeadlineEvictedByOwner checks that a host whose kernel has evicted its own connection is fit
// to take over again once the map has space.
func TestDeadlineEvictedByOwner(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, _ *collectedNAT) {
		a.connect(t, 1, 101, time.Hour)
		nodetest.Pass(3 * time.Second)
		for private := range 100 {
			nodetest.WritePadded(t, a.Map, clientKey(1000+private), nil)
		}
		nodetest.Pass(4 * time.Second)
		nodetest.WantFit(t, a.Host, "evicted")
		for private := range 100 {
			if err := a.Map.Remove(clientKey(1000+private), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(10 * time.Second)
		nodetest.WantFit(t, a.Host, "")
	})
}

// TestDeadlineReloaded checks that members may differ in whether they declare a time field as a
// deadline. An agent that declares no deadline restores expired connections.
func TestDeadlineReloaded(t *testing.T) {
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 1, 101, 3*time.Second)
		nodetest.Pass(10 * time.Second)
		for i, kind := range []string{"time deadline", "time", "time deadline"} {
			b.Config.Maps = slices.Clone(b.Config.Maps)
			b.Config.Maps[1].Fields = "value[0:8]: " + kind
			if err := b.Reload(t.Context(), b.Config); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(4 * time.Second)
			b.collect()
			nodetest.Pass(4 * time.Second)
			b.wantElements(t, i%2, i%2*2)
			nodetest.WantFit(t, b.Host, "")
		}
	})
}

// TestKeptCopiesOutlastOverflow checks that a standby with a slightly smaller map never loses a
// busy connection, and stays fit to take over.
func TestKeptCopiesOutlastOverflow(t *testing.T) {
	need.Long(t)
	withCollectedNATs(t, [2]int{200, 196}, func(t *testing.T, a, b *collectedNAT) {
		a.connect(t, 0, 1000, time.Hour)
		nodetest.Pass(2 * time.Second)
		for client := 1; client < 250; client++ {
			a.connect(t, client, 1000+client, time.Second)
			a.forward(t, 0, 1000)
			nodetest.Pass(150 * time.Millisecond)
			b.wantConnection(t, 0, 1000)
		}
		nodetest.Pass(3 * time.Second)
		nodetest.WantFit(t, b.Host, "")
	})
}

// TestDroppedCopyIsNotPrivate checks that a port can be reused while the standby still has its old
// reverse element, whose entry was dropped from the store for its age. The standby must not mistake
// that copy for an unreplicated element of its own.
func TestDroppedCopyIsNotPrivate(t *testing.T) {
	need.Long(t)
	withCollectedNATs(t, [2]int{100, 100}, func(t *testing.T, a, b *collectedNAT) {
		for client := range 130 {
			a.connect(t, client, 1000+client, time.Second)
			nodetest.Pass(100 * time.Millisecond)
			b.Map.Use(reverseKey(1000))
			b.Map.Use(reverseKey(1001))
		}
		for i := range 2 { // The second port is reused after a restart.
			nodetest.Pass(4 * time.Second)
			a.connect(t, 500+i, 1000+i, time.Hour)
			nodetest.Pass(4 * time.Second)
			b.wantConnection(t, 500+i, 1000+i)
			nodetest.WantFit(t, b.Host, "")
			b.Down(false)
			b.Up()
		}
	})
}
