package reachability

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// notifyLocked sends a member the list of this member's broken paths, in the background.
func (c *Checker) notifyLocked(to Member, members []Member) {
	p := c.pathLocked(to.Name)
	if to.Link != nil {
		report := c.reportLocked(to, members)
		alsoByStream := p.packets.active()
		c.cfg.Launch(func() { sendReport(to.Link, report, alsoByStream) })
	}
	p.notified = p.broken()
}

// reportLocked lists the broken paths. The path to the receiver comes first, so that truncation
// keeps it.
func (c *Checker) reportLocked(to Member, members []Member) (report wire.Ways) {
	for _, m := range members {
		p := c.paths[m.Name]
		if p == nil || !p.checked || !p.broken() {
			continue
		}
		item := wire.Way{Node: m.Node, Streams: !p.streams.active(), Packets: !p.packets.active(), Hears: c.receivesPackets(m, p)}
		if m.Name == to.Name {
			report = slices.Insert(report, 0, item)
		} else {
			report = append(report, item)
		}
	}
	return report
}

// sendReport truncates a report to one packet and sends it. It ignores errors, because a later
// round repeats the report.
func sendReport(link Link, report wire.Ways, alsoByStream bool) {
	frame := report.Encode(link.LocalName())
	for len(frame) > link.PacketCapacity() && len(report) > 1 {
		report = report[:len(report)/2]
		frame = report.Encode(link.LocalName())
	}
	_ = link.SendPacket(frame)
	if alsoByStream {
		_ = link.SendStream(frame)
	}
}

// receivesPackets reports whether a member's UDP packets arrive here, even if pings to that member
// fail.
func (c *Checker) receivesPackets(m Member, p *pathState) bool {
	return !p.packets.active() || c.cfg.Network.Path(m.Addr).Packet.After(p.packets.since)
}

// reportLifetime returns how long a path report stays valid, given the number of members that its
// sender checks. The lifetime gives the sender two chances to repeat the report.
func (c *Checker) reportLifetime(members int) time.Duration {
	return 2 * c.cfg.Round * time.Duration((members+checksPerRound-1)/checksPerRound)
}

// Faults returns a diagnosis of each broken path, sorted by node ID. It omits paths that were not
// checked yet.
func (c *Checker) Faults() (faults []Diagnosis) {
	members := c.cfg.Members()
	callers, remote := c.cfg.Network.Callers()
	now := time.Now()
	all := slices.Clone(members) // The next line filters in place.
	members = expected(members)
	stranger := unknownCaller(remote, members)

	c.mu.Lock()
	defer c.mu.Unlock()
	// Where members check only their neighbours, a report that omits a member does not show that
	// the member is reached.
	allCheck := !slices.ContainsFunc(members, func(m Member) bool { return m.Distant })
	var reporters []Member
	for _, m := range members {
		if p := c.paths[m.Name]; allCheck && m.Alive && p != nil && now.Sub(p.reportedAt) < c.reportLifetime(1) {
			reporters = append(reporters, m)
		}
	}
	for _, m := range members {
		p := c.paths[m.Name]
		if p == nil || !p.checked {
			continue
		}
		e := pathFacts{streams: p.tcp.Streams, segment: p.tcp.Segment, packets: !p.packets.active(), inboundPackets: c.receivesPackets(m, p),
			noConnection: !slices.Contains(callers, m.host()), refused: c.cfg.Network.Refusal(m.host())}
		e.inboundFrames = e.inboundPackets || m.LastFrame > max(p.packets.boot, p.streams.boot)
		if e.noConnection && stranger.IsValid() {
			e.from = stranger.String()
		}
		if now.Sub(p.reportedAt) < c.reportLifetime(len(members)) {
			e.theirs = cmp.Or(p.reportAbout(c.cfg.Node), &wire.Way{Streams: true, Packets: true, Hears: true})
		}
		if !e.packets {
			e.reachedBy = c.reachedByLocked(m, p.packets.since, reporters)
		}
		if d := e.diagnose(); d.Fault != NoFault {
			d.Node = m.Node
			d.Addr = m.Addr
			faults = append(faults, d)
		}
	}
	// No check covers a member that has stopped, or that only a roster names. Its agent may run all
	// the same, with another key, another cluster name or an outdated release.
	for _, m := range all {
		if m.Alive || slices.ContainsFunc(faults, func(d Diagnosis) bool { return d.Node == m.Node }) {
			continue
		}
		if why := c.cfg.Network.Refusal(m.host()); why != "" && (m.Stopped || m.Expected) {
			faults = append(faults, Diagnosis{Node: m.Node, Addr: m.Addr, Fault: OtherKey, Refused: why})
		}
	}
	slices.SortFunc(faults, func(a, b Diagnosis) int { return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Addr, b.Addr)) })
	return faults
}

// reachedByLocked returns the sorted node IDs of the reporters that have reported no fault of
// target after since.
func (c *Checker) reachedByLocked(target Member, since time.Time, reporters []Member) (nodes []string) {
	for _, m := range reporters {
		if p := c.paths[m.Name]; m.Name != target.Name && p.reportedAt.After(since) && p.reportAbout(target.Node) == nil {
			nodes = append(nodes, m.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// unknownCaller returns the one source of inbound connections that no member advertises, which suggests
// address translation. It returns the zero address if there is no such source, or more than one.
func unknownCaller(callers []netip.Addr, members []Member) (from netip.Addr) {
	known := make(map[netip.Addr]bool)
	for _, m := range members {
		known[m.host()] = true
	}
	for _, caller := range callers {
		switch {
		case known[caller]:
		case from.IsValid():
			return netip.Addr{}
		default:
			from = caller
		}
	}
	return from
}
