package wire

import "testing"

func TestUnresolvedTravels(t *testing.T) {
	want := Missing{Waiting: 1, Evicted: 2, Unresolved: 3}
	s := Roster{Holdings: Holdings{Maps: []Holding{{Name: "flows", Missing: want}}}}
	if got, err := DecodeRoster(s.Encode()); err != nil || got.Holdings.Maps[0].Missing != want {
		t.Errorf("a member receives %+v, %v", got, err)
	}
}
