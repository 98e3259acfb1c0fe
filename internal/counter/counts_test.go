package counter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

const countedElements = 3

// countedPlaces are the counters in a test value: one of 8 bytes, and one of 4.
var countedPlaces = []mapwatch.Counter{{At: 0, Bytes: 8}, {At: 8, Bytes: 4}}

// countingHost is a simulated host whose kernel, disk and agent can each be lost separately.
type countingHost struct {
	name   string
	kernel *fake.Map
	tally  mapwatch.Tally
	disk   map[string]crdt.Entry
	how    Counting
	*Counts
}

// boot simulates a boot of the host, which gets a new kernel with an empty map.
func (h *countingHost) boot(t *rapid.T) {
	k := fake.NewKernel(nil)
	h.kernel = k.AddMap(mapwatch.Shape{Target: "/m", Type: mapwatch.TypeArray, ValueBytes: 12, MaxEntries: countedElements})
	m, err := k.Open("/m")
	if err == nil {
		h.tally, err = m.Tally(countedPlaces, layout.Layout{})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// newElements returns the Map of the other fields, without entries.
func newElements(shape mapwatch.Shape, member string, clock *crdt.Clock) *policy.Map {
	store := crdt.NewStore(shape.KeyBytes, shape.ValueBytes)
	return policy.New(engine.New(store, member, clock, maphash.MakeSeed()), shape, policy.Options{})
}

// start starts the agent, which knows only what is on disk.
func (h *countingHost) start(t *rapid.T) {
	h.Counts = New(4, len(countedPlaces), h.name, crdt.NewClock(time.Hour), maphash.MakeSeed())
	h.how = Counting{Narrow: 0b10, Synced: true, Elements: newElements(h.kernel.Shape(), h.name, crdt.NewClock(time.Hour))}
	for _, e := range h.disk {
		if err := h.Restore(e, 0); err != nil {
			t.Fatal(err)
		}
	}
	h.SetAuthor(AuthorOf(h.tally.Author()))
}

// save writes the new entries to the simulated disk, and returns them.
func (h *countingHost) save() (entries []crdt.Entry) {
	for _, slot := range h.TakeChanges().Save {
		e, _ := h.Store.At(slot)
		e.Key, e.Value = slices.Clone(e.Key), slices.Clone(e.Value)
		h.disk[string(e.Key)] = e
		entries = append(entries, e)
	}
	return entries
}

// exchange updates the kernel's counters, and returns the entries to send to other members. It stops after limit elements, as
// if the agent were killed.
func (h *countingHost) exchange(limit int, wall int64) []crdt.Entry {
	h.save()
	h.QueueBacklog(math.MaxInt)
	for ops := h.Due(limit, &h.how); len(ops) > 0; ops = h.Due(0, &h.how) {
		h.tally.Exchange(ops)
		for _, op := range ops {
			h.Exchanged(op, &h.how, wall)
		}
	}
	return h.save()
}

func (h *countingHost) merge(t *rapid.T, entries []crdt.Entry) {
	for _, e := range entries {
		if _, _, err := h.Receive(e, "other"); err != nil && !errors.Is(err, crdt.ErrDeleted) {
			t.Fatal(err)
		}
	}
}

func elementKey(i int) []byte { return binary.NativeEndian.AppendUint32(nil, uint32(i)) }

// TestCounts compares the counters in all kernel maps with a sum that the test calculates itself. Programs on all hosts add to
// the counters and set them to zero, whether their agent runs or not. Agents are killed at any moment, and can lose their disk
// if other hosts have its entries. Hosts reboot. Frames are lost, delayed and repeated.
func TestCounts(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var hosts []*countingHost
		for i := range 3 {
			h := &countingHost{name: fmt.Sprint("n", i), disk: make(map[string]crdt.Entry)}
			h.boot(t)
			h.start(t)
			hosts = append(hosts, h)
		}
		var sum [countedElements][2]uint64
		var frames [][]crdt.Entry
		wall := int64(time.Hour)
		host := rapid.SampledFrom(hosts)
		element := rapid.IntRange(0, countedElements-1)
		read := func(h *countingHost) {
			for i := range countedElements {
				h.Read(elementKey(i))
			}
		}
		syncWith := func(h, other *countingHost) {
			var all []crdt.Entry
			for e := range other.Store.All() {
				all = append(all, crdt.Entry{Key: slices.Clone(e.Key), Value: slices.Clone(e.Value), Version: e.Version, Deleted: e.Deleted})
			}
			h.merge(t, all)
			h.exchange(math.MaxInt, wall)
		}
		t.Repeat(map[string]func(*rapid.T){
			"": func(*rapid.T) { wall += int64(time.Millisecond) },
			"add": func(t *rapid.T) {
				h, i, c := host.Draw(t, "host"), element.Draw(t, "element"), rapid.IntRange(0, 1).Draw(t, "counter")
				n := rapid.SampledFrom([]uint64{1, 7, 1 << 31, 1 << 40}).Draw(t, "n")
				if err := h.kernel.Add(elementKey(i), countedPlaces[c].At, countedPlaces[c].Bytes, n, 0); err != nil {
					t.Fatal(err)
				}
				sum[i][c] += n
			},
			"zero": func(t *rapid.T) {
				h, i := host.Draw(t, "host"), element.Draw(t, "element")
				value, _ := h.kernel.Get(elementKey(i))
				if value == nil {
					return
				}
				sum[i][0] -= binary.NativeEndian.Uint64(value)
				sum[i][1] -= uint64(binary.NativeEndian.Uint32(value[8:]))
				if err := h.kernel.Poke(elementKey(i), make([]byte, 12)); err != nil {
					t.Fatal(err)
				}
			},
			"read": func(t *rapid.T) {
				h := host.Draw(t, "host")
				read(h)
				frames = append(frames, h.exchange(rapid.IntRange(0, countedElements).Draw(t, "limit"), wall))
			},
			"frame": func(t *rapid.T) {
				if len(frames) > 0 { // The frame stays in the list, so it can be delivered again.
					host.Draw(t, "host").merge(t, rapid.SampledFrom(frames).Draw(t, "frame"))
				}
			},
			"sync": func(t *rapid.T) { syncWith(host.Draw(t, "host"), host.Draw(t, "other")) },
			"kill": func(t *rapid.T) { host.Draw(t, "host").start(t) },
			"boot": func(t *rapid.T) {
				h := host.Draw(t, "host")
				read(h)
				h.exchange(math.MaxInt, wall) // A reboot would lose the counts that the agent has not read.
				h.boot(t)
				h.start(t)
			},
			"lose disk": func(t *rapid.T) {
				h, other := host.Draw(t, "host"), host.Draw(t, "other")
				if h == other {
					return
				}
				syncWith(other, h)
				h.disk = make(map[string]crdt.Entry)
				h.start(t)
				syncWith(h, other) // A real agent also completes a sync before it exchanges counters.
			},
		})
		for range 2 {
			for _, h := range hosts {
				read(h)
				h.exchange(math.MaxInt, wall)
				for _, other := range hosts {
					syncWith(other, h)
				}
			}
		}
		for _, h := range hosts {
			for i, want := range sum {
				value, _ := h.kernel.Get(elementKey(i))
				value = append(value, make([]byte, 12)...)
				if got := binary.NativeEndian.Uint64(value); got != shown(want[0]) {
					t.Errorf("%s: element %d has %d, want %d", h.name, i, got, want[0])
				}
				if got := binary.NativeEndian.Uint32(value[8:]); got != uint32(want[1]) {
					t.Errorf("%s: element %d has %d of 4 bytes, want %d", h.name, i, got, uint32(want[1]))
				}
			}
			h.checkSums(t)
		}
	})
}

