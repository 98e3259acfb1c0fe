package gossip

import (
	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Here it is decided why two members do not reach each other in full. Nothing here has a clock, a
// socket or a goroutine; way_check.go has the facts.

// Way is what is wrong between this member and another one.
type Way struct {
	Node  string
	Addr  string // IP:port at which this member dials it
	Fault Fault
	Lost  Direction // of NoStreams and NoPackets

	From      string   // of Translated: the IP address from which its connections come
	Segment   int      // of SmallOnly: the size of TCP segments that pass
	Refused   string   // of OtherKey: why what its host sends is refused
	ReachedBy []string // of CutOff: some members that reach it, sorted
}

// Fault is why a way is not as it should be. The texts are in the JSON of status.
type Fault string

const (
	NoFault      Fault = ""
	NoStreams    Fault = "tcp"        // packets pass, and TCP does not
	NoPackets    Fault = "udp"        // TCP passes, and packets do not
	SmallOnly    Fault = "mtu"        // large packets vanish, so that smaller ones are sent
	NothingLarge Fault = "mtu-small"  // and no size helps
	Translated   Fault = "translated" // the member is not at the address that it advertises
	Uncalled     Fault = "uncalled"   // it is reached, and nothing from it arrives at the address of this member
	Unheard      Fault = "one-way"    // what it sends arrives, and nothing reaches it
	OtherKey     Fault = "key"        // it has another key or cluster name
	OtherProgram Fault = "program"    // another program has the port
	SpeaksHTTP   Fault = "http"
	SpeaksTLS    Fault = "tls"
	Stopped      Fault = "stopped"  // its host is up, and no agent listens
	Hung         Fault = "hung"     // an agent listens, and does not answer
	NoRoute      Fault = "route"    // nothing leaves this host for it
	CutOff       Fault = "cut-off"  // only other members reach it
	NoReply      Fault = "no-reply" // no member reaches it
)

// Direction is where something gets lost.
type Direction string

const (
	ToIt   Direction = "to"
	FromIt Direction = "from"
	Both   Direction = "both"
)

// wayFacts is what this member knows of the way to another one.
type wayFacts struct {
	streams   transport.Streams // from here
	segment   int
	packets   bool      // they went there and back
	hears     bool      // packets from there arrive, although none comes back
	heard     bool      // anything from there arrives, although not all passes
	theirs    *wire.Way // what it says of the way here; nil: it does not say
	uncalled  bool      // no connection comes from its address
	from      string    // its connections come from this address, and none from its own
	refused   string    // why what its host sends is refused
	reachedBy []string  // members that reach it
}

// judge returns what is wrong, with Fault and what belongs to it.
func (f wayFacts) judge() (w Way) {
	switch f.streams {
	case transport.Untried:
		return w // nothing is known yet
	case transport.HTTP:
		return Way{Fault: SpeaksHTTP}
	case transport.TLS:
		return Way{Fault: SpeaksTLS}
	case transport.Foreign:
		return Way{Fault: OtherProgram}
	case transport.Vanish:
		return Way{Fault: NothingLarge}
	}
	passes := f.streams == transport.Pass
	// The member says that its TCP does not arrive. If it says so of packets, too, and they pass, that is of
	// a time when nothing passed.
	unreached := f.theirs != nil && !f.theirs.Streams && f.theirs.Packets
	switch {
	case f.packets && passes && unreached:
		return Way{Fault: NoStreams, Lost: FromIt}
	case f.packets && passes && f.segment > 0:
		return Way{Fault: SmallOnly, Segment: f.segment}
	case f.packets && (passes || f.streams == transport.Mute): // a busy agent
		return w
	case f.packets && unreached:
		return Way{Fault: NoStreams, Lost: Both}
	case f.packets:
		return Way{Fault: NoStreams, Lost: ToIt}
	case f.refused != "":
		return Way{Fault: OtherKey, Refused: f.refused}
	case f.heard && f.from != "":
		return Way{Fault: Translated, From: f.from}
	case passes && (!f.heard || f.uncalled && !f.hears): // its answers to this member's streams count as heard
		return Way{Fault: Uncalled}
	case passes:
		return Way{Fault: NoPackets, Lost: f.lostPackets()}
	case f.streams == transport.Mute:
		return Way{Fault: Hung}
	case f.heard:
		return Way{Fault: Unheard}
	case f.streams == transport.Refused:
		return Way{Fault: Stopped}
	case len(f.reachedBy) > 0:
		return Way{Fault: CutOff, ReachedBy: f.reachedBy}
	case f.streams == transport.Unrouted:
		return Way{Fault: NoRoute}
	}
	return Way{Fault: NoReply}
}

func (f wayFacts) lostPackets() Direction {
	arrive := f.theirs != nil && f.theirs.Hears
	switch {
	case f.hears && !arrive:
		return ToIt
	case arrive && !f.hears:
		return FromIt
	}
	return Both
}
