package nodetest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// AddNATWith starts a NAT with the given options for its two maps, in place of those of PrepareNAT.
func (r *Rig) AddNATWith(reverse, flows node.MapOptions) *NAT {
	c, h := r.PrepareNAT(time.Hour)
	c.Maps[0].MapOptions, c.Maps[1].MapOptions = reverse, flows
	h.Member = r.Start(c, h.Kernel, h.Map)
	return h
}

// RestartableNAT is a NAT whose agent can be restarted.
type RestartableNAT struct {
	*NAT
	Agent *Host
}

// Up starts the NAT's agent.
func (h RestartableNAT) Up() {
	h.Agent.Up()
	h.NAT.Member = h.Agent.Member
}

// Restart shuts the agent down cleanly, and starts it again a second later.
func (h RestartableNAT) Restart() {
	h.Agent.Down(false)
	Pass(time.Second)
	h.Up()
}

// WantHalves fails the test unless each host has or lacks the forward and the reverse element of
// connection 1, as the two flags say. The string when names the step of the test in the failure
// message.
func WantHalves(t *testing.T, when string, forward, reverse bool, hosts ...*NAT) {
	t.Helper()
	for _, h := range hosts {
		if f, r := h.Has(1); f != forward || r != reverse {
			t.Fatalf("%s, %s has forward %t, reverse %t", when, h.Name, f, r)
		}
	}
}

// NAT is a host with a NAT of two maps. The forward map has each connection with the time of its
// last packet, which packets change in place. The map Reverse leads back to the connection, and no
// packet changes it.
type NAT struct {
	*Member
	Reverse *fake.Map
	Booted  time.Time
	mine    map[uint32]time.Time // mine has when this host last saw a packet of each connection.
}

const (
	// NATTimeout is how long NAT.Collect keeps an idle connection.
	NATTimeout = 45 * time.Second
	// ReversePin is the pin of NAT.Reverse.
	ReversePin = "/sys/fs/bpf/reverse"
	natAddress = "\xc0\x00\x02\x01"
	// NATReverses is the value of MapOptions.Keeps that links a forward element to its reverse element.
	NATReverses = "reverse=0xc0000201+value[8:12]"
)

// PrepareNAT returns the configuration and the maps of one more NAT, and starts no agent. Maps[0]
// is the reverse map.
func (r *Rig) PrepareNAT(uptime time.Duration) (node.Config, *NAT) {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 4, ValueBytes: 16})
	h := &NAT{Booted: time.Now().Add(-uptime), mine: make(map[uint32]time.Time), Member: &Member{Kernel: kernel, Map: m}}
	h.Reverse = kernel.AddMap(mapwatch.Shape{Target: ReversePin, KeyBytes: 8, ValueBytes: 4})
	c.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(h.Booted)}, nil }
	c.Maps = []node.MapConfig{{Name: "reverse", Target: ReversePin}, {Name: "flows", Target: Pin, MapOptions: node.MapOptions{
		Fields: "value[0:8]: time\nvalue[12:16]: local", Deletes: node.DeletesNewest, Refresh: 15 * time.Second, Expire: time.Minute, Keeps: NATReverses}}}
	return c, h
}

// AddNAT starts one more NAT, on a host with that uptime.
func (r *Rig) AddNAT(uptime time.Duration) *NAT {
	c, h := r.PrepareNAT(uptime)
	h.Member = r.Start(c, h.Kernel, h.Map)
	return h
}

// NATKeys returns the keys of a connection in the two maps of a NAT.
func NATKeys(id uint32) (forward, reverse []byte) {
	forward = binary.NativeEndian.AppendUint32(nil, id)
	return forward, append([]byte(natAddress), binary.NativeEndian.AppendUint32(nil, 40000+id)...)
}

// Has reports whether the host has the forward and the reverse element of a connection.
func (h *NAT) Has(id uint32) (forward, reverse bool) {
	f, r := NATKeys(id)
	_, forward = h.Map.Get(f)
	_, reverse = h.Reverse.Get(r)
	return forward, reverse
}

