//go:build guest

package node

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// The writers of a race are two threads of this host, and the other member.
const (
	writerA = iota
	writerB
	writerThere
	raceWriters
)

const (
	// A round is several passes over all keys. Then the writers pause until the agent has found all lost changes.
	raceKeys   = 500
	racePasses = 10
	// raceRounds gives 100,000 races for a hash map whose records all have a value. Other map types and capture modes run fewer.
	raceRounds      = 20
	raceRoundsFewer = 3
	raceSeed        = 5

	racePriority   = -10    // the nice value of the two threads
	raceSpins      = 30_000 // too few to wait out a time slice of the other thread
	raceThereEvery = 10     // races for each write of the other member
)

// TestKernelRace lets two CPUs repeatedly write one key at the same moment, while the agent applies another member's writes to
// that key. Records can then arrive in another order than the writes. After each round, both kernel maps and both stores must be
// equal, and hold some writer's last write to each key. In an array, a value may mix words of several writes.
func TestKernelRace(t *testing.T) {
	for _, of := range kernelMaps() {
		for _, test := range []struct {
			mode   mapwatch.Mode
			cpus   [2]int
			rounds int
		}{
			{mapwatch.ModeFexit, [2]int{0, 1}, raceRounds},
			{mapwatch.ModeFexit, [2]int{1, 1}, raceRoundsFewer},
			{mapwatch.ModeFentry, [2]int{0, 1}, raceRoundsFewer},
			{mapwatch.ModeFentry, [2]int{1, 1}, raceRoundsFewer},
		} {
			if of.kind != kernelMaps()[0].kind {
				test.rounds = raceRoundsFewer
			}
			t.Run(fmt.Sprintf("%s/%s/cpus=%d,%d", of.name, test.mode, test.cpus[0], test.cpus[1]), func(t *testing.T) {
				// With fewer Ps, the spinning threads would starve the agent.
				defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
				r := newRace(newKernelPair(t, of, test.mode), test.cpus)
				began := time.Now()
				for range test.rounds {
					r.round()
				}
				r.end(time.Since(began))
			})
		}
	}
}

// race is a number of rounds on one pair.
type race struct {
	*kernelPair
	cpus  [2]int
	alone bool // the two threads share a CPU

	turn [2]atomic.Uint64 // races that a thread has reached
	// last holds each writer's last effective operation on each key.
	last     [raceWriters][raceKeys]lastWrite
	seq      [raceWriters]uint64
	writeNow chan struct{}
	done     [2]chan error
	begin    [2]chan struct{}

	met                                     int // races that both threads reached, as the first thread counts them
	races, operations, compared, disordered int
}

type lastWrite struct {
	seq     uint64
	deleted bool
}

func newRace(p *kernelPair, cpus [2]int) *race {
	r := &race{kernelPair: p, cpus: cpus, alone: cpus[0] == cpus[1], writeNow: make(chan struct{}, 1)}
	for w := range r.last {
		for n := range r.last[w] {
			r.last[w][n].deleted = true // no key is there
		}
	}
	for w := range r.begin {
		r.begin[w], r.done[w] = make(chan struct{}), make(chan error)
		go r.thread(w)
	}
	p.t.Cleanup(func() {
		for _, begin := range r.begin {
			close(begin)
		}
	})
	return r
}

// thread is one of the two racers.
func (r *race) thread(w int) {
	dice := rand.New(rand.NewPCG(raceSeed, uint64(w)))
	// Without a higher priority than the agent's, the two threads rarely run at the same time.
	if err := errors.Join(pinThread(r.cpus[w]), unix.Setpriority(unix.PRIO_PROCESS, 0, racePriority)); err != nil {
		<-r.begin[w]
		r.done[w] <- err
		return
	}
	for range r.begin[w] {
		var err error
		for i := range uint32(raceKeys * racePasses) {
			n := i % raceKeys
			deleting := dice.IntN(4) == 0
			key, value := r.of.key(n), written{n, uint32(w), r.seq[w]}.value()
			if deleting {
				value = nil
			}
			if w == 0 && i%raceThereEvery == 0 {
				select {
				case r.writeNow <- struct{}{}:
				default: // it has not done the last one
				}
			}
			if r.meet(w) && w == 0 {
				r.met++
			}
			changed, failed := r.write(key, value)
			if failed != nil {
				err = fmt.Errorf("writer %d, key %d: %w", w, n, failed)
			}
			if changed {
				r.last[w][n] = lastWrite{r.seq[w], deleting}
			}
			r.seq[w]++
		}
		r.done[w] <- err
	}
}

// meet waits for the other thread to reach the same race, and reports whether it did. It does not wait for a descheduled thread.
// Threads on one CPU never wait: the scheduler interleaves them anywhere in an operation.
func (r *race) meet(w int) bool {
	turn := r.turn[w].Add(1)
	if r.alone {
		return true
	}
	for spins := 0; r.turn[1-w].Load() < turn; spins++ {
		if spins == raceSpins {
			return false
		}
	}
	return r.turn[1-w].Load() <= turn+1
}

