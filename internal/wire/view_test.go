package wire

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestViewAskRoundTrips(t *testing.T) {
	some := ViewAsk{About: []string{"lb-1", "lb-2"}, Rows: 32}
	wantGolden(t, "view-ask", some.Encode())
	for _, want := range []ViewAsk{some, {}, {Rows: MaxViewed}} {
		if got, err := DecodeViewAsk(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}
	}
	if _, err := DecodeViewAsk(ViewAsk{About: make([]string, MaxNamedRows+1)}.Encode()); !errors.Is(err, ErrMalformed) {
		t.Errorf("too many names: %v", err)
	}
}

func TestViewAskSelects(t *testing.T) {
	members := []MemberView{
		{Node: "left", State: Left, LastSync: time.Unix(9, 0)},
		{Node: "old", State: Alive, InSync: true, LastSync: time.Unix(1, 0)},
		{Node: "recent", State: Alive, InSync: true, LastSync: time.Unix(2, 0)},
		{Node: "behind", State: Alive},
	}
	for want, ask := range map[string]ViewAsk{
		"":                       {},
		"behind":                 {Rows: 1},
		"recent behind":          {Rows: 2},
		"old":                    {About: []string{"old", "unknown"}},
		"left behind":            {About: []string{"left"}, Rows: 1},
		"left old recent behind": {Rows: MaxViewed},
	} {
		var got []string
		for _, m := range ask.Select(members) {
			got = append(got, m.Node)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%+v selects %q, want %q", ask, got, want)
		}
	}
}

func FuzzViewAsk(f *testing.F) {
	f.Add(ViewAsk{About: []string{"lb-1"}, Rows: 1}.Encode())
	f.Fuzz(func(t *testing.T, body []byte) {
		ask, err := DecodeViewAsk(body)
		if err == nil && (ask.Rows < 0 || len(ask.About) > MaxNamedRows) {
			t.Fatalf("%+v is out of bounds", ask)
		}
	})
}
