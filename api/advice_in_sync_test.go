package api

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

// TestAdviseFailover: each reason why no other host could carry the traffic has a way out, which names
// the map and the host.
func TestAdviseFailover(t *testing.T) {
	for want, m := range map[string]node.Member{
		"map flows: lb-2 has no map of this name":                                {State: "alive", Lacks: []string{"flows"}, Without: []string{"flows"}},
		"map nat: no host is active: run 'mapgossip takeover'":                   {State: "alive", Unbacked: []node.Unbacked{{Map: "nat", Why: "standby"}}},
		"map nat: no other member keeps what lb-2 writes":                        {State: "alive", Unbacked: []node.Unbacked{{Map: "nat", Why: "deaf"}}},
		"lb-2 stopped in order and is expected back: start its agent":            {State: "left", Absent: true},
		"lb-2 is expected back: if it is gone for good, 'mapgossip remove lb-2'": {State: "dead", Absent: true},
	} {
		m.Node = "lb-2"
		advice := strings.Join(adviseAll(node.Status{Ready: true, Encrypted: true, Members: []node.Member{m}}, time.Time{}), "\n")
		if !strings.Contains(advice, want) || strings.Contains(advice, "nothing yet") {
			t.Errorf("%s\nwant: %s", advice, want)
		}
	}
}

// TestAdviseOfReturned: an agent that is back, and whose messages are refused, need not be started.
func TestAdviseOfReturned(t *testing.T) {
	s := node.Status{Ready: true, Encrypted: true, Members: []node.Member{{Node: "lb-2", State: "left", Absent: true}},
		Ways: []node.Way{{Member: "lb-2", Fault: "key", Advice: "lb-2 does not talk to lb-1: …"}}}
	want := []string{"lb-2 does not talk to lb-1: …", "lb-2 is expected back: if it is gone for good, 'mapgossip remove lb-2'"}
	if got := adviseAll(s, time.Time{}); !slices.Equal(got, want) {
		t.Errorf("advice %q, want %q", got, want)
	}
}
