package gossip

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/reachability"
	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// This file connects package reachability to the membership and the port.

type (
	// Way describes the fault on the path between this member and another member.
	Way = reachability.Diagnosis
	// Fault is the cause of a broken path. Its values appear in the JSON of the status.
	Fault = reachability.Fault
	// Direction says whether traffic is lost towards the other member, from that member, or both.
	Direction = reachability.Direction
)

// Values of Fault.
const (
	NoFault      = reachability.NoFault
	NoStreams    = reachability.NoStreams
	NoPackets    = reachability.NoPackets
	SmallOnly    = reachability.SmallOnly
	NothingLarge = reachability.NothingLarge
	Translated   = reachability.Translated
	Uncalled     = reachability.Uncalled
	Unheard      = reachability.Unheard
	OtherKey     = reachability.OtherKey
	OtherProgram = reachability.OtherProgram
	SpeaksHTTP   = reachability.SpeaksHTTP
	SpeaksTLS    = reachability.SpeaksTLS
	Stopped      = reachability.Stopped
	Hung         = reachability.Hung
	NoRoute      = reachability.NoRoute
	CutOff       = reachability.CutOff
	NoReply      = reachability.NoReply
)

// Values of Direction.
const (
	ToIt   = reachability.ToIt
	FromIt = reachability.FromIt
	Both   = reachability.Both
)

// Ways returns a diagnosis of each broken network path between this member and another member, sorted
// by node ID. The result is empty if all paths work or none has been checked yet. Ways does not block.
func (c *Cluster) Ways() []Way {
	if c.net.transport == nil {
		return nil
	}
	ways := c.paths.Faults()
	stray := c.Stray()
	return slices.DeleteFunc(ways, func(w Way) bool { return stray && (w.Fault == NoReply || w.Fault == NoRoute) })
}

// pathNetwork is the reachability.Network of a member. With Config.Transport, paths cannot be checked.
type pathNetwork struct {
	*env
	net *endpoint
}

func (n pathNetwork) Ping(name, addr string) error {
	err := n.net.ping(name, addr)
	if errors.As(err, new(memberlist.NoPingResponseError)) {
		return reachability.ErrPingLost
	}
	return err
}

func (n pathNetwork) CheckStream(addr string) { n.net.transport.Check(addr, wire.AskTimeout) }

func (n pathNetwork) Path(addr string) transport.Path { return n.net.transport.Path(addr) }

func (n pathNetwork) Callers() (all, remote []netip.Addr) {
	if n.net.transport == nil {
		return nil, nil
	}
	addrs, _ := n.net.transport.HostAddrs() // After an error, only the first test below applies.
	for from, at := range n.net.transport.ReachedAt() {
		all = append(all, from)
		toItself := slices.Contains(at, from) // Such a connection can outlast its address.
		isOwn := slices.ContainsFunc(addrs, func(a transport.HostAddr) bool { return a.Addr() == from })
		if !toItself && !isOwn {
			remote = append(remote, from)
		}
	}
	return all, remote
}

func (n pathNetwork) Refusal(host netip.Addr) string {
	return n.net.refused.why(host.String(), n.cfg.Now())
}
