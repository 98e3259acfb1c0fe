package reachability

import (
	"reflect"
	"testing"

	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
)

func TestDiagnose(t *testing.T) {
	says := func(streams, inboundPackets bool) *wire.Way {
		return &wire.Way{Streams: streams, Packets: true, Hears: inboundPackets}
	}
	well := says(true, true)
	for _, c := range []struct {
		name  string
		facts pathFacts
		want  Diagnosis
	}{
		{"nothing is known yet", pathFacts{}, Diagnosis{}},
		{"all passes", pathFacts{streams: transport.Pass, packets: true, theirs: well}, Diagnosis{}},
		{"all passes, and the other one has sent no report", pathFacts{streams: transport.Pass, packets: true}, Diagnosis{}},
		{"a busy agent", pathFacts{streams: transport.Mute, packets: true, theirs: well}, Diagnosis{}},
		{"all passes again, and the other one has not looked since", pathFacts{streams: transport.Pass, packets: true, theirs: &wire.Way{}}, Diagnosis{}},
		{"TCP is dropped", pathFacts{streams: transport.Silent, packets: true, theirs: says(false, true)}, Diagnosis{Fault: NoStreams, Lost: Both}},
		{"TCP is rejected", pathFacts{streams: transport.Refused, packets: true, theirs: well}, Diagnosis{Fault: NoStreams, Lost: ToIt}},
		{"TCP does not leave", pathFacts{streams: transport.Unrouted, packets: true}, Diagnosis{Fault: NoStreams, Lost: ToIt}},
		{"TCP passes one way", pathFacts{streams: transport.Pass, packets: true, theirs: says(false, true)}, Diagnosis{Fault: NoStreams, Lost: FromIt}},
		{"UDP is dropped", pathFacts{streams: transport.Pass, inboundFrames: true, theirs: says(true, false)}, Diagnosis{Fault: NoPackets, Lost: Both}},
		{"packets from here get lost", pathFacts{streams: transport.Pass, inboundFrames: true, inboundPackets: true, theirs: says(true, false)}, Diagnosis{Fault: NoPackets, Lost: ToIt}},
		{"packets from there get lost", pathFacts{streams: transport.Pass, inboundFrames: true, theirs: well}, Diagnosis{Fault: NoPackets, Lost: FromIt}},
		{"large packets vanish", pathFacts{streams: transport.Pass, packets: true, segment: 1208, theirs: well}, Diagnosis{Fault: SmallOnly, Segment: 1208}},
		{"what is sent vanishes", pathFacts{streams: transport.Vanish, packets: true}, Diagnosis{Fault: NothingLarge}},
		{"its address is translated", pathFacts{streams: transport.Silent, inboundFrames: true, from: "10.0.0.2"}, Diagnosis{Fault: Translated, From: "10.0.0.2"}},
		{"its address is that of another member", pathFacts{streams: transport.Pass, inboundFrames: true, from: "10.0.0.2"}, Diagnosis{Fault: Translated, From: "10.0.0.2"}},
		{"the address here is translated", pathFacts{streams: transport.Pass}, Diagnosis{Fault: Uncalled}},
		{"the address here is translated, and it answers a join", pathFacts{streams: transport.Pass, inboundFrames: true, noConnection: true}, Diagnosis{Fault: Uncalled}},
		{"another key", pathFacts{streams: transport.Pass, refused: "another key"}, Diagnosis{Fault: OtherKey, Refused: "another key"}},
		{"a web server has its port", pathFacts{streams: transport.HTTP}, Diagnosis{Fault: SpeaksHTTP}},
		{"a proxy has its port", pathFacts{streams: transport.TLS}, Diagnosis{Fault: SpeaksTLS}},
		{"some program has its port", pathFacts{streams: transport.Foreign}, Diagnosis{Fault: OtherProgram}},
		{"only what it sends arrives", pathFacts{streams: transport.Silent, inboundFrames: true}, Diagnosis{Fault: Unheard}},
		{"no agent runs", pathFacts{streams: transport.Refused, reachedBy: []string{"c"}}, Diagnosis{Fault: Stopped}},
		{"the agent hangs", pathFacts{streams: transport.Mute}, Diagnosis{Fault: Hung}},
		{"the agent hangs, and was heard just before", pathFacts{streams: transport.Mute, inboundFrames: true}, Diagnosis{Fault: Hung}},
		{"others reach it", pathFacts{streams: transport.Silent, reachedBy: []string{"c"}}, Diagnosis{Fault: CutOff, ReachedBy: []string{"c"}}},
		{"no route", pathFacts{streams: transport.Unrouted}, Diagnosis{Fault: NoRoute}},
		{"the host is down", pathFacts{streams: transport.Silent}, Diagnosis{Fault: NoReply}},
	} {
		if got := c.facts.diagnose(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}
