package node

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
)

// conntrack is a value of 24 bytes: the time of the last packet in ns, the same in seconds,
// an interface index, a counter, and 4 bytes that all hosts share.
type conntrack struct {
	lastSeen uint64
	seconds  uint32
	ifindex  uint32
	packets  uint32
	state    uint32
}

func (c conntrack) bytes() []byte {
	b := binary.NativeEndian.AppendUint64(nil, c.lastSeen)
	for _, n := range []uint32{c.seconds, c.ifindex, c.packets, c.state} {
		b = binary.NativeEndian.AppendUint32(b, n)
	}
	return b
}

func parseConntrack(b []byte) conntrack {
	n := binary.NativeEndian
	return conntrack{n.Uint64(b), n.Uint32(b[8:]), n.Uint32(b[12:]), n.Uint32(b[16:]), n.Uint32(b[20:])}
}

const conntrackFields = `
key[4:8]: interface
value[0:8]: time
value[8:12]: time s
value[12:16]: interface
value[16:20]: local
`

// conntrackKey has the index of an interface in its last 4 bytes.
func conntrackKey(flow, ifindex uint32) []byte {
	return binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, flow), ifindex)
}

// fieldHost is a host on which programs see an uptime and interface indexes of their own.
type fieldHost struct {
	*rigNode
	booted     time.Time
	interfaces atomic.Value // map[string]int, which does not change
	second     atomic.Value // likewise
}

func (h *fieldHost) uptime() time.Duration { return time.Since(h.booted) }

// addFieldHost starts one more Node with the fields of conntrack, on a host that booted so
// long ago.
func (r *rig) addFieldHost(uptime time.Duration, interfaces map[string]int, options ...func(*Config)) *fieldHost {
	c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{ValueBytes: 24})
	h := newFieldHost(&c, uptime, interfaces)
	for _, option := range options {
		option(&c)
	}
	h.rigNode = r.start(c, kernel, m)
	return h
}

// newFieldHost gives the configuration the fields of conntrack and the facts of a new host.
func newFieldHost(c *Config, uptime time.Duration, interfaces map[string]int) *fieldHost {
	h := &fieldHost{booted: time.Now().Add(-uptime)}
	h.interfaces.Store(interfaces)
	h.second.Store(map[string]int{})
	c.Maps[0].Fields = conntrackFields
	c.Host = func(bool) (HostFacts, error) {
		return HostFacts{Monotonic: h.uptime(), Interfaces: h.interfaces.Load().(map[string]int), SecondNames: h.second.Load().(map[string]int)}, nil
	}
	return h
}

// sees is what a program on h finds for a flow on the interface with that index.
func (h *fieldHost) sees(flow, ifindex uint32) (conntrack, bool) {
	b, ok := h.m.Get(conntrackKey(flow, ifindex))
	if !ok {
		return conntrack{}, false
	}
	return parseConntrack(b), true
}

// TestFields: two hosts booted days apart and number their interfaces in another way. A flow
// of one makes sense on the other, comes back as it was, and nothing echoes.
func TestFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(100*time.Hour+300*time.Millisecond, map[string]int{"eth0": 2, "wan0": 3})
		b := r.addFieldHost(time.Hour, map[string]int{"eth0": 7, "wan0": 2})
		pass(5 * time.Second)

		now := a.uptime()
		written := conntrack{uint64(now), uint32(now.Seconds()), 3, 17, 1}
		if err := a.m.Write(conntrackKey(1, 2), written.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		got, ok := b.sees(1, 7)
		age := b.uptime() - time.Duration(got.lastSeen)
		if !ok || age != a.uptime()-now || got.ifindex != 2 || got.packets != 0 || got.state != 1 {
			t.Fatalf("b has %+v (%v), of %v ago; want that of %v ago on interface 2", got, ok, age, a.uptime()-now)
		}
		if seconds := uint32(b.uptime().Seconds()); got.seconds > seconds || got.seconds+2 < seconds {
			t.Errorf("b has second %d of its uptime, it is %d now", got.seconds, seconds)
		}
		if e := b.entry(t, conntrackKey(1, 7)); !e.Kernel.Alike || e.Kernel.Value == e.Value {
			t.Errorf("each host has its own number of packets, which is no difference: %+v, kernel %+v", e, e.Kernel)
		}

		// The flow moves to b, whose program counts its packets and changes its state.
		got.packets, got.state = 5, 2
		if err := b.m.Write(conntrackKey(1, 7), got.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		want := written
		want.state = 2
		if back, _ := a.sees(1, 2); back != want {
			t.Errorf("a has %+v again, want %+v: the counter is its own", back, want)
		}

		// Packets change only the counters, also by whole updates, and scans find them.
		local := func() (sum uint64) { return a.state(t).Counters.Local + b.state(t).Counters.Local }
		before := local()
		for range 50 {
			want.packets++
			if err := a.m.Write(conntrackKey(1, 2), want.bytes(), 0); err != nil {
				t.Fatal(err)
			}
			got.packets++
			if err := b.m.Poke(conntrackKey(1, 7), got.bytes()); err != nil {
				t.Fatal(err)
			}
			pass(2 * time.Second)
		}
		if n := local() - before; n != 0 {
			t.Errorf("%d changes were replicated while only counters changed", n)
		}
		if back, _ := a.sees(1, 2); back != want {
			t.Errorf("a has %+v in the end, want %+v", back, want)
		}
		if a.state(t).Digest != b.state(t).Digest {
			t.Error("the digests differ")
		}
	})
}

