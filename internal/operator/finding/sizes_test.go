package finding

import (
	"fmt"
	"testing"

	"github.com/mapgossip/mapgossip/node/status"
)

func TestDifferingSizes(t *testing.T) {
	for _, test := range []struct {
		name   string
		sizes  []int // The first is this member's.
		change func(s *status.Status)
		want   string
	}{
		{name: "equal", sizes: []int{1000, 1000}},
		{name: "other host", sizes: []int{1000, 999}, want: "map m is smaller on h1 (999 elements) than on h0 (1000)"},
		{name: "this host", sizes: []int{100, 1000}, want: "map m is smaller on h0 (100 elements) than on h1 (1000)"},
		{name: "many hosts", sizes: []int{500, 500, 100, 500, 500, 1000}, want: "map m is smaller on h2 (100 elements) than on h5 (1000), and also on h0, h1 and 2 others"},
		{name: "not reported", sizes: []int{1000, 0}},
		{name: "dead", sizes: []int{1000, 100}, change: func(s *status.Status) { s.Members[1].State = "dead" }},
		{name: "other layout", sizes: []int{1000, 100}, change: func(s *status.Status) { s.Members[1].Lacks = []string{"m"} }},
		{name: "overflowed", sizes: []int{1000, 100}, change: func(s *status.Status) { s.Members[1].Room[0].Waiting = 1 }},
		{name: "fallback maps", sizes: []int{1000, 2000}, change: func(s *status.Status) { s.Maps[0].MaxEntries = 500 }},
		{name: "LRU, rounded", sizes: []int{1000, 1024}, change: func(s *status.Status) { s.Maps[0].Type = "lru_hash" }},
		{name: "LRU", sizes: []int{1000, 900}, change: func(s *status.Status) { s.Maps[0].Type = "lru_hash" }, want: "map m is smaller on h1 (900 elements) than on h0 (1000)"},
	} {
		s := status.Status{Maps: []status.MapStatus{{Name: "m", Type: "hash", Bound: true, MaxEntries: test.sizes[0]}}}
		for i, size := range test.sizes {
			s.Members = append(s.Members, status.Member{Node: fmt.Sprint("h", i), Self: i == 0, State: "alive", InSync: true, Room: []status.Room{{Map: "m", MaxEntries: size}}})
		}
		if test.change != nil {
			test.change(&s)
		}
		got := ""
		for _, f := range Of(Facts{Status: s}).OfCode(status.CodeSizesDiffer) {
			got += f.Evidence
		}
		if got != test.want {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}
