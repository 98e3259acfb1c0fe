package rumor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/test/seed"
	"pgregory.net/rapid"
)

func TestMain(m *testing.M) {
	seed.Rapid()
	m.Run()
}

// taken drains an outbox, up to most slots at a time. It returns a transcript with the map name,
// the lane and the slots of each step.
func taken(o *outbox, most int) string {
	var text strings.Builder
	for {
		at, spec, _, resend := o.next(nil)
		if spec.Map == nil {
			return text.String()
		}
		fmt.Fprintf(&text, "%s%d", spec.Spec().Name, at)
		if resend {
			text.WriteString("!")
		}
		n := 0
		o.take(at, spec, nil, nil, func(slot crdt.Slot) bool {
			if n == most {
				return false
			}
			n++
			fmt.Fprintf(&text, " %d", slot)
			return true
		})
		text.WriteString("; ")
	}
}

func TestOutboxOrder(t *testing.T) {
	one, two := newMap("x", 0), newMap("y", 0)
	o := new(outbox)
	o.put(laneForwarded, one, []crdt.Slot{7, 1}, false)
	o.put(laneLocal, one, []crdt.Slot{5, 900, 5, 3, 5}, false)
	o.put(laneLocal, two, []crdt.Slot{5}, false)
	o.put(laneLocal, one, []crdt.Slot{3, 7}, false)
	if n := o.len(); n != 7 {
		t.Errorf("%d wait, want 7", n)
	}
	if got, want := taken(o, 2), "x0 5 900; y0 5; x0 3 7; x1 7 1; "; got != want {
		t.Errorf("left as %q, want %q", got, want)
	}
	o.put(laneLocal, one, []crdt.Slot{5}, true)
	o.put(laneLocal, one, []crdt.Slot{6}, false)
	if got, want := taken(o, 9), "x0! 5 6; "; got != want {
		t.Errorf("left as %q, want %q", got, want)
	}
	o.put(laneLocal, one, []crdt.Slot{5}, false)
	if got, want := taken(o, 9), "x0 5; "; got != want || o.len() != 0 {
		t.Errorf("left as %q, want %q; %d wait", got, want, o.len())
	}
	o.put(laneLocal, one, []crdt.Slot{5, 6}, false)
	if n := o.clear(); n != 2 || o.len() != 0 || taken(o, 9) != "" {
		t.Errorf("%d cleared", n)
	}
}

// In a group, updates of earlier maps leave first and their deletes last, across frames.
func TestOutboxOrderInGroup(t *testing.T) {
	backends, flows, other := newMap("backends", 0), newMap("flows", 0), newMap("other", 0)
	g := Groups{{"backends", "flows"}}
	o := new(outbox)
	o.put(laneLocal, flows, []crdt.Slot{1, 2, 103}, false)
	o.put(laneLocal, other, []crdt.Slot{9}, false)
	o.put(laneLocal, backends, []crdt.Slot{1, 104, 2, 3}, false)
	var left []string
	for o.len() > 0 {
		at, queue, _, _ := o.next(g)
		room := 2 // Two slots fit in a frame.
		o.take(at, queue, g, func(slot crdt.Slot) bool { return slot > 100 }, func(slot crdt.Slot) bool {
			if room--; room >= 0 {
				left = append(left, fmt.Sprint(queue.Spec().Name, " ", slot))
			}
			return room >= 0
		})
	}
	want := []string{"other 9", "backends 1", "backends 2", "backends 3", "flows 1", "flows 2", "flows 103", "backends 104"}
	if !slices.Equal(left, want) {
		t.Errorf("left as %q, want %q", left, want)
	}
}

// A slotQueue behaves like a plain list without duplicates, and its memory is bounded by the number
// of keys.
func TestSlotQueue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const keys = 100
		var q slotQueue
		var twin []crdt.Slot
		for range rapid.IntRange(1, 1000).Draw(t, "steps") {
			if rapid.IntRange(0, 2).Draw(t, "pop") == 0 && len(twin) > 0 {
				if q.Front() != twin[0] {
					t.Fatalf("front %d, want %d", q.Front(), twin[0])
				}
				q.pop()
				twin = twin[1:]
			} else {
				slot := crdt.Slot(rapid.IntRange(0, keys-1).Draw(t, "slot"))
				q.push(slot)
				if !slices.Contains(twin, slot) {
					twin = append(twin, slot)
				}
			}
			if q.Len() != len(twin) || q.Room() > 4*keys {
				t.Fatalf("%d wait, want %d; room for %d", q.Len(), len(twin), q.Room())
			}
		}
	})
}

// Forwarded changes are sent even under an endless stream of local changes.
func TestForwardedLeave(t *testing.T) {
	o, spec := new(outbox), newMap("x", 0)
	o.put(laneForwarded, spec, []crdt.Slot{1}, false)
	for i := range 2 * forwardedTurn {
		o.put(laneLocal, spec, []crdt.Slot{crdt.Slot(2 + i)}, false)
		at, s, _, _ := o.next(nil)
		once := true
		o.take(at, s, nil, nil, func(crdt.Slot) bool { was := once; once = false; return was })
		o.put(laneLocal, spec, []crdt.Slot{crdt.Slot(1000 + i)}, false)
		if at == laneForwarded {
			return
		}
	}
	t.Error("what is passed on never left")
}

// An outbox reports the age of its oldest slot, and overestimates that age only slightly.
func TestOutboxAge(t *testing.T) {
	o := new(outbox)
	begin := time.Now()
	now := begin
	if o.age(now) != 0 {
		t.Error("an empty one has an age")
	}
	q := &slotQueue{}
	var came []time.Time // came has the arrival time of each slot.
	left := 0
	longest := time.Duration(0)
	check := func(now time.Time) {
		t.Helper()
		if q.Len() == 0 {
			if len(q.marks) != 0 {
				t.Fatalf("%d marks of nothing", len(q.marks))
			}
			return
		}
		age, told := now.Sub(came[left]), now.Sub(q.marks[0].at)
		longest = max(longest, age)
		if told < age || told > age+2*markEvery+longest/16 {
			t.Fatalf("slot %d: %v old, told %v", left, age, told)
		}
		if len(q.marks) > maxAgeMarks {
			t.Fatalf("%d marks", len(q.marks))
		}
	}
	next := crdt.Slot(0)
	for i := range 3000 {
		now = now.Add(7 * time.Millisecond)
		for range 1 + i%3 {
			q.push(next)
			next++
			came = append(came, now)
		}
		q.mark(1+i%3, now)
		for range i % 2 {
			q.pop()
			left++
		}
		check(now)
	}
	for q.Len() > 0 {
		q.pop()
		left++
		now = now.Add(time.Millisecond)
		check(now)
	}
}
