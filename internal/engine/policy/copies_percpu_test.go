package policy_test

import (
	"hash/maphash"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// cpuHost simulates a host with one key in a per-CPU map, and the part of the event loop that a Map needs. A value has a rule,
// which is replicated, and a packet count, which is not.
type cpuHost struct {
	*rapid.T
	m        *reconcile.Map
	now      int64
	cpus     [][2]byte // the value of each CPU; nil: there is no element
	elements int       // how many times the element was created so far
	records  []mapwatch.Change
	recorded bool // hooks report the writes
	array    bool

	counting struct { // a program that has read a value and will store it again
		cpu, element int
		read         [2]byte
		on           bool
		overwritten  bool // the value was overwritten between the read and the store
	}
	writing byte // the rule that is being written to one CPU after another; 0: none
	rules   byte // how many different rules were written so far
	last    byte // the rule (the replicated byte of the value) of the latest write, local or remote; 0: deleted
}

func newCPUHost(t *rapid.T) *cpuHost {
	h := &cpuHost{T: t, now: int64(time.Hour), recorded: rapid.Bool().Draw(t, "hooks"), array: rapid.Bool().Draw(t, "array")}
	shape := mapwatch.Shape{Type: mapwatch.TypePerCPUHash, KeyBytes: 1, ValueBytes: 2}
	if h.array {
		shape.Type = mapwatch.TypePerCPUArray
	}
	h.m = reconcile.New(shape, policy.Options{PerCPU: true, AnyCPU: rapid.Bool().Draw(t, "any")}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	h.m.SetFields(policy.Fields{Normal: func(dst, value []byte) []byte { return append(dst, value[0]) }})
	h.m.Values.HasLocalBits = true // The counting program stores the rule again.
	return h
}

const cpusOfHost = 3

// write stores a rule in the values of some CPUs, as a program does. The rule 0 deletes the element.
func (h *cpuHost) write(rule byte, cpus ...int) {
	// Let the counting program store its old value first. Later, that store could count as a new write, see Map.newest.
	if h.counting.overwritten && h.m.Options.AnyCPU {
		h.endCount()
	}
	h.counting.overwritten = h.counting.on
	switch {
	case rule == 0 && !h.array:
		h.cpus = nil
		return
	case h.cpus == nil:
		h.cpus = make([][2]byte, cpusOfHost)
		h.elements++
	}
	for _, cpu := range cpus {
		h.cpus[cpu][0] = rule
	}
}

// record queues the record that the hooks make of a write.
func (h *cpuHost) record(rule byte, cpu int) {
	c := mapwatch.Change{Kind: mapwatch.Updated, Key: []byte{7}, Value: []byte{rule, 0}, Captured: h.now, CPU: uint32(cpu), Context: mapwatch.Context(cpu + 1)}
	if rule == 0 {
		c.Kind, c.Value = mapwatch.Deleted, nil
	}
	if h.recorded {
		h.records = append(h.records, c)
	}
	h.now++
}

// contents returns what a lookup or a scan reads, in the form of Unsettled.LookedUp.
func (h *cpuHost) contents() (cpus []engine.Content) {
	for _, v := range h.cpus {
		c := engine.Content{}
		if !h.array || v[0] != 0 {
			c = engine.Element(slices.Clone(v[:]))
		}
		cpus = append(cpus, c)
	}
	if len(cpus) == 0 {
		return []engine.Content{{}}
	}
	if !slices.ContainsFunc(cpus, func(c engine.Content) bool { return !h.m.Values.Same(c, cpus[0]) }) {
		return cpus[:1]
	}
	return cpus
}

// turn performs the lookups and writes that Map.Ready asks for, until none are left.
func (h *cpuHost) turn() {
	for r, more := h.m.Ready(1); more; r, more = h.m.Ready(1) {
		for _, slot := range r.Lookup {
			if found := h.contents(); len(found) == 1 {
				h.m.Confirm(slot, []engine.Content{found[0]}, h.now)
			}
		}
		start := h.now
		for i, op := range r.Write {
			rule := byte(0)
			if !op.Delete {
				rule = op.Value[0]
			}
			if h.writing != 0 && rule != h.writing && slices.ContainsFunc(h.cpus, func(v [2]byte) bool { return v[0] == h.writing }) {
				h.Fatalf("rule %d is written over rule %d, which some CPUs have by now", rule, h.writing)
			}
			h.write(rule, 0, 1, 2)
			r.Write[i].Err = nil
		}
		h.now++
		if len(r.Write) > 0 {
			h.m.Written(start, h.now, h.now)
		}
	}
}

func (h *cpuHost) takeRecords() {
	for _, c := range h.records {
		h.m.Record(&c, c.Captured, h.now)
	}
	h.records = h.records[:0]
	h.now++
	h.m.Settle(h.now, h.now, maptest.Wall)
	h.turn()
}

func (h *cpuHost) lookUp() {
	h.now += int64(time.Second)
	for _, key := range h.m.DueLookups(10, h.now) {
		found := h.contents()
		maptest.LookedUp(h.m, key, h.now, found...)
	}
	h.now++
}

func (h *cpuHost) scan() {
	s := h.m.BeginScan(h.now, nil, false)
	found := h.contents()
	for _, c := range found {
		if len(found) > 1 || c.Present { // A scan reports each value that a CPU has.
			h.m.Scanned(s, []byte{7}, append(slices.Clone(c.Value), 0, 0)[:2], 1, false, h.now, h.now)
		}
	}
	h.now++
	for !h.m.Unseen(s, h.now) {
	}
	h.turn()
}

// rest runs the agent until it has nothing left to do.
func (h *cpuHost) rest() {
	for range 5 {
		h.takeRecords()
		h.lookUp()
		h.takeRecords()
		h.scan()
	}
}

// TestPerCPU checks that all CPUs end with the rule that was written last, whatever programs, other members and scans do. Now
// and then a program that counts packets stores an old value again.
func TestPerCPU(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := newCPUHost(t)
		remote := func(rule byte) {
			// Finish handling earlier local writes, so that the remote entry is not concurrent with them.
			if len(h.records) > 0 || h.m.Unsettled.Len() > 0 {
				h.rest()
			}
			h.now++
			e := crdt.Entry{Key: []byte{7}, Deleted: rule == 0, Version: crdt.Version{Time: crdt.Timestamp{Wall: h.now}, Member: "other"}}
			if rule != 0 {
				e.Value = []byte{rule, 99}
			}
			if err := h.m.Stamps.Clock.Observe(e.Version.Time, h.now); err != nil {
				t.Fatal(err)
			}
			if _, _, err := h.m.Receive(&e, "other", false, h.now); err != nil {
				t.Fatal(err)
			}
			h.last = rule
			h.turn()
		}
		local := func(rule byte, cpus ...int) {
			if !h.recorded { // between two scans, the order of writes is not known
				h.rest()
			}
			// Let the counting program store its old value first. Later, that store could count as a new write, see Map.newest.
			if h.m.Options.AnyCPU {
				h.endCount()
			}
			h.now++
			h.write(rule, cpus...)
			h.last = rule
			h.record(rule, cpus[0])
			if !h.recorded {
				h.endCount()
				h.rest()
			}
		}
		next := func() byte { h.rules++; return h.rules }
		for range rapid.IntRange(1, 15).Draw(t, "steps") {
			switch rapid.SampledFrom([]string{"write", "write one", "write each", "delete", "remote", "remote delete", "count", "stored", "records", "lookup", "scan"}).Draw(t, "step") {
			case "write":
				local(next(), 0, 1, 2)
			case "write one":
				if h.m.Options.AnyCPU || h.cpus == nil && !h.array {
					local(next(), rapid.IntRange(0, 2).Draw(t, "cpu"))
				}
			case "write each": // One CPU after another gets the value, as system calls allow since Linux 7.
				if h.m.Options.AnyCPU {
					continue
				}
				h.endCount()
				h.rest()
				rule := next()
				if h.recorded && rule > 2 && h.last != rule-2 && rapid.Bool().Draw(t, "again") {
					rule -= 2 // Write a value again that the key has had before.
				}
				h.last, h.writing = rule, rule
				scanned := false
				for _, cpu := range rapid.Permutation([]int{0, 1, 2}).Draw(t, "order") {
					h.write(h.last, cpu)
					h.record(h.last, cpu)
					switch rapid.SampledFrom([]string{"", "records", "lookup", "scan"}).Draw(t, "meanwhile") {
					case "records":
						h.takeRecords()
					case "lookup":
						h.lookUp()
						h.takeRecords()
					case "scan":
						if !scanned { // Two scans could undo the writes so far, see the HAZARD of Map.newest.
							h.scan()
							h.lookUp()
							h.takeRecords()
						}
						scanned = true
					}
				}
				h.writing = 0
				if !h.recorded {
					h.rest()
				}
			case "delete":
				local(0, 0, 1, 2)
			case "remote":
				remote(next())
			case "remote delete":
				remote(0)
			case "count":
				// With AnyCPU, a program starts to count only while all CPUs agree. Otherwise the old value that it stores
				// could count as a new write, see the HAZARD of Map.newest.
				if h.cpus != nil && !h.counting.on && (len(h.contents()) == 1 || !h.m.Options.AnyCPU) {
					c := &h.counting
					c.on, c.overwritten, c.cpu, c.element = true, false, rapid.IntRange(0, 2).Draw(t, "cpu"), h.elements
					c.read = h.cpus[c.cpu]
				}
			case "stored":
				h.endCount()
			case "records":
				h.takeRecords()
			case "lookup":
				h.lookUp()
			case "scan":
				h.scan()
			}
		}
		h.endCount()
		h.rest()
		e, known := h.m.Store.Get([]byte{7})
		if rule := append(slices.Clone(e.Value), 0)[0]; known && (e.Deleted != (h.last == 0) || rule != h.last) {
			t.Fatalf("the entry has rule %d, the last one was %d", rule, h.last)
		}
		for cpu, v := range h.cpus {
			if v[0] != h.last {
				t.Fatalf("CPU %d has rule %d, the last one was %d", cpu, v[0], h.last)
			}
		}
		if h.cpus == nil && h.last != 0 {
			t.Fatalf("there is no element, the last rule was %d", h.last)
		}
	})
}

// endCount lets the packet-counting program finish: it stores the value that it read earlier, with the packet count raised by
// one.
func (h *cpuHost) endCount() {
	if c := &h.counting; c.on {
		c.overwritten = false
		if c.on = false; h.cpus != nil && c.element == h.elements {
			h.cpus[c.cpu] = [2]byte{c.read[0], c.read[1] + 1}
		}
	}
}