// Packet lets a packet of a connection pass. It begins a connection that the host does not know.
func (h *NAT) Packet(t *testing.T, id uint32) {
	t.Helper()
	forward, reverse := NATKeys(id)
	value, known := h.Map.Get(forward)
	if !known {
		value = make([]byte, 16)
		copy(value[8:], reverse[4:])
	}
	b := bytes.Clone(value)
	binary.NativeEndian.PutUint64(b, uint64(time.Since(h.Booted)))
	binary.NativeEndian.PutUint32(b[12:], 1+binary.NativeEndian.Uint32(b[12:]))
	h.mine[id] = time.Now()
	err := error(nil)
	if known {
		err = h.Map.Poke(forward, b)
	} else {
		err = errors.Join(h.Reverse.Write(reverse, forward, 0), h.Map.Write(forward, b, 0))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Collect plays the program's cleanup, and deletes both halves of each idle connection. If own is
// set, only the packets that this host has seen count; otherwise the time in the map does.
func (h *NAT) Collect(t *testing.T, own bool) {
	t.Helper()
	for key, value := range h.Map.Content() {
		id := binary.NativeEndian.Uint32([]byte(key))
		idle := time.Since(h.Booted) - time.Duration(binary.NativeEndian.Uint64([]byte(value)))
		if own {
			idle = time.Since(h.mine[id])
		}
		if idle > NATTimeout {
			forward, reverse := NATKeys(id)
			_ = h.Reverse.Remove(reverse, 0) // The element may be gone already.
			if err := h.Map.Remove(forward, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// WantBothHalves fails the test unless the host has the forward and the reverse element of each of
// these connections.
func (h *NAT) WantBothHalves(t *testing.T, when string, ids ...uint32) {
	t.Helper()
	for _, id := range ids {
		if forward, reverse := h.Has(id); !forward || !reverse {
			t.Fatalf("%s: of connection %d, %s has forward %t, reverse %t", when, id, h.Name, forward, reverse)
		}
	}
}

// IdleConnection returns two NATs, of which the first owns an idle connection 1.
func IdleConnection(t *testing.T, change ...func(*node.Config, *NAT)) (owner, other RestartableNAT) {
	r := New(t, 1, simnet.Link{Delay: time.Millisecond})
	owner, other = r.AddOwnedNAT(IdleTimeout, change...), r.AddOwnedNAT(IdleTimeout, change...)
	Pass(5 * time.Second)
	owner.Packet(t, 1)
	Pass(30*time.Second + 100*time.Millisecond)
	return owner, other
}

// NATFields is the value of MapOptions.Fields for a NAT's forward map.
const NATFields = "value[0:8]: time\nvalue[12:16]: local"

var (
	// OwnersDeletes are options for a NAT's forward map. With these options, nothing expires, and
	// only the host that owns a connection may delete it, until that host is gone.
	OwnersDeletes = node.MapOptions{Fields: NATFields, Deletes: node.DeletesNewest, Refresh: 10 * time.Second, Keeps: NATReverses}
	// IdleTimeout are options for a NAT's forward map that rely on the option idle-timeout.
	IdleTimeout = node.MapOptions{Fields: NATFields, IdleTimeout: NATTimeout, Keeps: NATReverses}
)

// AddOwnedNAT adds a NAT whose members are forgotten after a minute, and whose tombstones are
// collected soon.
func (r *Rig) AddOwnedNAT(flows node.MapOptions, change ...func(*node.Config, *NAT)) RestartableNAT {
	c, h := r.PrepareNAT(time.Hour)
	c.Maps[0].Apply, c.Maps[1].MapOptions = flows.Apply, flows
	n := RestartableNAT{h, r.HostOf(c, h.Kernel, h.Map)}
	config := &n.Agent.Config
	config.ForgetAfter, config.TombstoneMinAge, config.SyncInterval = time.Minute, 5*time.Second, 5*time.Second
	for _, f := range change {
		f(config, h)
	}
	n.Up()
	return n
}

// End deletes the forward and the reverse element of connection 1 on this host, as the program's
// cleanup would.
func (h *NAT) End() {
	forward, reverse := NATKeys(1)
	_, _ = h.Reverse.Remove(reverse, 0), h.Map.Remove(forward, 0)
}

// BecomeActive gives the host the active role.
func (h *NAT) BecomeActive(t *testing.T) {
	t.Helper()
	if _, err := h.SetRole(t.Context(), node.RoleActive); err != nil {
		t.Fatal(err)
	}
}

// Connect begins the connection id with a chosen port: the port that Packet would allocate to the
// connection portOf. The two arguments may be equal.
func (h *NAT) Connect(t *testing.T, id, portOf uint32) {
	t.Helper()
	forward, _ := NATKeys(id)
	_, reverse := NATKeys(portOf)
	value := make([]byte, 16)
	binary.NativeEndian.PutUint64(value, uint64(time.Since(h.Booted)))
	copy(value[8:], reverse[4:])
	if err := errors.Join(h.Reverse.Write(reverse, forward, 0), h.Map.Write(forward, value, 0)); err != nil {
		t.Fatal(err)
	}
}

// NATPair returns an active NAT and its standby.
func NATPair(t *testing.T, change func(*node.Config)) (a, b RestartableNAT) {
	r, options := New(t, 1, simnet.Link{Delay: time.Millisecond}), IdleTimeout
	options.Apply = node.ApplyTakeover
	configure := func(c *node.Config, _ *NAT) { change(c) }
	a, b = r.AddOwnedNAT(options, configure), r.AddOwnedNAT(options, configure)
	Pass(5 * time.Second)
	a.BecomeActive(t)
	return a, b
}
