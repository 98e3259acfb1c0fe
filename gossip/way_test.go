package gossip

import (
	"reflect"
	"testing"

	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

func TestJudgeWay(t *testing.T) {
	says := func(streams, hears bool) *wire.Way { return &wire.Way{Streams: streams, Packets: true, Hears: hears} }
	well := says(true, true)
	for _, c := range []struct {
		name  string
		facts wayFacts
		want  Way
	}{
		{"nothing is known yet", wayFacts{}, Way{}},
		{"all passes", wayFacts{streams: transport.Pass, packets: true, theirs: well}, Way{}},
		{"all passes, and the release of the other one tells nothing", wayFacts{streams: transport.Pass, packets: true}, Way{}},
		{"a busy agent", wayFacts{streams: transport.Mute, packets: true, theirs: well}, Way{}},
		{"all passes again, and the other one has not looked since", wayFacts{streams: transport.Pass, packets: true, theirs: &wire.Way{}}, Way{}},
		{"TCP is dropped", wayFacts{streams: transport.Silent, packets: true, theirs: says(false, true)}, Way{Fault: NoStreams, Lost: Both}},
		{"TCP is rejected", wayFacts{streams: transport.Refused, packets: true, theirs: well}, Way{Fault: NoStreams, Lost: ToIt}},
		{"TCP does not leave", wayFacts{streams: transport.Unrouted, packets: true}, Way{Fault: NoStreams, Lost: ToIt}},
		{"TCP passes one way", wayFacts{streams: transport.Pass, packets: true, theirs: says(false, true)}, Way{Fault: NoStreams, Lost: FromIt}},
		{"UDP is dropped", wayFacts{streams: transport.Pass, heard: true, theirs: says(true, false)}, Way{Fault: NoPackets, Lost: Both}},
		{"packets from here get lost", wayFacts{streams: transport.Pass, heard: true, hears: true, theirs: says(true, false)}, Way{Fault: NoPackets, Lost: ToIt}},
		{"packets from there get lost", wayFacts{streams: transport.Pass, heard: true, theirs: well}, Way{Fault: NoPackets, Lost: FromIt}},
		{"large packets vanish", wayFacts{streams: transport.Pass, packets: true, segment: 1208, theirs: well}, Way{Fault: SmallOnly, Segment: 1208}},
		{"what is sent vanishes", wayFacts{streams: transport.Vanish, packets: true}, Way{Fault: NothingLarge}},
		{"its address is translated", wayFacts{streams: transport.Silent, heard: true, from: "10.0.0.2"}, Way{Fault: Translated, From: "10.0.0.2"}},
		{"its address is that of another member", wayFacts{streams: transport.Pass, heard: true, from: "10.0.0.2"}, Way{Fault: Translated, From: "10.0.0.2"}},
		{"the address here is translated", wayFacts{streams: transport.Pass}, Way{Fault: Uncalled}},
		{"the address here is translated, and it answers a join", wayFacts{streams: transport.Pass, heard: true, uncalled: true}, Way{Fault: Uncalled}},
		{"another key", wayFacts{streams: transport.Pass, refused: otherKey}, Way{Fault: OtherKey, Refused: otherKey}},
		{"a web server has its port", wayFacts{streams: transport.HTTP}, Way{Fault: SpeaksHTTP}},
		{"a proxy has its port", wayFacts{streams: transport.TLS}, Way{Fault: SpeaksTLS}},
		{"some program has its port", wayFacts{streams: transport.Foreign}, Way{Fault: OtherProgram}},
		{"only what it sends arrives", wayFacts{streams: transport.Silent, heard: true}, Way{Fault: Unheard}},
		{"no agent runs", wayFacts{streams: transport.Refused, reachedBy: []string{"c"}}, Way{Fault: Stopped}},
		{"the agent hangs", wayFacts{streams: transport.Mute}, Way{Fault: Hung}},
		{"the agent hangs, and was heard just before", wayFacts{streams: transport.Mute, heard: true}, Way{Fault: Hung}},
		{"others reach it", wayFacts{streams: transport.Silent, reachedBy: []string{"c"}}, Way{Fault: CutOff, ReachedBy: []string{"c"}}},
		{"no route", wayFacts{streams: transport.Unrouted}, Way{Fault: NoRoute}},
		{"the host is down", wayFacts{streams: transport.Silent}, Way{Fault: NoReply}},
	} {
		if got := c.facts.judge(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}
