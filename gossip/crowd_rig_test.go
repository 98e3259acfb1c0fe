//go:build e2e

package gossip

import (
	"crypto/rand"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/overlay"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// crowd surrounds one real agent with thousands of members on loopback. A Cluster for each member
// would need quadratic memory. So only the agent's neighbours and rumor successors are Clusters,
// and all other members are stubs (type extra).
type crowd struct {
	t            *testing.T
	maps         []Map
	real         []*agent
	neighbours   []*agent
	extras       []*extra
	predecessors []*extra // predecessors are the stubs before the agent on the rumor ring. They send it the changes of all stubs.
	stubs        sync.Map // stubs has each *extra under its name in memberlist.
}

const (
	realPort, extraPort = 7946, 7000
	crowdCluster        = "mapgossip"
)

func crowdAddr(i int, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 1, byte(i / 250), byte(1 + i%250)}), port)
}

// newCrowd starts all members but nodes[0], which is the agent. nodes is sorted.
func newCrowd(t *testing.T, nodes []string, maps []Map) *crowd {
	c, distances := &crowd{t: t, maps: maps}, rumor.Successors(len(nodes))
	neighbours := overlay.Neighbours(overlay.PositionOf(nodes[0]), nodes[1:], overlay.PositionOf)
	for i, node := range nodes {
		if isNeighbour := slices.Contains(neighbours, node); isNeighbour || slices.Contains(distances, i) {
			if m := c.startReal(node, crowdAddr(i, realPort)); isNeighbour {
				c.neighbours = append(c.neighbours, m)
			}
		}
	}
	awaitSync(t, time.Minute, c.real)
	cluster := c.real[0].identity.metaOf(c.real[0].net.me()).Cluster
	for i, node := range nodes {
		if i == 0 || slices.ContainsFunc(c.real, func(m *agent) bool { return m.node == node }) {
			continue
		}
		now := time.Now().UnixNano()
		meta := wire.Meta{Protocol: wire.Protocol, Node: node, BootID: wire.NewBootID([]byte(rand.Text()), now), Start: now, Version: "test", Cluster: cluster}
		if e := c.startExtra(meta, crowdAddr(i, extraPort)); slices.Contains(distances, len(nodes)-i) {
			c.predecessors = append(c.predecessors, e)
		}
	}
	c.awaitExtras()
	go c.redirectStreams()
	for _, e := range c.extras {
		c.publish(e.Name())
	}
	for _, m := range c.real { // A successor's neighbours are stubs, which relay nothing.
		if !slices.Contains(c.neighbours, m) {
			c.publish(m.net.me().name)
		}
	}
	c.updateMarks()
	return c
}

func (c *crowd) startReal(node string, addr netip.AddrPort) *agent {
	cfg := DefaultConfig()
	cfg.Node, cfg.Bind, cfg.Maps, cfg.Logger = node, addr, c.maps, slog.New(slog.DiscardHandler)
	if len(c.real) > 0 {
		cfg.Seeds = []string{c.real[0].addr}
	}
	m := &agent{addr: addr.String(), ran: make(chan error, 1), replica: newReplica(node, c.maps)}
	var err error
	if m.Cluster, err = Open(cfg, m.replica); err != nil {
		c.t.Fatal(err)
	}
	m.cluster, m.mute, c.real = m.Cluster, true, append(c.real, m)
	m.run()
	return m
}

func (c *crowd) startExtra(meta wire.Meta, addr netip.AddrPort) *extra {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(addr))
	if err != nil {
		c.t.Fatal(err)
	}
	e := &extra{Meta: meta, conn: conn}
	c.extras = append(c.extras, e)
	c.stubs.Store(e.Name(), e)
	go c.serve(e)
	for _, m := range c.real {
		m.receiver.listPackets <- &memberlist.Packet{Buf: append(label(), aliveMessage(meta, addr.Addr().AsSlice(), extraPort)...), From: conn.LocalAddr()}
	}
	if len(c.extras)%100 == 0 { // An overloaded member would drop announcements.
		c.awaitExtras()
	}
	return e
}

func (c *crowd) awaitExtras() {
	for _, m := range c.real {
		within(c.t, time.Minute, m.node+" knows all extras", func() bool { return m.net.me().list.NumMembers() == len(c.real)+len(c.extras) })
	}
}

// announce notifies all real members that the agent has joined, because the stubs forward no gossip.
func (c *crowd) announce(node string) {
	within(c.t, time.Minute, "the agent joins", func() bool { return c.real[0].latestPeer(node) != nil })
	p := c.real[0].latestPeer(node)
	for _, m := range c.real[1:] {
		m.receiver.listPackets <- &memberlist.Packet{Buf: append(label(), aliveMessage(p.Meta, p.node.Addr, realPort)...), From: c.extras[0].conn.LocalAddr()}
	}
}

