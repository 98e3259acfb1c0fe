package counter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// The model has one element with one rising counter. Each addition, and each number that is set, is
// another bit of that counter, so a sum shows what it consists of. The bits are used from the top
// down, so a counter cannot climb back over a reset.

var quotaKey = []byte{1, 0, 0, 0}

// modelReset is a reset or a delete that an agent has published.
type modelReset struct {
	value uint64 // the number that was set
	seen  uint64 // what the counter had before
}

// modelFrame is an entry on its way, with the resets that it makes known.
type modelFrame struct {
	entry     crdt.Entry
	ofElement bool // The entry is the element's own, and none of its counts.
	resets    []int
}

// quotaModel is a cluster, and an oracle for the law of resets.
type quotaModel struct {
	t      rapid.TB
	bytes  int
	hosts  []*quotaHost
	frames []modelFrame
	wall   int64

	nextBit uint64
	added   uint64       // all additions
	resets  []modelReset // in the order of their stamps
}

// quotaHost is a host of a quotaModel. With released set, it runs the rules of release 0.6.0.
type quotaHost struct {
	*quotaModel
	name     string
	released bool
	kernel   *fake.Map
	tally    mapwatch.Tally
	disk     map[string]crdt.Entry
	counts   *Counts
	how      Counting

	known     map[int]bool // indexes into resets
	unnoticed uint64       // what resets on this host have seen that its agent has not noticed yet
	crashes   bool         // The agent dies before it resolves its next mismatch in the kernel.
}

// newQuotaModel returns three hosts, of which the first released ones run release 0.6.0.
func newQuotaModel(t rapid.TB, bytes, released int) *quotaModel {
	m := &quotaModel{t: t, bytes: bytes, wall: int64(time.Hour), nextBit: 1 << min(8*bytes-1, 62)}
	for i := range 3 {
		h := &quotaHost{quotaModel: m, name: fmt.Sprint("n", i), released: i < released, disk: map[string]crdt.Entry{}, known: map[int]bool{}}
		h.newKernelMap()
		h.how = Counting{Rising: 1, Synced: true, Elements: newElements(h.kernel.Shape(), h.name, crdt.NewClock(time.Hour))}
		if bytes == 4 {
			h.how.Narrow = 1
		}
		h.start()
		m.hosts = append(m.hosts, h)
	}
	return m
}

func (m *quotaModel) must(err error) {
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *quotaModel) now() int64 {
	m.wall += int64(time.Millisecond)
	return m.wall
}

// bit returns an unused bit, or 0 once all are used.
func (m *quotaModel) bit() (bit uint64) {
	bit, m.nextBit = m.nextBit, m.nextBit>>1
	return bit
}

func (h *quotaHost) newKernelMap() {
	k := fake.NewKernel(nil)
	h.kernel = k.AddMap(mapwatch.Shape{Target: "/m", KeyBytes: 4, ValueBytes: 8, MaxEntries: 1})
	opened, err := k.Open("/m")
	h.must(err)
	h.tally, err = opened.Tally([]mapwatch.Counter{{Bytes: h.bytes}}, layout.Layout{})
	h.must(err)
}

// start starts the agent, which knows only what is on disk.
func (h *quotaHost) start() {
	h.counts = New(4, 1, h.name, crdt.NewClock(time.Hour), maphash.MakeSeed())
	for _, key := range slices.Sorted(maps.Keys(h.disk)) {
		h.mergeCount(h.disk[key])
	}
	h.counts.SetAuthor(AuthorOf(h.tally.Author()))
	h.save()
}

func (h *quotaHost) mergeCount(e crdt.Entry) {
	if !h.released {
		_, _, err := h.counts.Receive(e, "other")
		h.must(err)
	} else if slot, won, _ := h.counts.store(e); won {
		h.counts.note(slot, won, false)
	}
}

func cloneEntry(e crdt.Entry) crdt.Entry {
	e.Key, e.Value = slices.Clone(e.Key), slices.Clone(e.Value)
	return e
}

// save writes the new counts to disk, and sends each in a frame of its own.
func (h *quotaHost) save() {
	for _, slot := range h.counts.TakeChanges().Save {
		e, _ := h.counts.Store.At(slot)
		h.disk[string(e.Key)] = cloneEntry(e)
		frame := modelFrame{entry: cloneEntry(e)}
		if authorOf(e.Key) == baseAuthor {
			frame.resets = slices.Collect(maps.Keys(h.known))
		}
		h.frames = append(h.frames, frame)
	}
}

