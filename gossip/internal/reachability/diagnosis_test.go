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
		facts evidence
		want  Diagnosis
	}{
		{"nothing is known yet", evidence{}, Diagnosis{}},
		{"all passes", evidence{streams: transport.Pass, packets: true, theirs: well}, Diagnosis{}},
		{"all passes, and the other one has sent no report", evidence{streams: transport.Pass, packets: true}, Diagnosis{}},
		{"a busy agent", evidence{streams: transport.Mute, packets: true, theirs: well}, Diagnosis{}},
		{"all passes again, and the other one has not looked since", evidence{streams: transport.Pass, packets: true, theirs: &wire.Way{}}, Diagnosis{}},
		{"TCP is dropped", evidence{streams: transport.Silent, packets: true, theirs: says(false, true)}, Diagnosis{Fault: NoStreams, Lost: Both}},
		{"TCP is rejected", evidence{streams: transport.Refused, packets: true, theirs: well}, Diagnosis{Fault: NoStreams, Lost: ToIt}},
		{"TCP does not leave", evidence{streams: transport.Unrouted, packets: true}, Diagnosis{Fault: NoStreams, Lost: ToIt}},
		{"TCP passes one way", evidence{streams: transport.Pass, packets: true, theirs: says(false, true)}, Diagnosis{Fault: NoStreams, Lost: FromIt}},
		{"UDP is dropped", evidence{streams: transport.Pass, inboundFrames: true, theirs: says(true, false)}, Diagnosis{Fault: NoPackets, Lost: Both}},
		{"packets from here get lost", evidence{streams: transport.Pass, inboundFrames: true, inboundPackets: true, theirs: says(true, false)}, Diagnosis{Fault: NoPackets, Lost: ToIt}},
		{"packets from there get lost", evidence{streams: transport.Pass, inboundFrames: true, theirs: well}, Diagnosis{Fault: NoPackets, Lost: FromIt}},
		{"large packets vanish", evidence{streams: transport.Pass, packets: true, segment: 1208, theirs: well}, Diagnosis{Fault: SmallOnly, Segment: 1208}},
		{"what is sent vanishes", evidence{streams: transport.Vanish, packets: true}, Diagnosis{Fault: NothingLarge}},
		{"its address is translated", evidence{streams: transport.Silent, inboundFrames: true, from: "10.0.0.2"}, Diagnosis{Fault: Translated, From: "10.0.0.2"}},
		{"its address is that of another member", evidence{streams: transport.Pass, inboundFrames: true, from: "10.0.0.2"}, Diagnosis{Fault: Translated, From: "10.0.0.2"}},
		{"the address here is translated", evidence{streams: transport.Pass}, Diagnosis{Fault: Uncalled}},
		{"the address here is translated, and it answers a join", evidence{streams: transport.Pass, inboundFrames: true, noConnection: true}, Diagnosis{Fault: Uncalled}},
		{"another key", evidence{streams: transport.Pass, refused: "another key"}, Diagnosis{Fault: OtherKey, Refused: "another key"}},
		{"a web server has its port", evidence{streams: transport.HTTP}, Diagnosis{Fault: SpeaksHTTP}},
		{"a proxy has its port", evidence{streams: transport.TLS}, Diagnosis{Fault: SpeaksTLS}},
		{"some program has its port", evidence{streams: transport.Foreign}, Diagnosis{Fault: OtherProgram}},
		{"only what it sends arrives", evidence{streams: transport.Silent, inboundFrames: true}, Diagnosis{Fault: Unheard}},
		{"no agent runs", evidence{streams: transport.Refused, reachedBy: []string{"c"}}, Diagnosis{Fault: Stopped}},
		{"the agent hangs", evidence{streams: transport.Mute}, Diagnosis{Fault: Hung}},
		{"the agent hangs, and was heard just before", evidence{streams: transport.Mute, inboundFrames: true}, Diagnosis{Fault: Hung}},
		{"others reach it", evidence{streams: transport.Silent, reachedBy: []string{"c"}}, Diagnosis{Fault: CutOff, ReachedBy: []string{"c"}}},
		{"no route", evidence{streams: transport.Unrouted}, Diagnosis{Fault: NoRoute}},
		{"the host is down", evidence{streams: transport.Silent}, Diagnosis{Fault: NoReply}},
	} {
		if got := c.facts.diagnose(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}
