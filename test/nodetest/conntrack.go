package nodetest

import (
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// Tracker is a host with a connection tracker: packets change the time and the counter of a
// flow in place, and a collector deletes what looks idle by the host's own clock.
type Tracker struct {
	*FieldHost
	Timeout time.Duration
	Deleted int // Deleted counts the deletes of Collect.
}

// AddTracker starts a Tracker with a timeout of one minute, on a host with that uptime.
func (r *Rig) AddTracker(uptime time.Duration, options ...func(*node.Config)) *Tracker {
	return &Tracker{Timeout: time.Minute, FieldHost: r.AddFieldHost(uptime, map[string]int{"eth0": 2}, append([]func(*node.Config){func(c *node.Config) {
		c.Maps[0].Deletes, c.Maps[0].Refresh, c.Maps[0].Expire = node.DeletesNewest, 15*time.Second, 2*time.Minute
	}}, options...)...)}
}

// Packet lets a packet of a flow pass. The first packet inserts the flow, and later ones change it
// in place.
func (h *Tracker) Packet(t *testing.T, flow uint32) {
	t.Helper()
	key, now := ConntrackKey(flow, 2), h.Uptime()
	c, known := h.Sees(flow, 2)
	c.LastSeen, c.Seconds, c.Packets = uint64(now), uint32(now.Seconds()), c.Packets+1
	c.Ifindex, c.State = 2, 1
	write := func() error { return h.Map.Write(key, c.Bytes(), 0) }
	if known {
		write = func() error { return h.Map.Poke(key, c.Bytes()) }
	}
	if err := write(); err != nil {
		t.Fatal(err)
	}
}

// Collect deletes the flows that have had no packet for Timeout.
func (h *Tracker) Collect(t *testing.T) {
	t.Helper()
	for key := range h.Map.Content() {
		flow := binary.NativeEndian.Uint32([]byte(key))
		if c, _ := h.Sees(flow, 2); h.Uptime()-time.Duration(c.LastSeen) > h.Timeout {
			h.Deleted++
			if err := h.Map.Remove([]byte(key), 0); err != nil {
				t.Fatal(err)
			}
		}
	}
}

const (
	// TracksPin is the pin of a second map, for tests that need one beside Pin.
	TracksPin = "/sys/fs/bpf/tracks"
	// SharedAddress is the last byte of an address whose flows are replicated, in tests of the
	// option "only".
	SharedAddress = 100
)

// TimedTracker is a Tracker whose program deletes each flow by a bpf_timer, and not by a collector.
type TimedTracker struct{ *Tracker }

// AddTimedTracker is AddTracker for a TimedTracker, with the option timer.
func (r *Rig) AddTimedTracker(uptime time.Duration, options ...func(*node.Config)) TimedTracker {
	return TimedTracker{r.AddTracker(uptime, append([]func(*node.Config){func(c *node.Config) {
		c.Maps[0].Expire, c.Maps[0].Timer = time.Hour, time.Minute
	}}, options...)...)}
}

// Packet lets a packet of a flow pass. The program starts the timer anew.
func (h TimedTracker) Packet(t *testing.T, flow uint32) {
	t.Helper()
	_, known := h.Sees(flow, 2)
	h.Tracker.Packet(t, flow)
	err := h.Map.StartTimer(ConntrackKey(flow, 2), h.Timeout, !known)
	if err != nil && !errors.Is(err, fake.ErrInvalid) { // The program does not check whether the element has a timer.
		t.Fatal(err)
	}
}

// Conntrack is a value of 24 bytes: the time of the last packet in ns, the same in seconds,
// an interface index, a counter, and 4 bytes that all hosts share.
type Conntrack struct {
	LastSeen uint64
	Seconds  uint32
	Ifindex  uint32
	Packets  uint32
	State    uint32
}

// Bytes encodes c as the value of an element.
func (c Conntrack) Bytes() []byte {
	b := binary.NativeEndian.AppendUint64(nil, c.LastSeen)
	for _, n := range []uint32{c.Seconds, c.Ifindex, c.Packets, c.State} {
		b = binary.NativeEndian.AppendUint32(b, n)
	}
	return b
}

// ParseConntrack is the reverse of Conntrack.Bytes.
func ParseConntrack(b []byte) Conntrack {
	n := binary.NativeEndian
	return Conntrack{n.Uint64(b), n.Uint32(b[8:]), n.Uint32(b[12:]), n.Uint32(b[16:]), n.Uint32(b[20:])}
}

// ConntrackFields is the value of MapOptions.Fields for a map with ConntrackKey keys and Conntrack
// values.
const ConntrackFields = `
key[4:8]: interface
value[0:8]: time
value[8:12]: time s
value[12:16]: interface
value[16:20]: local
`

// ConntrackKey returns the key of a flow, with the index of an interface in its last 4 bytes.
func ConntrackKey(flow, ifindex uint32) []byte {
	return binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, flow), ifindex)
}

// FieldHost is a member whose host has its own uptime and interface indexes. So the agent must
// translate the times and the indexes in the elements that it replicates.
type FieldHost struct {
	*Member
	booted     time.Time
	Interfaces atomic.Value // Interfaces holds a map[string]int from interface names to indexes. Store another map to change them.
	Second     atomic.Value // Second holds a map[string]int from alternative interface names to indexes (HostFacts.SecondNames).
}

// Uptime returns the time since the host booted.
func (h *FieldHost) Uptime() time.Duration { return time.Since(h.booted) }

// AddFieldHost starts one more member with ConntrackFields, on a host with that uptime.
func (r *Rig) AddFieldHost(uptime time.Duration, interfaces map[string]int, options ...func(*node.Config)) *FieldHost {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{ValueBytes: 24})
	h := NewFieldHost(&c, uptime, interfaces)
	for _, option := range options {
		option(&c)
	}
	h.Member = r.Start(c, kernel, m)
	return h
}

// NewFieldHost sets MapOptions.Fields of c's first map to ConntrackFields, and gives c a host with
// this uptime and these interfaces. The caller starts the member, and sets FieldHost.Member.
func NewFieldHost(c *node.Config, uptime time.Duration, interfaces map[string]int) *FieldHost {
	h := &FieldHost{booted: time.Now().Add(-uptime)}
	h.Interfaces.Store(interfaces)
	h.Second.Store(map[string]int{})
	c.Maps[0].Fields = ConntrackFields
	c.Host = func(bool) (node.HostFacts, error) {
		return node.HostFacts{Monotonic: h.Uptime(), Interfaces: h.Interfaces.Load().(map[string]int), SecondNames: h.Second.Load().(map[string]int)}, nil
	}
	return h
}

// Sees returns what a program on h finds for a flow on the interface with that index.
func (h *FieldHost) Sees(flow, ifindex uint32) (Conntrack, bool) {
	b, ok := h.Map.Get(ConntrackKey(flow, ifindex))
	if !ok {
		return Conntrack{}, false
	}
	return ParseConntrack(b), true
}