// TestMissingInterface: an entry waits for its interface, and the status says for which.
func TestMissingInterface(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		b := r.addFieldHost(time.Hour, map[string]int{"eth0": 2})
		pass(5 * time.Second)
		for _, flow := range []struct{ key, value uint32 }{{2, 3}, {3, 2}} { // wan0 in the value, and in the key
			if err := a.m.Write(conntrackKey(flow.key, flow.key), conntrack{lastSeen: uint64(a.uptime()), ifindex: flow.value}.bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(5 * time.Second)
		s := b.state(t)
		if b.m.Len() != 0 || s.PendingApply != 2 || !strings.Contains(s.Error, "no interface wan0") {
			t.Fatalf("b has %d elements, %d entries wait, error %q; want 0 and 2 because of wan0", b.m.Len(), s.PendingApply, s.Error)
		}
		b.interfaces.Store(map[string]int{"eth0": 2, "wan0": 9})
		pass(10 * time.Second)
		if got, ok := b.sees(2, 2); !ok || got.ifindex != 9 {
			t.Errorf("after wan0 came, b has %+v (%v), want interface 9", got, ok)
		}
		if _, ok := b.sees(3, 9); !ok {
			t.Errorf("after wan0 came, b lacks the flow whose key has it: %s", b.state(t).Error)
		}
		if a.m.Len() != 2 {
			t.Errorf("a has %d elements, want 2", a.m.Len())
		}

		// The interface is made again, as by a restart of the VPN.
		b.interfaces.Store(map[string]int{"eth0": 2})
		pass(time.Minute)
		b.interfaces.Store(map[string]int{"eth0": 2, "wan0": 12})
		pass(time.Minute)
		if got, ok := b.sees(2, 2); !ok || got.ifindex != 12 {
			t.Errorf("after wan0 came again, b has %+v (%v), want interface 12", got, ok)
		}
		if _, ok := b.sees(3, 12); !ok || a.m.Len() != 2 {
			t.Errorf("after wan0 came again, b lacks the flow whose key has it, or a lost one of %d", a.m.Len())
		}
	})
}

// TestSecondName: a value names an interface that has this name on another host only as its second
// one. The host takes that, keeps it while the name moves or goes, and what it writes is no change.
func TestSecondName(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(time.Hour, map[string]int{"lan0": 1, "eth0": 2})
		b := r.addFieldHost(time.Hour, map[string]int{"lan0": 1, "ens3": 7, "ens4": 8})
		pass(5 * time.Second)
		if err := a.m.Write(conntrackKey(1, 1), conntrack{lastSeen: uint64(a.uptime()), ifindex: 2}.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		if s := b.state(t); b.m.Len() != 0 || !strings.Contains(s.Error, "no interface eth0") {
			t.Fatalf("b has %d elements, error %q", b.m.Len(), s.Error)
		}
		for _, step := range []struct {
			second map[string]int
			want   uint32
		}{
			{map[string]int{"eth0": 7}, 7},
			{map[string]int{}, 7}, // as with an interface that is gone
			{map[string]int{"eth0": 8}, 8},
		} {
			b.second.Store(step.second)
			pass(2 * time.Minute)
			if got, ok := b.sees(1, 1); !ok || got.ifindex != step.want {
				t.Errorf("with second names %v, b has interface %d (%v), want %d", step.second, got.ifindex, ok, step.want)
			}
			if n := b.state(t).Counters.Local; n != 0 || a.state(t).Digest != b.state(t).Digest {
				t.Errorf("with second names %v, %d changes of b were replicated", step.second, n)
			}
		}

		// A program on b changes the element: a gets it as soon as it knows the name.
		got, _ := b.sees(1, 1)
		got.state = 2
		if err := b.m.Write(conntrackKey(1, 1), got.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		a.second.Store(map[string]int{"ens4": 2})
		pass(2 * time.Minute)
		if got, ok := a.sees(1, 1); !ok || got.ifindex != 2 || got.state != 2 {
			t.Errorf("a has %+v (%v), want state 2 on interface 2", got, ok)
		}
	})
}

