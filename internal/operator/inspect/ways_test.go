package inspect

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/gossip"
)

// The advice on a pair of members is one line that has both names, the port and the remedy.
func TestWayAdvice(t *testing.T) {
	for _, w := range []gossip.Way{
		{Fault: gossip.NoStreams, Lost: gossip.Both}, {Fault: gossip.NoStreams, Lost: gossip.ToIt}, {Fault: gossip.NoStreams, Lost: gossip.FromIt},
		{Fault: gossip.NoPackets, Lost: gossip.Both}, {Fault: gossip.SmallOnly, Segment: 1208}, {Fault: gossip.NothingLarge},
		{Fault: gossip.Translated, From: "10.0.0.9"}, {Fault: gossip.Uncalled}, {Fault: gossip.Unheard},
		{Fault: gossip.CutOff, ReachedBy: []string{"lb-3"}},
	} {
		w.Node, w.Addr = "lb-2", "10.0.0.2:7946"
		advice := wayAdvice(w, "lb-1", "10.0.0.1:7946")
		t.Log(advice)
		for _, part := range []string{"lb-2", ":7946", ": ", w.From} {
			if !strings.Contains(advice, part) && !(part == ": " && w.Fault == gossip.Translated) {
				t.Errorf("%s lacks %q: %s", w.Fault, part, advice)
			}
		}
		if strings.Contains(advice, "\n") || w.Fault != gossip.Translated && !strings.Contains(advice, "lb-1") {
			t.Errorf("%s: %s", w.Fault, advice)
		}
	}
}
