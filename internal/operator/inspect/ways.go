package inspect

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

// Ways returns the network faults between this member and others, each with its remedy. self is this member's
// node ID, and own is its address.
func Ways(known []gossip.Way, self, own string) []status.Way {
	ways := []status.Way{}
	for _, w := range known {
		ways = append(ways, status.Way{Member: w.Node, Addr: w.Addr, Fault: string(w.Fault), Advice: wayAdvice(w, self, own)})
	}
	return ways
}

// wayAdvice describes a network fault and its remedy in one line. self and own are as for Ways.
func wayAdvice(w gossip.Way, self, own string) string {
	port := func(addr string) uint16 { at, _ := netip.ParseAddrPort(addr); return at.Port() }
	lost := fmt.Sprintf("between %s and %s (%s)", self, w.Node, w.Addr)
	open := func(protocol string) string {
		return fmt.Sprintf("open %s port %d in both directions", protocol, port(w.Addr))
	}
	switch w.Lost {
	case gossip.ToIt:
		lost = fmt.Sprintf("from %s to %s (%s)", self, w.Node, w.Addr)
		open = func(protocol string) string {
			return fmt.Sprintf("open %s port %d on the way there", protocol, port(w.Addr))
		}
	case gossip.FromIt:
		lost = fmt.Sprintf("from %s to %s (%s)", w.Node, self, own)
		open = func(protocol string) string {
			return fmt.Sprintf("open %s port %d on the way here", protocol, port(own))
		}
	}
	switch w.Fault {
	case gossip.NoStreams:
		return fmt.Sprintf("TCP does not pass %s, but UDP does, so only small changes arrive: %s", lost, open("TCP"))
	case gossip.NoPackets:
		return fmt.Sprintf("UDP does not pass %s, but TCP does, so changes arrive late: %s", lost, open("UDP"))
	case gossip.SmallOnly:
		return fmt.Sprintf("large packets vanish %s, so the agents send TCP segments of %d bytes: make the MTU of both hosts that of the way, or let ICMP pass",
			lost, w.Segment)
	case gossip.NothingLarge:
		return fmt.Sprintf("TCP connects %s, but what is sent vanishes: look for a firewall or a tunnel on the way that drops it", lost)
	case gossip.Translated:
		return fmt.Sprintf("%s is not at %s, which it advertises: its connections come from %s; start its agent with --advertise and the address at which others reach it, and publish port %d for TCP and UDP",
			w.Node, w.Addr, w.From, port(w.Addr))
	case gossip.Uncalled:
		return fmt.Sprintf("%s reaches %s by TCP, but nothing comes back to %s: open port %d here for TCP and UDP; in a container, publish it, and start the agent with --advertise and the address at which others reach it",
			self, w.Node, own, port(own))
	case gossip.Unheard:
		return fmt.Sprintf("what %s sends arrives, but neither TCP nor UDP passes from %s to %s: open port %d on the way there", w.Node, self, w.Addr, port(w.Addr))
	case gossip.OtherKey:
		return fmt.Sprintf("%s does not talk to %s: what it sends %s", w.Node, self, w.Refused)
	case gossip.OtherProgram, gossip.SpeaksHTTP, gossip.SpeaksTLS:
		speaks := map[gossip.Fault]string{gossip.SpeaksHTTP: "speaks HTTP", gossip.SpeaksTLS: "speaks TLS"}[w.Fault]
		if speaks == "" {
			speaks = "speaks another protocol"
		}
		return fmt.Sprintf("the program at %s %s and is not the agent of %s: give the agent there a port of its own (--bind), or free this one", w.Addr, speaks, w.Node)
	case gossip.Stopped:
		return fmt.Sprintf("%s does not answer: its host is up, but no program listens on %s: start the agent there", w.Node, w.Addr)
	case gossip.Hung:
		return fmt.Sprintf("%s does not answer: its host accepts connections to %s, but its agent hangs: restart it", w.Node, w.Addr)
	case gossip.CutOff:
		return fmt.Sprintf("neither TCP nor UDP passes between %s and %s (%s), but %s reaches it: open port %d in both directions",
			self, w.Node, w.Addr, strings.Join(w.ReachedBy, ", "), port(w.Addr))
	case gossip.NoRoute:
		return fmt.Sprintf("%s does not answer: this host has no route to %s: look at its routes and its firewall", w.Node, w.Addr)
	}
	return fmt.Sprintf("%s does not answer: is its host up, and do TCP and UDP pass both ways (%s)?", w.Node, w.Addr)
}
