package option

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// mapsOf parses each text as the value of --map, optionally followed by "; " and the map's fields.
func mapsOf(t *testing.T, texts ...string) (maps []MapConfig) {
	t.Helper()
	for _, text := range texts {
		text, fields, _ := strings.Cut(text, "; ")
		m, err := ParseMap(text)
		if err != nil {
			t.Fatal(err)
		}
		m.Fields = fields
		maps = append(maps, m)
	}
	return maps
}

func TestIdleTimeoutImplies(t *testing.T) {
	const seen = "; value[0:8]: time"
	for _, tt := range []struct {
		maps []string
		want string // the first map's idle-timeout, deletes and refresh
	}{
		{[]string{"/a,idle-timeout=2h"}, "2h0m0s newest 0s"},
		{[]string{"/a,idle-timeout=2h" + seen}, "2h0m0s newest 7s"},
		{[]string{"/a,idle-timeout=20s; value[0:8]: local"}, "20s newest 5s"},
		{[]string{"/a,idle-timeout=3s" + seen}, "3s newest 2s"},
		{[]string{"/a,idle-timeout=2h; key[0:8]: time"}, "2h0m0s newest 0s"},
		{[]string{"/a,idle-timeout=2h; value[0:4]: interface"}, "2h0m0s newest 0s"},
		{[]string{"/a,idle-timeout=2h,deletes=all,refresh=1m" + seen}, "2h0m0s all 1m0s"},
		{[]string{"/a,idle-timeout=2h,expire=12s" + seen}, "2h0m0s newest 3s"},
		{[]string{"/a,idle-timeout=2h,timer=1h"}, "2h0m0s newest 0s"},
		{[]string{"/a,idle-timeout=2h,apply=takeover,percpu=any"}, "2h0m0s newest 0s"},
		{[]string{"/cali_v4_ct4,idle-timeout=20s,profile=calico"}, "20s newest 5s"},
		{[]string{"/a; value[0:4]: local initial", "/b,idle-timeout=1h,keeps=a=key" + seen}, "1h0m0s newest 0s"},
		{[]string{"/a", "/b,keeps=a=key", "/c,idle-timeout=1m,keeps=b=key", "/d,idle-timeout=1h,keeps=b=key"}, "1h0m0s newest 0s"},
		{[]string{"/a,idle-timeout=2h", "/b,idle-timeout=1h,deletes=all,keeps=a=key"}, "2h0m0s all 0s"},
		{[]string{"/a,direction=receive", "/b,idle-timeout=1h,keeps=a=key"}, "0s  0s"},
	} {
		maps := mapsOf(t, tt.maps...)
		faults := LinkFaults(maps)
		for _, m := range maps {
			faults = append(faults, Faults(m)...)
		}
		s, _ := InForce(maps, "n")
		if got := fmt.Sprint(s[0].IdleTimeout, " ", s[0].Deletes, " ", s[0].Refresh); got != tt.want || len(faults) > 0 {
			t.Errorf("%q: got %s and faults %v, want %s", tt.maps, got, faults, tt.want)
		}
		if again, _ := InForce(s.Configs(), "n"); !again[0].Equal(s[0]) || len(Faults(s[0].MapConfig)) > 0 {
			t.Errorf("%q: the options in force are no fixed point: %s", tt.maps, again[0].Text())
		}
		if rules := s.Rules(&s[0], time.Second, func(string) bool { return false }); rules.IdleTimeout != s[0].IdleTimeout || rules.Expire != maps[0].Expire {
			t.Errorf("%q: got rules %+v", tt.maps, rules)
		}
	}
}

func TestIdleTimeoutContradictions(t *testing.T) {
	for options, want := range map[string]string{
		"idle-timeout=1s":                               "at least 2s",
		"idle-timeout=1h,direction=send":                "direction=send prevents",
		"idle-timeout=1h,direction=receive":             "direction=receive prevents",
		"idle-timeout=1h,events=update":                 "events=update prevents",
		"idle-timeout=1h,evict=delete":                  "evict=delete lets",
		"idle-timeout=1m,refresh=30s; value[0:8]: time": "leave refresh out",
	} {
		if faults := Faults(mapsOf(t, "/a,"+options)[0]); len(faults) != 1 || !strings.Contains(faults[0].Error(), want) {
			t.Errorf("%s: got %v, want one fault with %q", options, faults, want)
		}
	}
	if faults := LinkFaults(mapsOf(t, "/a,idle-timeout=1m", "/b,idle-timeout=1h,keeps=a=key")); len(faults) != 1 {
		t.Errorf("a kept map with a shorter idle-timeout: got %v, want one fault", faults)
	}
}

func TestGroupsFollowFromKeeps(t *testing.T) {
	for maps, want := range map[string]string{
		"/a /b":                                        "[]",
		"/a,keeps=a=key":                               "[]",
		"/a,keeps=b=key /x /b":                         "[[b a]]",
		"/b /a,keeps=b=key":                            "[[b a]]",
		"/a,keeps=b=key /c /b,keeps=c=key":             "[[c b a]]",
		"/a,keeps=b=key /b,keeps=a=key":                "[[a b]]",
		"/c,keeps=a=key /a,keeps=b=key /b,keeps=a=key": "[[a c b]]",
		"/a,keeps=b=key,group=g /b,group=g":            "[[a b]]",
		"/a,keeps=b=key,group=g /b,group=h":            "[[a] [b]]",
		"/x,group=g /a,keeps=b=key,group=g /b":         "[[x b a]]",
	} {
		if got := fmt.Sprint(ParseAll(mapsOf(t, strings.Fields(maps)...)).Groups()); got != want {
			t.Errorf("%s: got %s, want %s", maps, got, want)
		}
	}
}
