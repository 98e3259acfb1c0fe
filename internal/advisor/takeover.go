package advisor

import (
	"bytes"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option"
)

// signOfPair returns evidence that this host belongs to an active/standby pair, or "" if there is none.
func signOfPair() string {
	interfaces, _ := net.Interfaces()
	if name := virtualRouter(interfaces); name != "" {
		return "interface " + name + " is that of a virtual router (VRRP)"
	}
	processes, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, process := range processes {
		if name, err := os.ReadFile(process); err == nil && strings.TrimSpace(string(name)) == "keepalived" {
			return "keepalived runs on this host"
		}
	}
	return ""
}

// virtualRouter returns the name of an interface with a VRRP MAC address (RFC 9568, section 7.3),
// or "".
func virtualRouter(interfaces []net.Interface) string {
	for _, i := range interfaces {
		for _, version := range []byte{1, 2} { // 1 stands for IPv4, and 2 for IPv6.
			if bytes.HasPrefix(i.HardwareAddr, []byte{0, 0, 0x5e, 0, version}) {
				return i.Name
			}
		}
	}
	return ""
}

const ifOneActive = ". This configuration is right with one active host or with several. If only one at a time carries the traffic, " +
	"run this again with --apply takeover: then the program on standby cannot delete what is in use (docs/failover.md)"

// askTakeover asks the user whether only one host is active at a time, if there is evidence of an
// active/standby pair. The evidence is no proof: with two virtual addresses, both hosts of a pair
// are active.
func askTakeover(all []Proposal, evidence string) {
	for i := range all {
		p := &all[i]
		sharesConnections := p.Shared && (p.IdleTimeout > 0 || p.Refresh > 0)
		if evidence != "" && sharesConnections && !option.HasInner(p.MapConfig) {
			p.takeoverQuestion = evidence + ifOneActive
			p.ask("%s", p.takeoverQuestion)
			return
		}
	}
}

// ProposeTakeover adapts the result of Suggest to a cluster in which only one host at a time
// carries the traffic.
func ProposeTakeover(all []Proposal) {
	for i := range all {
		p := &all[i]
		p.Questions = slices.DeleteFunc(p.Questions, func(q string) bool { return q == p.takeoverQuestion })
		switch {
		case !p.Shared:
		case option.HasInner(p.MapConfig):
			p.ask("maps in a map cannot have apply: takeover, so the host on standby has their elements at all times")
		default:
			p.Apply = option.ApplyTakeover
			p.explain("apply", "entries of other hosts wait in the agent until 'mapgossip takeover'")
			p.ask("let keepalived run 'mapgossip takeover' on the host that gets the address (docs/failover.md): until then, a host has no entries of others in its maps")
		}
	}
}