// value returns the counter in the kernel map.
func (h *quotaHost) value() uint64 {
	value, there := h.kernel.Get(quotaKey)
	if !there {
		return 0
	}
	return binary.LittleEndian.Uint64(value)
}

// published tells the oracle of a reset that this host has just stamped.
func (h *quotaHost) published(value uint64) {
	h.known[len(h.resets)] = true
	h.resets = append(h.resets, modelReset{value, h.unnoticed})
	h.unnoticed = 0
}

// exchange is what the agent does in each poll.
func (h *quotaHost) exchange() {
	h.counts.Read(quotaKey)
	for ops := h.counts.Due(1, &h.how); len(ops) > 0; ops = h.counts.Due(1, &h.how) {
		if h.released {
			ops[0].Mark, ops[0].Rising = 0, 0
		}
		if ops[0].Found != nil && h.crashes {
			h.crashes = false
			h.start()
			h.counts.Read(quotaKey)
			continue
		}
		if h.tally.Exchange(ops); errors.Is(ops[0].Err, mapwatch.ErrNotFound) {
			h.must(h.tally.Forget(quotaKey))
		}
		before, _ := h.counts.entry(quotaKey, baseAuthor)
		h.counts.Exchanged(ops[0], &h.how, h.now())
		if base, _ := h.counts.entry(quotaKey, baseAuthor); base.Version != before.Version {
			h.published(h.value())
		}
		h.save()
	}
}

// write is a program that overwrites the counter, or creates the element.
func (h *quotaHost) write(n uint64) {
	h.must(h.kernel.Write(quotaKey, binary.LittleEndian.AppendUint64(nil, n), 0))
	if e, known := h.how.Elements.Store.Get(quotaKey); !known || e.Deleted {
		h.stampElement(crdt.Entry{Key: quotaKey, Value: make([]byte, 8)}, nil)
	}
}

func (h *quotaHost) stampElement(e crdt.Entry, resets []int) crdt.Entry {
	e.Version = crdt.Version{Time: crdt.Timestamp{Wall: h.now()}, Member: h.name}
	_, _, err := h.how.Elements.Store.Merge(e)
	h.must(err)
	h.frames = append(h.frames, modelFrame{e, true, resets})
	return e
}

func (h *quotaHost) add(n uint64) {
	h.added |= n
	h.write((h.value() + n) & (math.MaxUint64 >> (64 - 8*h.bytes)))
}

// reset is a program that writes a lower number.
func (h *quotaHost) reset(n uint64) {
	if _, there := h.kernel.Get(quotaKey); there {
		h.added |= n // If the agent cannot notice the reset, n is an addition.
		h.unnoticed |= h.value()
		h.write(n)
	}
}

// set is an operator's reset.
func (h *quotaHost) set(n uint64) {
	h.unnoticed |= h.value()
	h.write(h.value())
	h.exchange()
	h.unnoticed |= h.value()
	h.counts.Set(quotaKey, []uint64{n}, h.now())
	h.published(n)
	h.exchange()
}

// remove is a program's delete, which the agent sees at once.
func (h *quotaHost) remove() {
	if _, there := h.kernel.Get(quotaKey); there {
		h.unnoticed |= h.value()
		h.published(0)
		h.deleted(h.stampElement(crdt.Entry{Key: quotaKey, Deleted: true}, nil))
	}
}

func (h *quotaHost) deleted(tombstone crdt.Entry) {
	if h.released {
		h.counts.End(quotaKey)
	} else {
		h.counts.Deleted(tombstone, &h.how, h.now())
	}
	h.save()
	h.must(h.tally.Forget(quotaKey))
	if _, there := h.kernel.Get(quotaKey); there {
		h.must(h.kernel.Remove(quotaKey, 0))
	}
}

// replaceMap is a loader that makes a new kernel map, and perhaps copies the element.
func (h *quotaHost) replaceMap(copies bool) {
	h.exchange()
	value := h.value()
	_, there := h.kernel.Get(quotaKey)
	if h.newKernelMap(); there && copies {
		h.write(value)
	} else if there {
		h.write(0)
	}
	h.counts.SetAuthor(AuthorOf(h.tally.Author()))
	h.crashes = false
	h.exchange()
	h.counts.SetProvenance(nil)
}