// writeThere writes a key on the other member every few races, so that its entries arrive while the threads race.
func (r *race) writeThere(dice *rand.Rand, stop <-chan struct{}) error {
	for {
		select {
		case <-r.writeNow:
		case <-stop:
			return nil
		}
		n := uint32(dice.IntN(raceKeys))
		key, l := r.of.key(n), &r.last[writerThere][n]
		if dice.IntN(5) == 0 {
			if r.far.Remove(key, 0) == nil { // fails if the key is absent
				*l = lastWrite{r.seq[writerThere], true}
			}
		} else {
			if err := r.far.Write(key, written{n, writerThere, r.seq[writerThere]}.value(), 0); err != nil {
				return err
			}
			*l = lastWrite{r.seq[writerThere], false}
		}
		r.seq[writerThere]++
	}
}

func (r *race) round() {
	r.t.Helper()
	r.records.take()
	r.records.counting.Lock()
	stop, stopped := make(chan struct{}), make(chan error, 1)
	dice := rand.New(rand.NewPCG(raceSeed, uint64(r.races)))
	go func() { stopped <- r.writeThere(dice, stop) }()
	for _, begin := range r.begin {
		begin <- struct{}{}
	}
	for _, done := range r.done {
		must(r.t, <-done)
	}
	close(stop)
	must(r.t, <-stopped)
	r.records.counting.Unlock()
	r.races += raceKeys * racePasses
	r.operations += 2 * raceKeys * racePasses
	r.check(r.equal())
}

// check verifies that every key has some writer's last write, and counts the keys whose last record disagrees with the map.
func (r *race) check(content map[string]string) {
	r.t.Helper()
	records := r.records.take()
	for n := range uint32(raceKeys) {
		key := r.of.key(n)
		value, present := content[string(key)]
		if w := parseWritten([]byte(value + string(make([]byte, kernelValueBytes)))); !r.of.deletes {
			// The kernel copies into an array without a lock, possibly byte by byte. So a value can mix several writes, including
			// the zeros of a delete, and does not show which writes were last.
			if present && (w.key&^n != 0 || w.writer+1 > raceWriters) {
				r.t.Fatalf("after %d races key %d has %+v, which nobody wrote", r.races, n, w)
			}
			continue
		}
		if present {
			w := parseWritten([]byte(value))
			if w.key != n || w.writer >= raceWriters || r.last[w.writer][n] != (lastWrite{w.seq, false}) {
				r.t.Fatalf("after %d races key %d has %+v; the last writes are %+v, %+v and %+v", r.races, n, w, r.last[0][n], r.last[1][n], r.last[2][n])
			}
			if w.writer == writerThere {
				continue
			}
		} else if !r.last[0][n].deleted && !r.last[1][n].deleted && !r.last[2][n].deleted {
			r.t.Fatalf("after %d races key %d is not there; the last writes are %+v, %+v and %+v", r.races, n, r.last[0][n], r.last[1][n], r.last[2][n])
		} else if r.last[writerThere][n].deleted {
			continue // the other member may have written last
		}
		if record, told := records[string(key)]; told {
			r.compared++
			if record != value {
				r.disordered++
			}
		}
	}
	if echoes := r.echoes(writerThere); len(echoes) > 0 {
		r.t.Fatalf("after %d races %d values of the other member are taken for local writes, such as %q", r.races, len(echoes), echoes[0])
	}
}

func (r *race) end(took time.Duration) {
	r.t.Helper()
	here, there := r.status(r.here).Counters, r.status(r.there).Counters
	r.t.Logf("%d races, of which %d met, in %v; the last record of %d of %d keys is not the last write; looked at %d, written over %d, stamped %d; captured %d, own %d, failed %d, dropped %d, missed %d; %d applies, %d scans found %d; echoes by content %d",
		r.races, r.met, took.Round(time.Millisecond), r.disordered, r.compared, here.Settled, here.SettleWrites, here.SettleStamps,
		here.Captured, here.Own, here.Failed, here.Dropped, here.Missed, here.Applied, here.Scans, here.ScanFound, here.Echoes)
	if r.met == 0 {
		r.t.Errorf("the threads met in none of %d races", r.races)
	}
	if here.Local > uint64(r.operations) {
		r.t.Errorf("%d local versions of %d operations", here.Local, r.operations)
	}
	if here.Applied == 0 || there.Applied == 0 {
		r.t.Errorf("%d applies here and %d there: nothing raced", here.Applied, there.Applied)
	}
	if sum := here.Captured + here.Own + here.Failed + here.Dropped + here.Missed; sum != uint64(r.operations)+here.Applied {
		r.t.Errorf("the counters add up to %d; there were %d operations and %d applies", sum, r.operations, here.Applied)
	}
}
