package detect

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// traffic simulates a busy map for a rereadSchedule: it adds a key each millisecond, and makes all
// reads that are due.
type traffic struct {
	rereadSchedule
	now int64
}

// run returns how many keys were read, and how many reads that took. The function changed says
// whether a key changes between two given ages.
func (tr *traffic) run(length time.Duration, changed func(from, to time.Duration) bool) (keys, lookups int) {
	for end := tr.now + int64(length); tr.now < end; tr.now += int64(time.Millisecond) {
		tr.Add(0, tr.now)
		for _, k := range tr.Due(math.MaxInt, tr.now) {
			if lookups++; k.readAt == k.born {
				keys++
			}
			tr.Read(k, changed(time.Duration(k.readAt-k.born), time.Duration(tr.now-k.born)), tr.now)
		}
	}
	return keys, lookups
}

func once(age time.Duration) func(from, to time.Duration) bool {
	return func(from, to time.Duration) bool { return from < age && age <= to }
}

func every(period time.Duration) func(from, to time.Duration) bool {
	return func(from, to time.Duration) bool { return from/period != to/period }
}

func TestEachHandshakeIsFoundSoon(t *testing.T) {
	for reply := time.Millisecond; reply <= lastReadAge; reply += time.Millisecond {
		var r rereadSchedule
		r.Add(0, 0)
		for time.Duration(r.Next()) < reply {
			now := r.Next()
			r.Read(r.Due(1, now)[0], false, now)
		}
		now := r.Next()
		late := time.Duration(now) - reply
		if late > max(10*time.Millisecond, reply) {
			t.Fatalf("a reply after %v is found %v later", reply, late)
		}
		if reported := r.Read(r.Due(1, now)[0], true, now); reported < late {
			t.Fatalf("a reply after %v is found %v later, but Read reports %v", reply, late, reported)
		}
	}
}

func TestBackOffAndReturn(t *testing.T) {
	for name, useless := range map[string]func(from, to time.Duration) bool{
		"no change": once(time.Hour), "a fast counter": every(time.Microsecond), "a slow counter": every(50 * time.Millisecond),
	} {
		for _, reply := range []time.Duration{time.Millisecond, time.Second} {
			var tr traffic
			tr.run(5*time.Second, useless)
			if keys, lookups := tr.run(10*time.Second, useless); keys != 40 || lookups > 40*reads {
				t.Errorf("%s: %d of 10,000 keys took %d reads, want a sample of 40", name, keys, lookups)
			}
			tr.run(5*time.Second, once(reply))
			if keys, _ := tr.run(time.Second, once(reply)); keys != 1000 {
				t.Errorf("%s, and then replies after %v: %d of 1,000 keys were read", name, reply, keys)
			}
		}
	}
}

func TestRareHandshakesKeepTheReadsOn(t *testing.T) {
	var tr traffic
	random := rand.New(rand.NewPCG(1, 2))
	rarely := func(from, _ time.Duration) bool { return from == 0 && random.IntN(100) == 0 }
	tr.run(time.Second, once(time.Millisecond))
	if keys, _ := tr.run(100*time.Second, rarely); keys != 100_000 {
		t.Errorf("%d of 100,000 keys were read", keys)
	}
}

func TestOverloadKeepsTheYoungest(t *testing.T) {
	var r rereadSchedule
	for slot := range crdt.Slot(2 * maxKeys) {
		now := int64(slot) * int64(time.Millisecond)
		r.Add(slot, now)
		due := r.Due(1, now+int64(2*time.Millisecond))
		if len(due) != 1 || due[0].Slot != slot {
			t.Fatalf("after key %d, %v is read", slot, due)
		}
		r.Read(due[0], true, now)
	}
	if left := r.Due(math.MaxInt, math.MaxInt64-1); len(left) != maxKeys || left[0].Slot != maxKeys {
		t.Errorf("%d keys wait, from %d on", len(left), left[0].Slot)
	}
}

func TestPaceKeepsTheBudget(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		maps, spent := 1+random.IntN(8), 0.0
		for range maps {
			work := time.Duration(1 + random.Int64N(1<<random.IntN(30)))
			p := pace{Maps: maps, Work: work, Regular: 2 * work.Seconds()}
			if period := p.Period(); period < time.Second {
				spent += p.Regular + float64(work)/float64(period)
			} else if work < time.Millisecond {
				t.Fatalf("%+v gets no quick scans", p)
			}
		}
		if spent > quickShare*1.0001 {
			t.Fatalf("%d maps take %.3f of a core", maps, spent)
		}
	}
}

func TestGaps(t *testing.T) {
	var g gaps
	now := int64(time.Hour)
	for _, step := range []struct {
		reads           int
		gap, then, want time.Duration
	}{
		{1, 0, 0, time.Second},
		{1, time.Minute, 30 * time.Second, time.Minute},
		{100, 10 * time.Millisecond, 0, 30*time.Second + 10*time.Millisecond},
		{1000, 10 * time.Millisecond, 0, 10 * time.Millisecond},
		{0, 0, 3 * time.Second, 3 * time.Second},
	} {
		for range step.reads {
			now += int64(step.gap)
			g.Read(now)
		}
		now += int64(step.then)
		if got := g.Longest(time.Second, now); got != step.want {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