func (h *quotaHost) take(f modelFrame) {
	for _, i := range f.resets {
		h.known[i] = true
	}
	if !f.ofElement {
		h.mergeCount(f.entry)
		h.save()
	} else if _, won, _ := h.how.Elements.Store.Merge(f.entry); won && f.entry.Deleted {
		h.deleted(f.entry)
	} else if _, there := h.kernel.Get(quotaKey); won && !there {
		h.write(0)
	}
}

// pull is anti-entropy in one direction.
func (h *quotaHost) pull(from *quotaHost) {
	for e := range from.how.Elements.Store.All() {
		h.take(modelFrame{entry: cloneEntry(e), ofElement: true})
	}
	maps.Copy(h.known, from.known)
	for _, key := range slices.Sorted(maps.Keys(from.disk)) {
		h.take(modelFrame{entry: from.disk[key]})
	}
	h.exchange()
}

// settle lets all agents exchange until they agree, and returns the sum.
func (m *quotaModel) settle() uint64 {
	for range 3 {
		for _, h := range m.hosts {
			h.exchange()
			for _, other := range m.hosts {
				other.pull(h)
			}
		}
	}
	for _, h := range m.hosts {
		if first := m.hosts[0]; h.value() != first.value() || h.counts.Store.Digest() != first.counts.Store.Digest() {
			m.t.Fatalf("%s counts %#x with %v, and %s counts %#x with %v", h.name, h.value(), h.disk, first.name, first.value(), first.disk)
		}
	}
	return m.hosts[0].value()
}

func (m *quotaModel) want(when string, sum uint64) {
	m.t.Helper()
	if got := m.settle(); got != sum {
		m.t.Fatalf("%s, the sum is %d, want %d", when, got, sum)
	}
}

// checkLaw fails if the counter has more than the last value that was set, plus the additions that
// no reset known to this host had seen.
func (h *quotaHost) checkLaw() {
	var last, seen uint64
	for i, reset := range h.resets {
		if h.known[i] {
			last, seen = reset.value, seen|reset.seen
		}
	}
	if allowed := last | h.added&^seen; h.value()&^allowed != 0 {
		h.t.Fatalf("%s counts %#x, and may count only %#x", h.name, h.value(), allowed)
	}
}

// TestResetLaw lets programs and operators add, reset, delete and copy, while frames are lost, delayed
// and repeated, and agents are killed. Each story may begin with counts of release 0.6.0.
func TestResetLaw(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		released := rapid.IntRange(0, 3).Draw(t, "released")
		m := newQuotaModel(t, rapid.SampledFrom([]int{4, 8}).Draw(t, "bytes"), released)
		index := rapid.IntRange(0, len(m.hosts)-1)
		host := func(t *rapid.T) *quotaHost { return m.hosts[index.Draw(t, "host")] }
		for _, h := range m.hosts {
			if h.add(m.bit()); rapid.Bool().Draw(t, "reboot") {
				m.settle()
				h.replaceMap(false)
			}
		}
		for _, h := range m.hosts {
			h.exchange()
			h.released = false
			h.start()
		}
		m.want("after the upgrade", m.added)

		actions := map[string]func(*rapid.T){
			"add":  func(t *rapid.T) { host(t).add(m.bit()) },
			"kill": func(t *rapid.T) { host(t).start() },
			"poll": func(t *rapid.T) {
				h := host(t)
				h.crashes = rapid.Bool().Draw(t, "crash")
				h.exchange()
				h.checkLaw()
			},
			"frame": func(t *rapid.T) { // Recent frames are the likely ones.
				host(t).take(m.frames[len(m.frames)-1-rapid.IntRange(0, len(m.frames)-1).Draw(t, "age")])
			},
			"pull": func(t *rapid.T) {
				h := host(t)
				h.pull(host(t))
				h.checkLaw()
			},
		}
		exact := rapid.IntRange(0, 4).Draw(t, "only additions") == 4
		if !exact {
			maps.Copy(actions, map[string]func(*rapid.T){
				"zero":    func(t *rapid.T) { host(t).reset(0) },
				"lower":   func(t *rapid.T) { host(t).reset(m.bit()) },
				"set":     func(t *rapid.T) { host(t).set(m.bit()) },
				"delete":  func(t *rapid.T) { host(t).remove() },
				"replace": func(t *rapid.T) { host(t).replaceMap(rapid.Bool().Draw(t, "copy")) },
			})
		}
		t.Repeat(actions)

		sum := m.settle()
		for _, h := range m.hosts {
			h.checkLaw()
		}
		if exact && sum != m.added {
			t.Fatalf("the sum is %#x, want %#x", sum, m.added)
		}
		// Whatever has happened, each host's additions count again. The HAZARD of reset.go is the exception.
		if released == 0 && sum < math.MaxUint32-3 {
			for _, h := range m.hosts {
				h.add(1)
			}
			m.want("after three more additions", sum+3)
		}
	})
}

