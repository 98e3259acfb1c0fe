package crdt_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/test/seed"
)

// TestSinceLeavesOutNothingNew: members that send each other Report.Since always know what twins
// know that send whole reports, while members come, go, return, and lose reports. In the end no
// report has the mark of a member that is gone.
func TestSinceLeavesOutNothingNew(t *testing.T) {
	type member struct {
		name           string
		abridged, twin crdt.Progress
		receipts       map[string]int64
	}
	text := func(p *crdt.Progress) string {
		b, _ := json.Marshal(p.Report())
		return string(b)
	}
	for seed := range seed.Range(40) {
		dice, now := rand.New(rand.NewPCG(seed, 5)), int64(1e15)
		var here, away []*member
		update := func(a *member) {
			heard := make(map[string]int64)
			for _, b := range here {
				heard[b.name] = now
			}
			a.abridged.Update(a.name, now, now-1e9, heard, time.Minute, false)
			a.twin.Update(a.name, now, now-1e9, heard, time.Minute, false)
		}
		send := func(from, to *member, complete bool) crdt.Report {
			r := from.abridged.Report().Since(from.receipts[to.name])
			to.receipts[from.name] = max(to.receipts[from.name], r.Has(to.name))
			to.abridged.Learn(r, complete, now)
			to.twin.Learn(from.twin.Report(), complete, now)
			if got, want := text(&to.abridged), text(&to.twin); got != want {
				t.Fatalf("seed %d: after a report of %s, %s has\n%s\nwant\n%s", seed, from.name, to.name, got, want)
			}
			return r
		}
		for step := range 300 {
			now += dice.Int64N(2e9)
			switch at, what := dice.IntN(max(len(here), 1)), dice.IntN(30); {
			case len(here) < 3:
				here = append(here, &member{name: fmt.Sprint("m", step), receipts: make(map[string]int64)})
			case what < 2:
				gone := here[at]
				here, away = append(here[:at], here[at+1:]...), append(away, gone)
				if what == 0 {
					here[0].abridged.Remove(gone.name, now)
					here[0].twin.Remove(gone.name, now)
				}
			case what == 2 && len(away) > 0:
				here, away = append(here, away[0]), away[1:]
			case what < 12:
				update(here[at])
			default:
				send(here[at], here[(at+1+dice.IntN(len(here)-1))%len(here)], dice.IntN(3) > 0)
			}
		}
		var last crdt.Report
		for range 8 {
			now += 20e9
			for _, a := range here {
				update(a)
				for _, b := range here {
					if a != b {
						last = send(a, b, true)
					}
				}
			}
		}
		if len(last.Marks) != len(here) {
			t.Fatalf("seed %d: %d marks in a report among %d members", seed, len(last.Marks), len(here))
		}
	}
}

// With steps, a member knows at most what its twin knows from whole reports, and lags behind by at
// most a step. A report has few of the marks, and the mark of a member that is gone ends up exact.
func TestStepsOnlyDelay(t *testing.T) {
	const members, step, second = 24, 2 * time.Minute, int64(time.Second)
	type member struct {
		name          string
		stepped, twin crdt.Progress
		receipts      map[string]int64
	}
	for seed := range seed.Range(3) {
		dice, now := rand.New(rand.NewPCG(seed, 6)), int64(1e15)
		var ring []*member
		for i := range members {
			ring = append(ring, &member{name: fmt.Sprint("m", i), receipts: make(map[string]int64)})
			ring[i].stepped.SetStep(step)
		}
		reports, marks := 0, 0
		send := func(from, to *member, complete bool) {
			r := from.stepped.Report().For(to.name, from.receipts[to.name])
			reports, marks = reports+1, marks+len(r.Marks)
			to.receipts[from.name] = max(to.receipts[from.name], r.Has(to.name))
			to.stepped.Learn(r, complete, now)
			to.twin.Learn(from.twin.Report(), complete, now)
		}
		run := func(seconds int) {
			for range seconds {
				now += second
				heard := make(map[string]int64)
				for _, m := range ring {
					heard[m.name] = now
				}
				for i, m := range ring {
					m.stepped.Update(m.name, now, now-second, heard, time.Hour, false)
					m.twin.Update(m.name, now, now-second, heard, time.Hour, false)
					other, complete := ring[(i+[]int{1, 5}[dice.IntN(2)])%len(ring)], dice.IntN(3) > 0
					send(m, other, complete)
					send(other, m, complete)
				}
			}
		}
		run(60)
		reports, marks = 0, 0
		run(300)
		if marks > reports*members/3 {
			t.Errorf("seed %d: a report has %d of %d marks on average", seed, marks/reports, members)
		}
		gone := ring[members-1].name
		ring = ring[:members-1]
		run(60)
		for _, m := range ring {
			for _, want := range m.twin.Report().Marks {
				lag, most := want.Has-m.stepped.Has(want.Member), int64(step)
				if want.Member == gone {
					most = 0
				}
				if lag < 0 || lag > most {
					t.Errorf("seed %d: %s lags behind its twin by %v for %s", seed, m.name, time.Duration(lag), want.Member)
				}
			}
		}
	}
}
