package reachability

import (
	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// Diagnosis describes the fault on the path between this member and another member.
type Diagnosis struct {
	Node  string
	Addr  string // Addr is the IP:port at which this member dials Node.
	Fault Fault
	Lost  Direction // Lost is set for NoStreams and NoPackets.

	From      string   // From is the source IP of the member's connections, for Translated.
	Segment   int      // Segment is the size of the TCP segments that pass, for SmallOnly.
	Refused   string   // Refused says why the host's traffic is rejected, for OtherKey.
	ReachedBy []string // ReachedBy lists members that reach Node, sorted, for CutOff.
}

// Fault is the cause of a broken path. Its values appear in the JSON of the status.
type Fault string

const (
	NoFault      Fault = ""
	NoStreams    Fault = "tcp"        // UDP passes, and TCP does not.
	NoPackets    Fault = "udp"        // TCP passes, and UDP does not.
	SmallOnly    Fault = "mtu"        // The path drops large packets, so smaller ones are sent.
	NothingLarge Fault = "mtu-small"  // The path drops large packets, and no smaller size helps.
	Translated   Fault = "translated" // The member is not at its advertised address.
	Uncalled     Fault = "uncalled"   // The member is reachable, but cannot reach our advertised address.
	Unheard      Fault = "one-way"    // The member's traffic arrives, but ours does not reach the member.
	OtherKey     Fault = "key"        // The member has another key or cluster name.
	OtherProgram Fault = "program"    // Another program listens on the member's port.
	SpeaksHTTP   Fault = "http"       // An HTTP server listens on the member's port.
	SpeaksTLS    Fault = "tls"        // A TLS server listens on the member's port.
	Stopped      Fault = "stopped"    // The host is up, and no agent listens.
	Hung         Fault = "hung"       // An agent listens, and does not answer.
	NoRoute      Fault = "route"      // This host has no route to the member.
	CutOff       Fault = "cut-off"    // Only other members reach the member.
	NoReply      Fault = "no-reply"   // No member reaches the member.
)

// Direction says whether traffic is lost towards the other member, from that member, or both.
type Direction string

const (
	ToIt   Direction = "to"
	FromIt Direction = "from"
	Both   Direction = "both"
)

// pathFacts is all that this member knows about the path to one other member.
type pathFacts struct {
	streams        transport.Streams // streams is the result of the last outbound TCP check.
	segment        int               // segment is the reduced TCP segment size, or 0.
	packets        bool              // The last ping was answered.
	inboundPackets bool              // The member's UDP packets arrive, even if pings fail.
	inboundFrames  bool              // Something has arrived from the member, by either protocol, since the outage began.
	theirs         *wire.Way         // theirs is the member's report about the reverse path, or nil.
	noConnection   bool              // No inbound connection comes from the member's address.
	from           string            // from is the other IP address from which the member seems to connect.
	refused        string            // refused says why traffic from the member's host is rejected.
	reachedBy      []string          // reachedBy lists the third members that report a working path to the checked member.
}

// diagnose returns the most specific fault that explains the evidence. It leaves Node and Addr empty.
func (e pathFacts) diagnose() Diagnosis {
	switch e.streams {
	case transport.Untried:
		return Diagnosis{} // No check has ended yet.
	case transport.HTTP:
		return Diagnosis{Fault: SpeaksHTTP}
	case transport.TLS:
		return Diagnosis{Fault: SpeaksTLS}
	case transport.Foreign:
		return Diagnosis{Fault: OtherProgram}
	case transport.Vanish:
		return Diagnosis{Fault: NothingLarge}
	}
	passes := e.streams == transport.Pass
	// A report that both protocols fail is outdated if pings pass now, so only a report about TCP
	// alone counts.
	unreached := e.theirs != nil && !e.theirs.Streams && e.theirs.Packets
	switch {
	case e.packets && passes && unreached:
		return Diagnosis{Fault: NoStreams, Lost: FromIt}
	case e.packets && passes && e.segment > 0:
		return Diagnosis{Fault: SmallOnly, Segment: e.segment}
	case e.packets && (passes || e.streams == transport.Mute): // An agent that answers pings but not TCP (Mute) is only busy.
		return Diagnosis{}
	case e.packets && unreached:
		return Diagnosis{Fault: NoStreams, Lost: Both}
	case e.packets:
		return Diagnosis{Fault: NoStreams, Lost: ToIt}
	case e.refused != "":
		return Diagnosis{Fault: OtherKey, Refused: e.refused}
	case e.inboundFrames && e.from != "":
		return Diagnosis{Fault: Translated, From: e.from}
	case passes && (!e.inboundFrames || e.noConnection && !e.inboundPackets): // Replies on our own streams count as inbound frames.
		return Diagnosis{Fault: Uncalled}
	case passes:
		return Diagnosis{Fault: NoPackets, Lost: e.lostPackets()}
	case e.streams == transport.Mute:
		return Diagnosis{Fault: Hung}
	case e.inboundFrames:
		return Diagnosis{Fault: Unheard}
	case e.streams == transport.Refused:
		return Diagnosis{Fault: Stopped}
	case len(e.reachedBy) > 0:
		return Diagnosis{Fault: CutOff, ReachedBy: e.reachedBy}
	case e.streams == transport.Unrouted:
		return Diagnosis{Fault: NoRoute}
	}
	return Diagnosis{Fault: NoReply}
}

func (e pathFacts) lostPackets() Direction {
	arrive := e.theirs != nil && e.theirs.Hears
	switch {
	case e.inboundPackets && !arrive:
		return ToIt
	case arrive && !e.inboundPackets:
		return FromIt
	}
	return Both
}