// counted returns a settled model in which each host has added 1000.
func counted(t *testing.T, bytes, released int) *quotaModel {
	m := newQuotaModel(t, bytes, released)
	for _, h := range m.hosts {
		h.add(1000)
	}
	m.want("at first", 3000)
	return m
}

func TestResetsThatSawDifferentTotals(t *testing.T) {
	m := counted(t, 8, 0)
	for i, h := range m.hosts { // The hosts are cut off from each other.
		h.add(uint64(500 - 100*i))
		h.exchange()
		h.reset(0)
		h.exchange()
		h.add(1)
	}
	m.want("after a reset and an addition on each host", 3)
}

func TestRisingCounterWraps(t *testing.T) {
	m := counted(t, 4, 0)
	m.hosts[0].add(math.MaxUint32 - 3004)
	m.want("just below the limit", math.MaxUint32-4)
	m.hosts[1].add(15)
	m.want("after the wrap", 10)
	for range 3 { // The share of the first host passes the limit, but the sum is reset before.
		m.hosts[0].add(3 << 30)
		m.settle()
		m.hosts[1].reset(7)
		m.hosts[2].reset(7)
		m.want("after two resets", 7)
	}
}

// Beside release 0.6.0, adding stays exact, and so does one reset or delete at a time.
func TestResetsBesideRelease(t *testing.T) {
	operations := map[string]func(*quotaHost){"reset": func(h *quotaHost) { h.reset(0) }, "delete": (*quotaHost).remove}
	for _, bytes := range []int{4, 8} {
		for name, operation := range operations {
			m := counted(t, bytes, 1)
			for round := range 5 {
				h := m.hosts[round%2]
				operation(h)
				m.want(fmt.Sprintf("after a %s on %s", name, h.name), 0)
				for _, h := range m.hosts {
					h.add(10)
				}
				m.want("after three additions", 30)
			}
			m.hosts[0].released = false
			m.hosts[0].start()
			m.want("after the upgrade", 30)
			for _, h := range m.hosts {
				operation(h)
			}
			m.want("after a "+name+" on all hosts", 0)
		}
	}
}

func TestResetsTakeNoMemory(t *testing.T) {
	m := counted(t, 8, 0)
	for round := range 50 {
		if h := m.hosts[round%3]; round%2 == 0 {
			h.reset(0)
		} else {
			h.remove()
		}
		m.settle()
		for _, h := range m.hosts {
			h.add(1)
		}
		m.want("after three additions", 3)
	}
	c := m.hosts[0].counts
	if live, tombstones := c.Store.Len(); live+tombstones != 4 || len(c.authors) != 4 {
		t.Errorf("%d entries and %d tombstones of %d authors, want three shares and a base", live, tombstones, len(c.authors))
	}
}

func TestCountsRefuseOtherSizes(t *testing.T) {
	c := counted(t, 8, 0).hosts[0].counts
	v := inGeneration(9, crdt.Version{Time: crdt.Timestamp{Wall: math.MaxInt64}, Member: "other"})
	for _, e := range []crdt.Entry{
		{Key: quotaKey, Value: make([]byte, 8), Version: v},
		{Key: keyOf(quotaKey, baseAuthor), Value: make([]byte, 16), Version: v},
	} {
		if _, _, err := c.Receive(e, "other"); !errors.Is(err, crdt.ErrShape) || c.Sum(quotaKey)[0] != 3000 {
			t.Errorf("entry %v: the error is %v, and the sum %d", e, err, c.Sum(quotaKey))
		}
	}
}
