package reconcile

import (
	"encoding/binary"
	"hash/maphash"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// arena feeds a Fights without a Map.
type arena struct {
	Fights
	store *crdt.Store
	now   int64
}

func newArena() *arena {
	store := crdt.NewStore(4, 1)
	values := &policy.Values{Values: &engine.New(store, "self", nil, maphash.MakeSeed()).Values}
	return &arena{Fights: Fights{options: &policy.Options{}, values: values, member: "self"}, store: store}
}

// round lets the opponent insert a key and this host delete it, and then lets time pass.
func (a *arena) round(key int, opponent string, pause time.Duration) {
	k := binary.BigEndian.AppendUint32(nil, uint32(key))
	slot, _, _ := a.store.Merge(crdt.Entry{Key: k, Value: []byte{1}, Version: crdt.Version{Time: crdt.Timestamp{Wall: a.now + 1}, Member: opponent}})
	e := crdt.Entry{Key: k, Deleted: true, Version: crdt.Version{Time: crdt.Timestamp{Wall: a.now + 2}, Member: a.member}}
	was, _ := a.store.At(slot)
	a.note(&engine.Change{Entry: e, Was: was, Known: true, Now: a.now})
	a.store.Merge(e)
	a.now += int64(pause)
}

func (a *arena) opponents() []string {
	fight, _ := a.Current(a.now)
	return fight.Members
}

func TestFightNeedsTimeAndRhythm(t *testing.T) {
	for pause, want := range map[time.Duration]int{time.Millisecond: 0, time.Second: 1, 10 * time.Minute: 1, time.Hour: 0} {
		a := newArena()
		for range 20 {
			a.round(1, "b", pause)
		}
		if got := a.opponents(); len(got) != want {
			t.Errorf("a round each %s: opponents %q, want %d", pause, got, want)
		}
		a.now += int64(3*pause + minFightPause)
		if got := a.opponents(); len(got) > 0 || a.contested != nil {
			t.Errorf("a round each %s: opponents %q and %d keys are left", pause, got, len(a.contested))
		}
	}
}

func TestFightNamesOnlyPresentOpponents(t *testing.T) {
	a := newArena()
	for _, opponents := range [][]string{{"b", "b", "c"}, {"b"}} {
		for range 10 {
			for key, opponent := range opponents {
				a.round(key, opponent, time.Millisecond)
			}
			a.now += int64(5 * time.Second)
		}
		if got := a.opponents(); !slices.Equal(got, slices.Compact(opponents)) {
			t.Errorf("opponents %q, want %q", got, opponents)
		}
	}
}

func TestFightShowsInBusyMap(t *testing.T) {
	a := newArena()
	key := 1
	for second := range 180 {
		if second >= 60 && second%5 == 0 {
			a.round(0, "b", time.Microsecond)
		}
		for range 500 {
			a.round(key, "c", 2*time.Millisecond)
			key++
		}
		if len(a.contested) > maxContested {
			t.Fatalf("%d keys are watched", len(a.contested))
		}
		a.Current(a.now)
	}
	if got := a.opponents(); !slices.Equal(got, []string{"b"}) {
		t.Errorf("opponents %q, want b", got)
	}
}
