package reconcile

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/seed"
)

// limiter is a host with a program that lets a client send limit packets in each window, in the
// ways in which programs do that.
type limiter struct {
	window     time.Duration
	limit      uint64
	first      uint64 // what the counter is after the packet that begins a window
	cpus       []struct{ start, count uint64 }
	spread     bool // the client's packets come to all CPUs; else to one
	booted     time.Duration
	sent, kept int

	*Window
	entry, others [2]uint64 // what this host has told, and what it knows of others
}

func (h *limiter) packet(now time.Duration, cpu int) {
	c := &h.cpus[cpu]
	if c.count++; c.start == 0 || uint64(now+h.booted)-c.start >= uint64(h.window) {
		c.start, c.count = uint64(now+h.booted), h.first
	}
	if now < h.window+5*time.Second { // the hosts do not know of each other's packets yet
		return
	}
	if h.sent++; c.count <= h.limit {
		h.kept++
	}
}

// step is what the kernel and the agent do together.
func (h *limiter) step(t *testing.T) {
	add := make([]uint64, len(h.cpus))
	h.Next(add)
	for cpu := range add {
		c := &h.cpus[cpu]
		h.Stepped(cpu, c.start, []uint64{c.count}, add[cpu:][:1])
		c.count += add[cpu]
		if int64(c.count) < 0 {
			t.Fatalf("the counter is %d", int64(c.count))
		}
	}
}

func (h *limiter) exchange(others [2]uint64) {
	op := mapwatch.TallyOp{Others: others[:], Own: h.entry[:]}
	h.Exchange(&op)
}

// kept returns which part of a client's packets the hosts let through, which get so many a second.
// Agents look ten times a second, and tell each other once.
func kept(t *testing.T, random *rand.Rand, like limiter, cpus int, rates ...float64) float64 {
	type event struct {
		at   time.Duration
		what func(now time.Duration) (again time.Duration)
	}
	var events []event
	hosts := make([]*limiter, len(rates))
	told := make([][2]uint64, len(rates)) // what the others know
	begin := func(within time.Duration, what func(time.Duration) time.Duration) {
		events = append(events, event{time.Duration(random.Int64N(int64(within))), what})
	}
	for i, rate := range rates {
		h := like
		h.cpus = make([]struct{ start, count uint64 }, cpus)
		h.booted = time.Duration(1 + random.Int64N(int64(1000*time.Hour)))
		h.Window = NewWindow(1, cpus, true)
		hosts[i] = &h
		only := random.IntN(cpus)
		begin(time.Second, func(now time.Duration) time.Duration {
			cpu := only
			if h.spread {
				cpu = random.IntN(cpus)
			}
			h.packet(now, cpu)
			return time.Duration(random.ExpFloat64() / rate * float64(time.Second))
		})
		if len(rates) == 1 {
			break
		}
		begin(time.Second/WindowSteps, func(time.Duration) time.Duration {
			h.step(t)
			return time.Second/WindowSteps + time.Duration(random.Int64N(int64(10*time.Millisecond)))
		})
		begin(time.Second, func(time.Duration) time.Duration {
			h.exchange(h.others)
			for _, other := range hosts {
				if other != &h {
					other.others[0] += h.entry[0] - told[i][0]
					other.others[1] += h.entry[1] - told[i][1]
					entry := other.entry
					other.exchange(other.others)
					other.entry = entry // that comes once a second
				}
			}
			told[i] = h.entry
			return time.Second + time.Duration(random.Int64N(int64(100*time.Millisecond)))
		})
	}
	sent, passed := 0, 0
	for end := 100 * like.window; ; {
		next := 0
		for i := range events {
			if events[i].at < events[next].at {
				next = i
			}
		}
		if events[next].at > end {
			break
		}
		events[next].at += events[next].what(events[next].at)
	}
	for _, h := range hosts {
		if h != nil {
			sent, passed = sent+h.sent, passed+h.kept
		}
	}
	return float64(passed) / float64(sent)
}

// TestWindow: programs on several hosts limit a client together as one host does that gets all of
// its packets.
func TestWindow(t *testing.T) {
	seed := seed.Base()
	random := rand.New(rand.NewPCG(seed, 0))
	const limit = 200
	for _, shares := range [][]float64{{.5, .5}, {.8, .2}, {.4, .3, .3}} {
		for _, over := range []float64{1.5, 5} { // how much more comes than may pass
			window := []time.Duration{time.Second, 10 * time.Second, time.Minute}[random.IntN(3)]
			like := limiter{window: window, limit: limit, first: random.Uint64N(2), spread: random.IntN(2) == 0}
			cpus := 1 + random.IntN(4)
			rate := over * limit / window.Seconds()
			if like.spread {
				rate *= float64(cpus)
			}
			var rates []float64
			for _, share := range shares {
				rates = append(rates, share*rate)
			}
			one, all := kept(t, random, like, cpus, rate), kept(t, random, like, cpus, rates...)
			if math.Abs(all-one) > one/10 {
				t.Errorf("seed %d: windows of %v, %d CPUs (all get packets: %v), shares %.1f of %.1f times the limit: %.3f of the packets pass, and %.3f on one host",
					seed, window, cpus, like.spread, shares, over, all, one)
			}
		}
	}
}

// TestWindowAfterSilence: what other hosts counted while this one did not hear of them is not in its
// window, and neither is what a host had counted before the agent began.
func TestWindowAfterSilence(t *testing.T) {
	w := NewWindow(1, 1, false)
	exchange := func(others, before uint64) (own []uint64) {
		op := mapwatch.TallyOp{Others: []uint64{others, before}, Own: []uint64{1000, 990}}
		w.Exchange(&op)
		return op.Own
	}
	step := func(since, count uint64) uint64 {
		add := make([]uint64, 1)
		w.Next(add)
		w.Stepped(0, since, []uint64{count}, add)
		return add[0]
	}
	exchange(5000, 4900)
	if step(1, 70) != 0 || exchange(5000, 4900)[0] != 1000 {
		t.Error("the agent has counted what was there before it")
	}
	exchange(9000, 8980)
	given := uint64(0)
	for range WindowSteps {
		given += step(1, 70+given)
	}
	if given != 40 {
		t.Errorf("after a silence, the element gets %d, want 40: twice what others counted in their last second", given)
	}
	exchange(100, 90) // another host has lost its state
	if added := step(1, 113); added != 0 {
		t.Errorf("a total that fell adds %d", int64(added))
	}
	if own := exchange(100, 90); own[0] != 1003 || own[1] != 1000 {
		t.Errorf("this host has counted %d, want 1003, and 1000 before", own)
	}
	step(2, 4)
	if own := exchange(100, 90)[0]; own != 1007 {
		t.Errorf("after the program began again, this host has counted %d, want 1007", own)
	}
}

// TestWindowOfLastPacket: a program notes when the last packet came, and does not begin again. Then what
// it counts is not taken for a new window with each packet, or other hosts would get more and more.
func TestWindowOfLastPacket(t *testing.T) {
	w := NewWindow(1, 1, true)
	op := mapwatch.TallyOp{Others: make([]uint64, 2), Own: make([]uint64, 2)}
	for step := range uint64(100) {
		add := make([]uint64, 1)
		w.Next(add)
		w.Stepped(0, step, []uint64{1000 + step}, add)
	}
	if w.Exchange(&op); op.Own[0] != 1099 {
		t.Errorf("this host has counted %d, want 1099", op.Own[0])
	}
}
