package counter

import (
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// windowRig is an element with one counter, and its Window. Each event takes a millisecond.
type windowRig struct {
	*Window
	now           int64
	since, counts []uint64 // each CPU's window start and counter
	other         uint64   // the total of another host
}

func newWindowRig(cpus int) *windowRig {
	return &windowRig{Window: NewWindow(1, cpus), now: int64(time.Hour), since: slices.Repeat([]uint64{1}, cpus), counts: make([]uint64, cpus)}
}

// read simulates one read of the element by the agent, in which the kernel also adds other hosts'
// counts. It returns the result of Window.Read.
func (r *windowRig) read() bool {
	ops := make([]mapwatch.WindowOp, len(r.counts))
	for cpu := range ops {
		ops[cpu] = mapwatch.WindowOp{Add: make([]uint64, 1), Since: r.since[cpu], Counts: []uint64{r.counts[cpu]}}
	}
	r.Prepare(ops)
	for cpu, op := range ops {
		if op.Only == 0 || op.Only == op.Since {
			r.counts[cpu] += op.Add[0]
		}
	}
	r.now += int64(time.Millisecond)
	return r.Read(ops, r.now)
}

// hear reports to the Window that another host's total has grown by n, as of age ago. It then reads
// the element.
func (r *windowRig) hear(n int64, age time.Duration) {
	r.other += uint64(n)
	r.Report(Author{1}, r.now-int64(age), []uint64{r.other})
	r.read()
}

func (r *windowRig) packet(cpu int) {
	if r.counts[cpu]++; r.read() {
		r.read()
	}
}

func (r *windowRig) want(t *testing.T, when string, counts ...uint64) {
	t.Helper()
	if !slices.Equal(r.counts, counts) {
		t.Fatalf("%s, the counters are %d, want %d", when, r.counts, counts)
	}
}

// TestWindow checks that an element gets only those counts of other hosts that were provably made
// during its window.
func TestWindow(t *testing.T) {
	r := newWindowRig(1)
	r.read()
	r.hear(1000, time.Second)
	r.hear(100, 0)
	r.packet(0)
	r.want(t, "after counts that may be older than the window", 1)
	r.hear(10, 0)
	r.want(t, "while the window may have ended", 1)
	r.packet(0)
	r.want(t, "after the next packet", 12)
	r.hear(-500, 0)
	r.packet(0)
	r.want(t, "after a total has fallen", 13)

	r.hear(10, 0)
	r.counts[0]++
	r.read()
	r.since[0], r.counts[0] = 2, 1 // A new window starts between the read and the addition.
	r.read()
	r.packet(0)
	r.want(t, "in the next window", 2)
}

// TestWindowIgnoresLeaps checks that a counter of 4 bytes gets nothing of a total that includes the
// next struct member, and that a counter of 8 bytes may grow as much.
func TestWindowIgnoresLeaps(t *testing.T) {
	const leap = 1<<32 - 5 // The next member has grown by 1, and the counter has fallen by 5.
	for narrow, want := range map[uint16]uint64{0: leap + 11, 1: 11} {
		r := newWindowRig(1)
		r.Narrow = narrow
		r.read()
		r.hear(0, 0)
		r.hear(leap, 0)
		r.hear(10, 0)
		r.packet(0)
		r.want(t, "after a leap and 10 counts of another host", want)
	}
}

// TestWindowOfCPUs checks that CPUs get other hosts' counts in proportion to their own packets.
func TestWindowOfCPUs(t *testing.T) {
	r := newWindowRig(3)
	r.read()
	r.hear(0, 0)
	r.counts[0], r.counts[1] = 30, 9 // CPU 0's weight decays from 30 to 27 when CPU 1 is weighed, so the ratio is 3 to 1.
	r.read()
	r.hear(40, 0)
	for cpu := range 3 {
		r.packet(cpu)
	}
	r.want(t, "after 40 counts of another host", 31+30, 10+10, 1)
}

// TestWindowOwnCounts checks that a host publishes no more than its programs have counted.
func TestWindowOwnCounts(t *testing.T) {
	r := newWindowRig(1)
	entry := []uint64{1000, 990}
	want := func(when string, total, before uint64) {
		t.Helper()
		r.read()
		if r.Exchange(entry); entry[0] != total || entry[1] != before {
			t.Fatalf("%s, the entry is %d, want [%d %d]", when, entry, total, before)
		}
	}
	r.counts[0] = 70
	want("after a restart", 1000, 990)
	r.hear(0, 0)
	r.hear(20, 0)
	r.packet(0)
	want("after one packet and 20 of another host", 1001, 1000)
	r.since[0], r.counts[0] = 2, 4
	want("in the next window", 1005, 1000)
	r.now += int64(time.Second)
	r.since[0], r.counts[0] = 3, 5
	want("if since may be the time of the last packet", 1006, 1005)
	r.since[0] = 4
	want("in a window with the same count", 1007, 1005)
}
