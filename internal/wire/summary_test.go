package wire

import (
	"reflect"
	"testing"
	"time"
)

func sampleSummaries() (Summary, SummariesAsk, Summaries) {
	s := Summary{State: State{Order: 3, Ready: true, Maps: []MapState{{Map: flows, Filled: true}}},
		Roster: Roster{Holdings: Holdings{Maps: []Holding{{Name: "flows"}}}, Clock: 5}, Links: [][]Link{{{7, time.Second}}}}
	return s, SummariesAsk{true, 2, []SummaryID{{7, 1}}}, Summaries{4, []RelayedSummary{{SummaryID{8, 3}, time.Minute, s.Encode()}}}
}

func wantDecoded[T interface{ Encode() []byte }](t *testing.T, want T, decode func([]byte) (T, error)) {
	t.Helper()
	if got, err := decode(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestSummariesRoundTrip(t *testing.T) {
	s, ask, answer := sampleSummaries()
	wantDecoded(t, s, DecodeSummary)
	s.Renew = true
	wantDecoded(t, s, DecodeSummary)
	wantDecoded(t, ask, DecodeSummariesAsk)
	wantDecoded(t, answer, DecodeSummaries)
}

func FuzzSummaries(f *testing.F) {
	s, ask, answer := sampleSummaries()
	f.Add(s.Encode())
	f.Add(ask.Encode())
	f.Add(answer.Encode())
	f.Fuzz(func(t *testing.T, body []byte) {
		if s, err := DecodeSummary(body); err == nil && len(s.Links) != len(s.Roster.Holdings.Maps) {
			t.Errorf("links and maps do not match: %+v", s)
		}
		if ask, err := DecodeSummariesAsk(body); err == nil {
			wantDecoded(t, ask, DecodeSummariesAsk)
		}
		if answer, err := DecodeSummaries(body); err == nil {
			wantDecoded(t, answer, DecodeSummaries)
		}
	})
}
