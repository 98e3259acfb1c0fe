package history

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// list is a store of 1000 entries that a feeder has written at the time epoch.
type list struct {
	*crdt.Store
	purges Purges
}

const epoch = int64(1_000_000 * time.Hour)

func newList() *list {
	l := &list{Store: crdt.NewStore(4, 1)}
	l.OnMerge(func(slot crdt.Slot, was, is *crdt.Entry) { l.purges.Add(l, slot, Change{was, is}) })
	for key := range 1000 {
		l.write("feeder", 0, key, 1)
	}
	return l
}

func (l *list) Entries() int {
	entries, _ := l.Len()
	return entries
}

func (l *list) Digest(e *crdt.Entry) uint32 {
	if e.Deleted {
		return 0
	}
	return uint32(e.Value[0])
}

func (l *list) IsRoutine(_, _ *crdt.Entry) bool { return false }

// write deletes the key if the value is 0.
func (l *list) write(by string, at time.Duration, key int, value byte) {
	e := crdt.Entry{Key: binary.BigEndian.AppendUint32(nil, uint32(key)), Deleted: value == 0, Version: crdt.Version{Time: crdt.Timestamp{Wall: epoch + int64(at)}, Member: by}}
	if value != 0 {
		e.Value = []byte{value}
	}
	_, _, _ = l.Merge(e) // The entry fits.
}

func TestWipeAmidRoutineIsFoundAtAnySecond(t *testing.T) {
	for begins := 60; begins < 130; begins++ {
		l := newList()
		var purge *Purge
		for second := 1; second < 200; second++ {
			at := time.Duration(second) * time.Second
			for key := 20 * second; key < 20*second+20; key++ { // Short bans come and go.
				l.write("feeder", at, 2000+key, 1)
				l.write("feeder", at, 2000+key-20, 0)
			}
			if step := second - begins; step >= 0 && step < 10 {
				for key := 100 * step; key < 100*step+100; key++ {
					l.write("faulty", at+time.Millisecond, key, 0)
				}
			}
			purge = l.purges.Current(epoch + int64(at))
			if purge != nil && second < begins {
				t.Fatalf("routine has raised %+v", purge)
			}
		}
		first := epoch + int64(time.Duration(begins)*time.Second+time.Millisecond)
		if purge == nil || !slices.Equal(purge.Members, []string{"faulty"}) || purge.Since > first || purge.Since < first-windowStep {
			t.Fatalf("a wipe from second %d on has raised %+v, want it since just before %d", begins, purge, first)
		}
	}
}

func TestPurgeBeginsWithTheMistake(t *testing.T) {
	for _, pause := range []time.Duration{100 * time.Millisecond, time.Hour} {
		l := newList()
		inserted := pause - time.Millisecond
		l.write("faulty", inserted, 5000, 1)
		for round := range 200 {
			at := pause + time.Duration(round)*3*time.Second
			for key := range 1000 {
				l.write("faulty", at, key, byte(2+round))
			}
			purge := l.purges.Current(epoch + int64(at))
			if purge == nil || purge.Since <= epoch || purge.Since > epoch+int64(inserted) {
				t.Fatalf("round %d, %s after the fill at %d: %+v", round, pause, epoch, purge)
			}
		}
	}
}

func TestReturningMemberMeasuresByVersions(t *testing.T) {
	for pause, isPurge := range map[time.Duration]bool{10 * time.Millisecond: true, 3 * time.Second: false} {
		l := newList()
		for _, key := range rand.New(rand.NewPCG(1, 2)).Perm(1000) {
			l.write("feeder", time.Duration(key+1)*pause, key, 0)
		}
		if purge := l.purges.Current(epoch + int64(time.Hour)); (purge != nil) != isPurge {
			t.Errorf("a delete each %s has raised %+v", pause, purge)
		}
	}
}

func TestPurgeEndsWithItsRepairOrAfterAnHour(t *testing.T) {
	for _, test := range []struct {
		back  int
		after time.Duration
		stays bool
	}{{890, 5 * time.Minute, true}, {910, 5 * time.Minute, false}, {0, 2 * time.Hour, false}} {
		l := newList()
		for key := range 1000 {
			l.write("faulty", time.Second, key, 2)
		}
		l.purges.Current(epoch + int64(2*time.Second))
		l.purges.Current(epoch + int64(2*time.Minute))
		for key := range test.back {
			l.write("feeder", 3*time.Minute, key, 1)
		}
		if purge := l.purges.Current(epoch + int64(test.after)); (purge != nil) != test.stays {
			t.Errorf("%+v: %+v", test, purge)
		}
	}
}
