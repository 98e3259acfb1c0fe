package node

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/overdue"
)

// hang is how long something hangs in these tests. It ends, so that all
// goroutines do.
const hang = 2 * time.Minute

// giveUp waits for Run to return ErrStuck, and returns when it did and why.
func (n *rigNode) giveUp(t *testing.T) (after time.Duration, why string) {
	t.Helper()
	begin := time.Now()
	err := <-n.ended
	n.ended <- nil // for the end of the rig
	if !errors.Is(err, ErrStuck) {
		t.Fatalf("Run returned %v, want ErrStuck", err)
	}
	if err := n.Close(); !errors.Is(err, ErrStuck) {
		t.Errorf("Close returned %v, want ErrStuck", err)
	}
	return time.Since(begin), err.Error()
}

// TestStuckOwner: a write to the kernel map does not return.
func TestStuckOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		a := r.add()
		b, kernel := r.addMoody(false)
		pass(5 * time.Second)
		kernel.writing.Store(int64(hang))
		a.write(t, 1, 1)
		after, why := b.giveUp(t)
		if after < 30*time.Second || after > 40*time.Second {
			t.Errorf("gave up after %v, want 30 to 40 s", after)
		}
		if want := "no progress for 30s"; !strings.Contains(why, want) || !strings.Contains(why, "replicator.apply > moodyMap.Apply > [sleep") {
			t.Errorf("reason %q, want it to name Apply", why)
		}
		b.stop()
		pass(2 * hang)
	})
}

// TestSlowOwner: as long as the owner makes one turn after the other, it may take
// its time.
func TestSlowOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		a := r.add()
		b, kernel := r.addMoody(false)
		pass(5 * time.Second)
		kernel.writing.Store(int64(25 * time.Second))
		for i := range 20 {
			a.write(t, i, i)
			pass(10 * time.Second)
		}
		select {
		case err := <-b.ended:
			t.Fatalf("Run returned %v", err)
		default:
		}
		kernel.writing.Store(0)
		r.converge(t, time.Minute)
	})
}

// TestStopWhileStuck: Run returns 9 s after its context's end whatever hangs.
func TestStopWhileStuck(t *testing.T) {
	for _, story := range []struct {
		name    string
		trouble func(a *rigNode, kernel *moody)
		where   string
	}{
		{"write", func(a *rigNode, kernel *moody) {
			kernel.writing.Store(int64(hang))
			a.write(t, 1, 1)
			pass(time.Second)
		}, "moodyMap.Apply > [sleep"},
		{"capture", func(_ *rigNode, kernel *moody) { kernel.ending.Store(int64(hang)) }, "Node.close > capturer.close > moodyWatch.Close > [sleep"},
		{"scan", func(_ *rigNode, kernel *moody) { kernel.reading.Store(int64(hang)); pass(time.Minute) }, "Loop.Run > [sync.WaitGroup.Wait"},
	} {
		t.Run(story.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, lan)
				a := r.add()
				b, kernel := r.addMoody(false)
				a.write(t, 0, 0)
				pass(5 * time.Second)
				story.trouble(a, kernel)
				b.stop()
				after, why := b.giveUp(t)
				if after != 9*time.Second || !overdue.Is(1, why) {
					t.Errorf("stopped after %v with %q, want 9s and words that say so", after, why)
				}
				if !strings.Contains(why, story.where) {
					t.Errorf("reason %q, want it to name %s", why, story.where)
				}
				t.Log(why)
				pass(2 * hang)
			})
		})
	}
}