// TestOtherFields: members whose fields differ do not exchange the map, and say so, until
// another configuration makes the fields equal.
func TestOtherFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(time.Hour, map[string]int{"eth0": 2})
		pass(5 * time.Second)
		b := r.addFieldHost(2*time.Hour, map[string]int{"eth0": 5}, func(c *Config) { c.Maps[0].Fields = strings.TrimSuffix(conntrackFields, "value[16:20]: local\n") })
		seen := a.uptime()
		if err := a.m.Write(conntrackKey(1, 2), conntrack{lastSeen: uint64(seen), state: 1}.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		pass(20 * time.Second)
		if said := b.state(t).Layouts; b.m.Len() != 0 || strings.Count(said, "hash with fields") != 2 {
			t.Errorf("b has %d elements and says %q; want 0, and both members' fields", b.m.Len(), said)
		}
		c := b.Config()
		c.Maps = []MapConfig{c.Maps[0]}
		c.Maps[0].Fields = conntrackFields
		if err := b.Reload(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		pass(time.Minute)
		want := b.uptime() - (a.uptime() - seen)
		if got, ok := b.sees(1, 5); !ok || time.Duration(got.lastSeen) != want {
			t.Errorf("after Reload, b has %+v (%v), seen at %v; want %v: %s", got, ok, time.Duration(got.lastSeen), want, b.state(t).Layouts)
		}
	})
}

// TestEntryInHostForm: people name keys, and see values, as their kernel map has them.
func TestEntryInHostForm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		pass(5 * time.Second)
		key, value := conntrackKey(1, 3), conntrack{uint64(a.uptime()), 3600, 2, 4, 5}.bytes()
		if err := a.m.Write(key, value, 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		parsed, err := a.ParseKey(t.Context(), "flows", hex.EncodeToString(key))
		if err != nil || !bytes.Equal(parsed, key) {
			t.Fatalf("key %x was read as %x (%v)", key, parsed, err)
		}
		e := a.entry(t, key)
		if e.Key != hex.EncodeToString(key) || e.Value != hex.EncodeToString(value) || e.Kernel == nil || e.Kernel.Value != hex.EncodeToString(value) {
			t.Errorf("%+v with kernel %+v, want key %x and value %x", e, e.Kernel, key, value)
		}
		if s := a.state(t); s.KeyBytes != 8 || s.ValueBytes != 24 || !strings.Contains(s.Fields, "value[8:12] time s") {
			t.Errorf("status %+v", s)
		}
	})
}

// TestFieldsRestart: while the agent is down, NTP slews the wall clock, and an interface is
// made again. Neither looks like a change that programs made.
func TestFieldsRestart(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, kernel, m := r.prepare(0, mapwatch.Shape{ValueBytes: 24})
		var slewed atomic.Int64
		c.Now = func() time.Time { return time.Now().Add(time.Duration(slewed.Load())) }
		h := newFieldHost(&c, time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		a := &lasting{rigNode: &rigNode{kernel: kernel, m: m}, r: r, config: c, disk: fakefs.New()}
		a.up()
		b := r.addFieldHost(2*time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		pass(5 * time.Second)
		for flow := range uint32(20) {
			value := conntrack{lastSeen: uint64(h.uptime()), seconds: 3600, ifindex: 2 + flow%2, state: flow}
			if err := a.m.Write(conntrackKey(flow, 2+flow/10), value.bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(10 * time.Second)
		there := b.m.Content()

		a.down(false)
		slewed.Store(int64(5 * time.Millisecond))
		h.interfaces.Store(map[string]int{"eth0": 2})
		pass(time.Minute)
		a.up()
		pass(time.Minute)
		if s := a.state(t); s.Counters.Local != 0 || a.m.Len() != 20 {
			t.Errorf("after NTP slewed the clock, %d changes were found in %d elements; want 0 in 20", s.Counters.Local, a.m.Len())
		}

		a.down(true)
		h.interfaces.Store(map[string]int{"eth0": 2, "wan0": 12})
		pass(time.Minute)
		a.up()
		pass(time.Minute)
		for flow := range uint32(20) {
			key := conntrackKey(flow, []uint32{2, 12}[flow/10])
			if got, ok := a.m.Get(key); !ok || parseConntrack(got).ifindex != []uint32{2, 12}[flow%2] {
				t.Errorf("flow %d: %x (%v)", flow, got, ok)
			}
		}
		if now := b.m.Content(); !maps.Equal(now, there) {
			t.Errorf("the other member's map changed: %d elements, before %d", len(now), len(there))
		}
	})
}

// TestTypesOfFile: members are found by the types of an object file if the map has none.
func TestTypesOfFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, kernel, _ := r.prepare(0, mapwatch.Shape{})
		m := kernel.AddMap(mapwatch.Shape{Target: rigPin, Name: "counters", KeyBytes: 4, ValueBytes: 40})
		h := newFieldHost(&c, time.Hour, nil)
		c.Maps[0].Fields = "value.captured: local\nvalue.dropped: time"
		if _, err := New(c); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "give the object file") {
			t.Errorf("without types: %v", err)
		}
		c.Maps[0].Types = "../mapwatch/internal/capture/writers_bpfel_test.o"
		if _, err := New(c); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "it has no map counters, but") {
			t.Errorf("with another program's types: %v", err)
		}
		c.Maps[0].Types = "../mapwatch/internal/capture/capture_bpfel.o"
		h.rigNode = r.start(c, kernel, m)
		pass(time.Second)
		if got, want := h.state(t).Fields, "value[0:8] local, value[24:32] time ns"; got != want {
			t.Errorf("fields are %q, want %q", got, want)
		}
	})
}