// redirectStreams proxies all TCP connections for the stubs to a real member, which answers their
// push/pulls.
func (c *crowd) redirectStreams() {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{Port: extraPort}) // The test has a network namespace of its own.
	for err == nil {
		var from, to net.Conn
		if from, err = listener.Accept(); err == nil {
			to, err = net.Dial("tcp", c.real[0].addr)
		}
		if err == nil {
			go func() { _, _ = io.Copy(to, from); _ = to.Close() }()
			go func() { _, _ = io.Copy(from, to); _ = from.Close() }()
		}
	}
	c.t.Error(err)
}

// publish gives the agent's neighbours a new summary of the named member. The summary's digests
// never match, so that member can be shown in sync only indirectly, by a chain of comparisons
// between neighbours.
func (c *crowd) publish(name string) {
	version := uint64(time.Now().UnixNano())
	s := wire.Summary{State: wire.State{Ready: true, Order: version, Capabilities: wire.AllCapabilities}, Roster: wire.Roster{Clock: time.Now().UnixNano()}}
	var links []wire.Link
	for _, m := range c.neighbours {
		links = append(links, wire.Link{Member: overlay.ID(m.net.me().name), Age: 10 * time.Second})
	}
	for _, m := range c.maps {
		s.State.Maps = append(s.State.Maps, wire.MapState{Map: m, Filled: true})
		s.Roster.Holdings.Maps = append(s.Roster.Holdings.Maps, wire.Holding{Name: m.Name, Digest: crdt.Digest{1}})
		s.Roster.Parts, s.Links = append(s.Roster.Parts, Part{Map: m.Name}), append(s.Links, links)
	}
	body := s.Encode()
	for _, m := range c.neighbours {
		m.relay.summaries.table.Put(wire.SummaryID{Member: overlay.ID(name), Version: version}, m.cfg.Boot(), body)
	}
}

// updateMarks advances the watermarks of all stubs at the agent's neighbours, in the steps that a
// Node uses by default.
func (c *crowd) updateMarks() {
	now, heard := time.Now().UnixNano(), make(map[string]int64)
	var report crdt.Report
	for _, e := range c.extras {
		report.Marks = append(report.Marks, crdt.Mark{Member: e.Node, Has: now - int64(time.Minute), Stable: now - int64(2*time.Minute), Told: now, Seen: now})
		heard[e.Node] = now
	}
	for _, m := range c.neighbours {
		for _, spec := range c.maps {
			_ = m.Read(c.t.Context(), spec.Name, func(s *crdt.Store) {
				s.Progress().Learn(report, true, now)
				s.Progress().SetStep(15 * time.Minute)
				s.Progress().Update(m.node, now, now-int64(5*time.Second), heard, 24*time.Hour, false)
			})
		}
	}
}

// every calls fn at intervals, until the test ends.
func (c *crowd) every(interval time.Duration, fn func(round int)) {
	go func() {
		for round, next := 0, time.Now(); worker.Pause(c.t.Context(), time.Until(next)); round, next = round+1, next.Add(interval) {
			fn(round)
		}
	}()
}

// live keeps the stubs active: it renews their summaries and watermarks, and makes each stub
// rewrite its own key in the first map once per writeEvery.
func (c *crowd) live(agent netip.AddrPort, writeEvery time.Duration) {
	size := time.Duration(len(c.extras))
	c.every(size/proofFanout*DefaultConfig().SyncInterval/renewalsPerProof/size, func(round int) { c.publish(c.extras[round%len(c.extras)].Name()) })
	c.every(5*time.Second, func(int) { c.updateMarks() })
	const perPacket = 16
	clock, spec := crdt.NewClock(time.Hour), &c.maps[0]
	c.every(writeEvery*perPacket/size, func(round int) {
		entries := make([]crdt.Entry, perPacket)
		for i := range entries {
			n := (round*perPacket + i) % len(c.extras)
			entries[i] = crdt.Entry{Key: key(n), Value: value(round), Version: crdt.Version{Time: clock.Now(time.Now().UnixNano()), Member: c.extras[n].Node}}
		}
		for _, m := range c.neighbours {
			_, _ = m.replica.Merge(c.t.Context(), spec.Name, Sender{}, entries) // The test's replica takes every entry.
		}
		var batch wire.BatchWriter
		for _, from := range c.predecessors {
			batch.Reset(from.Name(), spec)
			for _, e := range entries {
				batch.AddEntry(0, e, rumor.FrameBytes)
			}
			// Anti-entropy repairs a lost packet.
			_, _ = from.conn.WriteToUDPAddrPort(swim.PacketWith(batch.Encode(uint64(round+1), false, 0), crowdCluster, nil), agent)
		}
	})
}
