package inspect

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

func numbered(i, valueBytes int) Notice {
	return Notice{Copy: policy.Copy{Entry: crdt.Entry{Key: number(i), Value: make([]byte, valueBytes)}}}
}

// A follower's queue is bounded in changes and in bytes. It drops the oldest changes, and reports
// their number with the change that follows the gap.
func TestFollowerQueue(t *testing.T) {
	dice := rand.New(rand.NewPCG(6, 6))
	for range 15 {
		f := NewFollower()
		put, next := 0, 0
		largest := []int{0, 8, 2000, queueBytes / 3}[dice.IntN(4)]
		for range 50 {
			for range dice.IntN(4) {
				var some []Notice
				for range 1 + dice.IntN(min(QueueChanges, 1+50_000_000/max(1, 50*largest))) {
					some = append(some, numbered(put, dice.IntN(largest+1)))
					put++
				}
				f.put(some)
			}
			bytes := 0
			for _, x := range f.queue[f.head:] {
				bytes += x.bytes()
			}
			if n := len(f.queue) - f.head; n > QueueChanges || bytes != f.bytes || bytes > queueBytes && n > 1 {
				t.Fatalf("%d notices of %d bytes wait, counted as %d", n, bytes, f.bytes)
			}
			if cap(f.queue) > 4*QueueChanges {
				t.Fatalf("room for %d notices", cap(f.queue))
			}
			for range dice.IntN(3 * QueueChanges) {
				x, lost, ok := f.take()
				if !ok {
					break
				}
				if got := int(binary.BigEndian.Uint64(x.Key)); got != next+int(lost) {
					t.Fatalf("notice %d with %d lost after notice %d", got, lost, next-1)
				} else {
					next = got + 1
				}
			}
			if f.empty() && next != put {
				t.Fatalf("the last of %d notices never came: %d", put, next)
			}
		}
	}
}

// A change that exceeds the queue's limit in bytes is still delivered, and displaces all other changes.
func TestFollowerHugeChange(t *testing.T) {
	f := NewFollower()
	f.put([]Notice{numbered(0, 8), numbered(1, 2*queueBytes)})
	if x, lost, ok := f.take(); !ok || lost != 1 || len(x.Value) != 2*queueBytes {
		t.Errorf("%d bytes, %d lost", len(x.Value), lost)
	}
	if _, _, ok := f.take(); ok || f.bytes != 0 {
		t.Errorf("%d bytes are left", f.bytes)
	}
	f.put([]Notice{numbered(2, 2*queueBytes)})
	f.put([]Notice{numbered(3, 8)})
	if x, lost, _ := f.take(); lost != 1 || len(x.Value) != 8 {
		t.Errorf("%d bytes, %d lost", len(x.Value), lost)
	}
}

func TestNoLagWithoutTime(t *testing.T) {
	lag := (&printer{}).change(Notice{Copy: policy.Copy{Entry: otherEntry(1, 0)}, Merged: time.Now().UnixNano()}, 0).LagMS
	if lag != 0 {
		t.Errorf("an entry of no known time is %f ms late", lag)
	}
}
