package option

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// mapOf returns the configuration of a map that is pinned under its own name.
func mapOf(name string, o MapOptions) MapConfig {
	return MapConfig{Name: name, Target: "/sys/fs/bpf/" + name, MapOptions: o}
}

func TestParse(t *testing.T) {
	p := Parse(mapOf("flows", MapOptions{
		Keeps:   "reverse =value.port\nusers=key",
		Free:    "/sys/fs/bpf/ports=key.port",
		Fields:  "value.seen: time\nvalue.users: local references\n",
		Members: "lb-*\nnat-1",
	}))
	links := []Link{{Line: "reverse =value.port", Map: "reverse", Key: "value.port"}, {Line: "users=key", Map: "users", Key: "key"}}
	if p.Err != nil || !slices.Equal(p.Links, links) || len(p.Allocators) != 1 || len(p.FieldList) != 2 || !p.FieldList[1].References {
		t.Errorf("%+v", p)
	}
	if !includes(p.MemberPatterns, "lb-2") || !includes(p.MemberPatterns, "nat-1") || includes(p.MemberPatterns, "nat-2") {
		t.Errorf("members %q", p.MemberPatterns)
	}
	if none := Parse(MapConfig{}); none.Links != nil || none.Allocators != nil || none.FieldList != nil || none.MemberPatterns != nil || none.Err != nil {
		t.Errorf("without options: %+v", none)
	}
}

// Deletes and Expire are inherited along a chain of links, whatever the order of the maps, but not
// by a map whose own options conflict with them.
func TestInForce(t *testing.T) {
	here, elsewhere := InForce([]MapConfig{
		mapOf("users", MapOptions{}),
		mapOf("reverse", MapOptions{Keeps: "users=key\nsent=key"}),
		mapOf("flows", MapOptions{Keeps: "reverse=key", Deletes: DeletesNewest, Expire: time.Minute}),
		mapOf("sent", MapOptions{Direction: DirectionSend}),
		mapOf("rules", MapOptions{Members: "other"}),
	}, "self")
	if len(here) != 4 || len(elsewhere) != 1 {
		t.Fatalf("here %v, elsewhere %v", here, elsewhere)
	}
	if users, sent := here[0], here[3]; users.Deletes != DeletesNewest || users.Expire != time.Minute || sent.Expire != 0 {
		t.Errorf("users: %s; sent: %s", users.Text(), sent.Text())
	}
	noTimer := func(string) bool { return false }
	if users, flows := here.Rules(&here[0], time.Second, noTimer), here.Rules(&here[2], time.Second, noTimer); users.Kept != 2*time.Second || flows.Kept != 0 {
		t.Errorf("users are kept for %s, flows for %s", users.Kept, flows.Kept)
	}
}

func TestScanLimit(t *testing.T) {
	for _, test := range []struct {
		options MapOptions
		want    time.Duration // 0: no limit
	}{
		{MapOptions{}, 0},
		{MapOptions{Refresh: 20 * time.Second, Expire: time.Hour}, 10 * time.Second},
		{MapOptions{Expire: time.Minute}, 15 * time.Second},
		{MapOptions{Expire: time.Minute, Timer: 8 * time.Second}, time.Second},
	} {
		p := Parse(mapOf("flows", test.options))
		if got, limited := p.ScanLimit(); limited != (test.want > 0) || limited && got != test.want {
			t.Errorf("%s: %s, %v; want %s", p.Text(), got, limited, test.want)
		}
	}
}

// FuzzParse checks that no text causes a panic, and that a valid map parses without an error and
// with all its links.
func FuzzParse(f *testing.F) {
	f.Add("flows=/sys/fs/bpf/flows,keeps=flows=key,free=/sys/fs/bpf/ports=key.port from 1 to 9,members=a*", "value[0:8]: time")
	f.Add("/sys/fs/bpf/lb/*,exclude=*_stats,[,keeps=,timer=1s", "value.n: local references\n:")
	f.Fuzz(func(t *testing.T, text, fields string) {
		c, err := ParseMap(text)
		if err != nil {
			return
		}
		c.Fields = fields
		p := Parse(c)
		if len(Faults(c))+len(LinkFaults([]MapConfig{c})) > 0 {
			return
		}
		Warnings([]MapConfig{c})
		var lines []string
		for _, l := range p.Links {
			lines = append(lines, l.Line)
		}
		if p.Err != nil || strings.Join(lines, "\n") != c.Keeps {
			t.Errorf("%+v", p)
		}
	})
}