// shown returns the counter value that kernel maps have for a sum: the sum itself, or 0 if it is negative. A sum becomes
// negative when programs on several hosts set a counter to zero at once.
func shown(sum uint64) uint64 { return uint64(max(0, int64(sum))) }

// checkSums compares the sums that Counts maintains with a recount of all entries.
func (h *countingHost) checkSums(t *rapid.T) {
	sums := make(map[string][]uint64)
	for e := range h.Store.All() {
		element := string(elementOf(e.Key))
		if sums[element] == nil {
			sums[element] = make([]uint64, len(countedPlaces))
		}
		for i, n := range numbers(e.Value) {
			sums[element][i] += n
		}
	}
	for element, want := range sums {
		for i := range want {
			want[i] = shown(want[i])
		}
		if got := h.Sum([]byte(element)); got != nil && !slices.Equal(got, want) || got == nil && slices.Max(want) != 0 {
			t.Errorf("%s: the sum of element %x is %d, want %d", h.name, element, got, want)
		}
	}
}

func TestFallOfSignedSum(t *testing.T) {
	for _, fall := range []struct {
		had, found        int64
		signed, wantReset bool
	}{
		{had: 100, found: 89, signed: false, wantReset: true},
		{had: 100, found: 89, signed: true, wantReset: false},
		{had: 100, found: 3, signed: true, wantReset: true},
		{had: 100, found: -900, signed: true, wantReset: false},
		{had: -900, found: -1000, signed: true, wantReset: false},
		{had: -900, found: 5, signed: true, wantReset: false},
	} {
		c := New(4, 1, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
		c.Signed = fall.signed
		if got := c.looksReset(0, uint64(fall.found), uint64(fall.had)); got != fall.wantReset {
			t.Errorf("%+v: reset is %t", fall, got)
		}
	}
}

func TestCountsWithoutEntry(t *testing.T) {
	// The elements from length on are those of another host's longer array.
	const length, counted = 4, 8
	c := countsWith(t, counted)
	shape := mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 1, MaxEntries: length}
	elements := newElements(shape, "self", crdt.NewClock(time.Hour)).Store
	version := crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "other"}
	for _, first := range []int{0, length} {
		live := crdt.Entry{Key: elementKey(first), Value: []byte{1}, Version: version}
		deleted := crdt.Entry{Key: elementKey(first + 1), Deleted: true, Version: version}
		for _, e := range []crdt.Entry{live, deleted} {
			if _, won, err := elements.Merge(e); !won {
				t.Fatal("an entry has lost: ", err)
			}
		}
		c.End(elementKey(first + 2))
	}
	if n := c.WithoutEntry(elements, length); n != 4 {
		t.Errorf("%d elements have counts and no entry, want 4", n)
	}
}

func TestCountsEndWithoutEntryInSteps(t *testing.T) {
	const counted = 2*WalkStep + 1
	c := countsWith(t, counted)
	elements := newElements(mapwatch.Shape{KeyBytes: 4, ValueBytes: 1}, "self", crdt.NewClock(time.Hour))
	left := counted
	for w := new(Walk); !w.Done; {
		c.EndWithoutEntry(w, elements.Store, math.MaxInt64)
		left = max(0, left-WalkStep)
		if n := len(slices.Collect(c.Elements())); n != left {
			t.Fatalf("%d elements have counts, want %d", n, left)
		}
	}
	if left != 0 {
		t.Errorf("the walk has left out %d elements", left)
	}
}
