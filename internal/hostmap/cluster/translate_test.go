package cluster

import (
	"bytes"
	"encoding/hex"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestOwnAddressInKey lets host a write keys with hardware addresses that are not its own, which
// are replicated unchanged. While such an address belongs to host b, the entry must stay out of b's
// map. a's map must never change.
func TestOwnAddressInKey(t *testing.T) {
	need.Long(t)
	t.Parallel()
	mac := func(last byte) []byte { return []byte{2, 0, 0, 0, 0, last} }
	key := func(last byte) []byte { return append(mac(last), 0, 0) }
	for name, test := range map[string]struct {
		addresses map[string][]byte // of b, after the entries have arrived
		restart   bool
		want      map[byte]byte // by the address in a key on b, the address in the key that a wrote (last bytes)
	}{
		"from the start":    {map[string][]byte{"lan0": mac(2)}, false, map[byte]byte{2: 1, 9: 9}},
		"a new interface":   {map[string][]byte{"lan0": mac(2), "wan0": mac(9)}, false, map[byte]byte{2: 1}},
		"another address":   {map[string][]byte{"lan0": mac(9)}, false, map[byte]byte{9: 1, 2: 2}},
		"new while down":    {map[string][]byte{"lan0": mac(2), "wan0": mac(9)}, true, map[byte]byte{2: 1}},
		"change while down": {map[string][]byte{"lan0": mac(9)}, true, map[byte]byte{9: 1, 2: 2}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, began := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), time.Now()
				a, b := r.PrepareHost(0), r.PrepareHost(1)
				var addresses [2]atomic.Pointer[map[string][]byte]
				addresses[0].Store(&map[string][]byte{"lan0": mac(1), "wan0": mac(3)})
				addresses[1].Store(&map[string][]byte{"lan0": mac(2)})
				for i, h := range []*nodetest.Host{a, b} {
					h.Config.Maps[0].Fields = "key[0:6]: hardware address"
					h.Config.Host = func(bool) (node.HostFacts, error) {
						return node.HostFacts{Monotonic: time.Since(began), HardwareAddresses: *addresses[i].Load()}, nil
					}
					h.Up()
				}
				want := func(h *nodetest.Host, elements map[byte]byte) {
					t.Helper()
					got := make(map[byte]byte)
					for key, value := range h.Map.Content() {
						got[key[5]] = value[5]
					}
					if !maps.Equal(got, elements) {
						t.Errorf("%s has %v, want %v", h.Config.Node, got, elements)
					}
				}
				for _, last := range []byte{1, 2, 9} {
					nodetest.WritePadded(t, a.Map, key(last), key(last))
					nodetest.Pass(5 * time.Second)
				}
				if test.restart {
					b.Down(false)
				}
				addresses[1].Store(&test.addresses)
				if test.restart {
					b.Up()
				}
				nodetest.Pass(2 * time.Minute)
				want(a, map[byte]byte{1: 1, 2: 2, 9: 9})
				want(b, test.want)
				if s := b.MapStatus(t); s.Counters.Local != 0 || !strings.Contains(s.Error, "hardware address that this host has") {
					t.Errorf("b made %d versions, and reports %q", s.Counters.Local, s.Error)
				}

				addresses[1].Store(&map[string][]byte{"lan0": mac(4), "wan0": mac(5)})
				nodetest.Pass(2 * time.Minute)
				want(a, map[byte]byte{1: 1, 2: 2, 9: 9})
				want(b, map[byte]byte{4: 1, 2: 2, 9: 9})

				// When an address in one of a's keys becomes a's own, a's elements stay as they
				// are, and the key on b gets b's address on that interface.
				addresses[0].Store(&map[string][]byte{"lan0": mac(1), "wan0": mac(9)})
				nodetest.Pass(2 * time.Minute)
				want(a, map[byte]byte{1: 1, 2: 2, 9: 9})
				want(b, map[byte]byte{4: 1, 2: 2, 5: 9})
			})
		})
	}
}

// TestFields uses two hosts that booted days apart and number their interfaces differently. A flow
// must be valid on the other host, come back unchanged, and not be sent again as a change when the
// agent reads back its own write.
func TestFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(100*time.Hour+300*time.Millisecond, map[string]int{"eth0": 2, "wan0": 3})
		b := r.AddFieldHost(time.Hour, map[string]int{"eth0": 7, "wan0": 2})
		nodetest.Pass(5 * time.Second)

		now := a.Uptime()
		written := nodetest.Conntrack{LastSeen: uint64(now), Seconds: uint32(now.Seconds()), Ifindex: 3, Packets: 17, State: 1}
		if err := a.Map.Write(nodetest.ConntrackKey(1, 2), written.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		got, ok := b.Sees(1, 7)
		age := b.Uptime() - time.Duration(got.LastSeen)
		if !ok || age != a.Uptime()-now || got.Ifindex != 2 || got.Packets != 0 || got.State != 1 {
			t.Fatalf("b has %+v (%v), of %v ago; want that of %v ago on interface 2", got, ok, age, a.Uptime()-now)
		}
		if seconds := uint32(b.Uptime().Seconds()); got.Seconds > seconds || got.Seconds+2 < seconds {
			t.Errorf("b has second %d of its uptime, it is %d now", got.Seconds, seconds)
		}
		if e := b.EntryAt(t, nodetest.ConntrackKey(1, 7)); !e.Kernel.Alike || e.Kernel.Value == e.Value {
			t.Errorf("each host has its own number of packets, which is no difference: %+v, kernel %+v", e, e.Kernel)
		}

		// The flow moves to b, whose program counts its packets and changes its state.
		got.Packets, got.State = 5, 2
		if err := b.Map.Write(nodetest.ConntrackKey(1, 7), got.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		want := written
		want.State = 2
		if back, _ := a.Sees(1, 2); back != want {
			t.Errorf("a has %+v again, want %+v: the counter is its own", back, want)
		}

		// Packets that change only the local counters must not be replicated, even if the program
		// rewrites the whole element or a scan sees the change.
		local := func() (sum uint64) { return a.MapStatus(t).Counters.Local + b.MapStatus(t).Counters.Local }
		before := local()
		for range 50 {
			want.Packets++
			if err := a.Map.Write(nodetest.ConntrackKey(1, 2), want.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
			got.Packets++
			if err := b.Map.Poke(nodetest.ConntrackKey(1, 7), got.Bytes()); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(2 * time.Second)
		}
		if n := local() - before; n != 0 {
			t.Errorf("%d changes were replicated while only counters changed", n)
		}
		if back, _ := a.Sees(1, 2); back != want {
			t.Errorf("a has %+v in the end, want %+v", back, want)
		}
		if a.MapStatus(t).Digest != b.MapStatus(t).Digest {
			t.Error("the digests differ")
		}
	})
}

// TestMissingInterface checks that an entry waits for its interface, and that the status names the
// interface.
func TestMissingInterface(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		b := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2})
		nodetest.Pass(5 * time.Second)
		for _, flow := range []struct{ key, value uint32 }{{2, 3}, {3, 2}} { // wan0 in the value, and in the key
			if err := a.Map.Write(nodetest.ConntrackKey(flow.key, flow.key), nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Ifindex: flow.value}.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(5 * time.Second)
		s := b.MapStatus(t)
		if b.Map.Len() != 0 || s.PendingApply != 2 || !strings.Contains(s.Error, "no interface wan0") {
			t.Fatalf("b has %d elements, %d entries wait, error %q; want 0 and 2 because of wan0", b.Map.Len(), s.PendingApply, s.Error)
		}
		b.Interfaces.Store(map[string]int{"eth0": 2, "wan0": 9})
		nodetest.Pass(10 * time.Second)
		if got, ok := b.Sees(2, 2); !ok || got.Ifindex != 9 {
			t.Errorf("after wan0 came, b has %+v (%v), want interface 9", got, ok)
		}
		if _, ok := b.Sees(3, 9); !ok {
			t.Errorf("after wan0 came, b lacks the flow whose key has it: %s", b.MapStatus(t).Error)
		}
		if a.Map.Len() != 2 {
			t.Errorf("a has %d elements, want 2", a.Map.Len())
		}

		// The interface is made again, as by a restart of the VPN.
		b.Interfaces.Store(map[string]int{"eth0": 2})
		nodetest.Pass(time.Minute)
		b.Interfaces.Store(map[string]int{"eth0": 2, "wan0": 12})
		nodetest.Pass(time.Minute)
		if got, ok := b.Sees(2, 2); !ok || got.Ifindex != 12 {
			t.Errorf("after wan0 came again, b has %+v (%v), want interface 12", got, ok)
		}
		if _, ok := b.Sees(3, 12); !ok || a.Map.Len() != 2 {
			t.Errorf("after wan0 came again, b lacks the flow whose key has it, or a lost one of %d", a.Map.Len())
		}
	})
}

// TestSecondName covers an interface name that another host has only as an alternative name. That
// host accepts the value, and keeps it while the name moves or vanishes. The agent's own writes
// must not count as changes.
func TestSecondName(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(time.Hour, map[string]int{"lan0": 1, "eth0": 2})
		b := r.AddFieldHost(time.Hour, map[string]int{"lan0": 1, "ens3": 7, "ens4": 8})
		nodetest.Pass(5 * time.Second)
		if err := a.Map.Write(nodetest.ConntrackKey(1, 1), nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Ifindex: 2}.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		if s := b.MapStatus(t); b.Map.Len() != 0 || !strings.Contains(s.Error, "no interface eth0") {
			t.Fatalf("b has %d elements, error %q", b.Map.Len(), s.Error)
		}
		for _, step := range []struct {
			second map[string]int
			want   uint32
		}{
			{map[string]int{"eth0": 7}, 7},
			{map[string]int{}, 7}, // the name is gone, and the element keeps its last index
			{map[string]int{"eth0": 8}, 8},
		} {
			b.Second.Store(step.second)
			nodetest.Pass(2 * time.Minute)
			if got, ok := b.Sees(1, 1); !ok || got.Ifindex != step.want {
				t.Errorf("with second names %v, b has interface %d (%v), want %d", step.second, got.Ifindex, ok, step.want)
			}
			if n := b.MapStatus(t).Counters.Local; n != 0 || a.MapStatus(t).Digest != b.MapStatus(t).Digest {
				t.Errorf("with second names %v, %d changes of b were replicated", step.second, n)
			}
		}

		// A program on b changes the element: a gets it as soon as it knows the name.
		got, _ := b.Sees(1, 1)
		got.State = 2
		if err := b.Map.Write(nodetest.ConntrackKey(1, 1), got.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		a.Second.Store(map[string]int{"ens4": 2})
		nodetest.Pass(2 * time.Minute)
		if got, ok := a.Sees(1, 1); !ok || got.Ifindex != 2 || got.State != 2 {
			t.Errorf("a has %+v (%v), want state 2 on interface 2", got, ok)
		}
	})
}

// TestOtherFields checks that members whose fields differ do not exchange the map, and say so,
// until another configuration makes the fields equal.
func TestOtherFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2})
		nodetest.Pass(5 * time.Second)
		b := r.AddFieldHost(2*time.Hour, map[string]int{"eth0": 5}, func(c *node.Config) {
			c.Maps[0].Fields = strings.TrimSuffix(nodetest.ConntrackFields, "value[16:20]: local\n")
		})
		seen := a.Uptime()
		if err := a.Map.Write(nodetest.ConntrackKey(1, 2), nodetest.Conntrack{LastSeen: uint64(seen), State: 1}.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(20 * time.Second)
		if said := b.MapStatus(t).Layouts; b.Map.Len() != 0 || strings.Count(said, "hash with fields") != 2 {
			t.Errorf("b has %d elements and says %q; want 0, and both members' fields", b.Map.Len(), said)
		}
		c := b.Config()
		c.Maps = []node.MapConfig{c.Maps[0]}
		c.Maps[0].Fields = nodetest.ConntrackFields
		if err := b.Reload(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		want := b.Uptime() - (a.Uptime() - seen)
		if got, ok := b.Sees(1, 5); !ok || time.Duration(got.LastSeen) != want {
			t.Errorf("after Reload, b has %+v (%v), seen at %v; want %v: %s", got, ok, time.Duration(got.LastSeen), want, b.MapStatus(t).Layouts)
		}
	})
}

// TestEntryInHostForm checks that operators name keys, and see values, in the form of their own
// kernel map.
func TestEntryInHostForm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		nodetest.Pass(5 * time.Second)
		key, value := nodetest.ConntrackKey(1, 3), nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Seconds: 3600, Ifindex: 2, Packets: 4, State: 5}.Bytes()
		if err := a.Map.Write(key, value, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		parsed, err := a.ParseKey(t.Context(), "flows", hex.EncodeToString(key))
		if err != nil || !bytes.Equal(parsed, key) {
			t.Fatalf("key %x was read as %x (%v)", key, parsed, err)
		}
		e := a.EntryAt(t, key)
		if e.Key != hex.EncodeToString(key) || e.Value != hex.EncodeToString(value) || e.Kernel == nil || e.Kernel.Value != hex.EncodeToString(value) {
			t.Errorf("%+v with kernel %+v, want key %x and value %x", e, e.Kernel, key, value)
		}
		if s := a.MapStatus(t); s.KeyBytes != 8 || s.ValueBytes != 24 || !strings.Contains(s.Fields, "value[8:12] time s") {
			t.Errorf("status %+v", s)
		}
	})
}

// TestFieldsRestart checks that neither an NTP slew nor a recreated interface during the agent's
// downtime looks like a change by programs.
func TestFieldsRestart(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{ValueBytes: 24})
		var slewed atomic.Int64
		c.Now = func() time.Time { return time.Now().Add(time.Duration(slewed.Load())) }
		h := nodetest.NewFieldHost(&c, time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		a := &nodetest.Host{Member: &nodetest.Member{Kernel: kernel, Map: m}, Rig: r, Config: c, Disk: fakefs.New()}
		a.Up()
		b := r.AddFieldHost(2*time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		nodetest.Pass(5 * time.Second)
		for flow := range uint32(20) {
			value := nodetest.Conntrack{LastSeen: uint64(h.Uptime()), Seconds: 3600, Ifindex: 2 + flow%2, State: flow}
			if err := a.Map.Write(nodetest.ConntrackKey(flow, 2+flow/10), value.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(10 * time.Second)
		there := b.Map.Content()

		a.Down(false)
		slewed.Store(int64(5 * time.Millisecond))
		h.Interfaces.Store(map[string]int{"eth0": 2})
		nodetest.Pass(time.Minute)
		a.Up()
		nodetest.Pass(time.Minute)
		if s := a.MapStatus(t); s.Counters.Local != 0 || a.Map.Len() != 20 {
			t.Errorf("after NTP slewed the clock, %d changes were found in %d elements; want 0 in 20", s.Counters.Local, a.Map.Len())
		}

		a.Down(true)
		h.Interfaces.Store(map[string]int{"eth0": 2, "wan0": 12})
		nodetest.Pass(time.Minute)
		a.Up()
		nodetest.Pass(time.Minute)
		for flow := range uint32(20) {
			key := nodetest.ConntrackKey(flow, []uint32{2, 12}[flow/10])
			if got, ok := a.Map.Get(key); !ok || nodetest.ParseConntrack(got).Ifindex != []uint32{2, 12}[flow%2] {
				t.Errorf("flow %d: %x (%v)", flow, got, ok)
			}
		}
		if now := b.Map.Content(); !maps.Equal(now, there) {
			t.Errorf("the other member's map changed: %d elements, before %d", len(now), len(there))
		}
	})
}

// TestTypesOfFile checks that struct members are resolved by the types of an object file if the map
// has no BTF.
func TestTypesOfFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, kernel, _ := r.Prepare(0, mapwatch.Shape{})
		m := kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Name: "counters", KeyBytes: 4, ValueBytes: 40})
		h := nodetest.NewFieldHost(&c, time.Hour, nil)
		c.Maps[0].Fields = "value.captured: local\nvalue.dropped: time"
		if _, err := node.New(c); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "give the object file") {
			t.Errorf("without types: %v", err)
		}
		c.Maps[0].Types = "../../../mapwatch/internal/capture/writers_bpfel_test.o"
		if _, err := node.New(c); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "it has no map counters, but") {
			t.Errorf("with another program's types: %v", err)
		}
		c.Maps[0].Types = "../../../mapwatch/internal/capture/capture_bpfel.o"
		h.Member = r.Start(c, kernel, m)
		nodetest.Pass(time.Second)
		if got, want := h.MapStatus(t).Fields, "value[0:8] local, value[24:32] time ns"; got != want {
			t.Errorf("fields are %q, want %q", got, want)
		}
	})
}

// initialHosts are three hosts with one map, whose values have 8 bytes.
type initialHosts struct {
	*testing.T
	rig   *nodetest.Rig
	hosts []*nodetest.Host
}

const (
	whollyInitial = "value: local initial"
	partlyInitial = "value[0:4]: local initial"
	// pastTombstones is when the members could have collected a tombstone.
	pastTombstones = 2 * time.Minute
)

var firstIndex = []byte{0, 0, 0, 0}

func startInitial(t *testing.T, mode func(*node.Config), mapType string, options node.MapOptions) initialHosts {
	s := initialHosts{T: t, rig: nodetest.New(t, 1, nodetest.LAN)}
	for i := range 3 {
		h := s.rig.HostOf(s.rig.Prepare(i, mapwatch.Shape{Type: mapType, KeyBytes: 4, ValueBytes: 8, MaxEntries: 1}))
		mode(&h.Config)
		h.Config.Maps[0].MapOptions = options
		h.Config.TombstoneMinAge, h.Config.SyncInterval = 10*time.Second, 5*time.Second
		h.Up()
		s.hosts = append(s.hosts, h)
	}
	nodetest.Pass(10 * time.Second)
	return s
}

// write is a program on the last CPU of a host. It sets the first byte of each half of the value.
func (s initialHosts) write(host int, initial, shared byte) {
	m := s.hosts[host].Map
	if err := m.Write(firstIndex, []byte{initial, 0, 0, 0, shared, 0, 0, 0}, uint32(max(m.Shape().CPUs, 1)-1)); err != nil {
		s.Fatal(err)
	}
}

// want waits, and then compares what the last CPU of each host has with the arguments of write.
func (s initialHosts) want(when string, wait time.Duration, want ...[2]byte) {
	s.Helper()
	nodetest.Pass(wait)
	for i, h := range s.hosts {
		var got [2]byte
		if element, found := h.Map.Get(firstIndex); found {
			last := h.Map.Shape().Slot(element, max(h.Map.Shape().CPUs, 1)-1)
			got = [2]byte{last[0], last[4]}
		}
		if got != want[i] {
			s.Fatalf("%s, host %d has %v, want %v", when, i, got, want[i])
		}
	}
	nodetest.Until(s.T, "all are in sync", nodetest.AllGreen(s.T, s.hosts...))
}

func TestInitialBytesAloneAreSent(t *testing.T) {
	need.Long(t)
	for _, test := range []struct {
		mapType string
		perCPU  node.PerCPU
	}{
		{mapwatch.TypeArray, ""},
		{mapwatch.TypePerCPUArray, node.PerCPUSame},
		{mapwatch.TypePerCPUArray, node.PerCPUAny},
		{mapwatch.TypePerCPUHash, node.PerCPUAny},
	} {
		for _, fields := range []string{whollyInitial, partlyInitial} {
			t.Run(test.mapType+" "+string(test.perCPU)+" "+fields, func(t *testing.T) {
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					s := startInitial(t, mode, test.mapType, node.MapOptions{Fields: fields, PerCPU: test.perCPU})
					s.write(0, 9, 0)
					s.want("after the first write", 5*time.Second, [2]byte{9}, [2]byte{9}, [2]byte{9})
					s.write(0, 0, 0)
					s.write(1, 5, 0)
					s.want("after local changes", pastTombstones, [2]byte{}, [2]byte{5}, [2]byte{9})
				})
			})
		}
	}
}

// Programs write global variables in place, which no hook sees.
func TestInitialBytesWrittenInPlaceAreSent(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		s := startInitial(t, mode, mapwatch.TypeArray, node.MapOptions{Fields: "value[0:4]: local initial\nvalue[4:8]: local"})
		add := func(at int, n uint64) {
			if err := s.hosts[0].Map.Add(firstIndex, at, 4, n, 0); err != nil {
				t.Fatal(err)
			}
		}
		add(4, 1)
		s.want("with only local bytes", 5*time.Second, [2]byte{0, 1}, [2]byte{}, [2]byte{})
		add(0, 9)
		s.want("with initial bytes", 5*time.Second, [2]byte{9, 1}, [2]byte{9}, [2]byte{9})
	})
}

func TestInitialBytesUndoNoDelete(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		s := startInitial(t, mode, mapwatch.TypeArray, node.MapOptions{Fields: partlyInitial})
		s.write(0, 9, 1)
		s.want("at first", 5*time.Second, [2]byte{9, 1}, [2]byte{9, 1}, [2]byte{9, 1})
		s.write(0, 9, 0)
		s.want("without replicated bytes", 5*time.Second, [2]byte{9}, [2]byte{9}, [2]byte{9})
		s.write(0, 9, 2)
		s.want("with new replicated bytes", 5*time.Second, [2]byte{9, 2}, [2]byte{9, 2}, [2]byte{9, 2})
		s.write(0, 0, 0)
		s.want("after the delete", pastTombstones, [2]byte{}, [2]byte{9}, [2]byte{9})
		s.hosts[1].Down(false)
		s.hosts[1].Up()
		s.want("after a restart", pastTombstones, [2]byte{}, [2]byte{9}, [2]byte{9})
	})
}

func TestInitialBytesLoseToReplicatedOnes(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		s := startInitial(t, mode, mapwatch.TypeArray, node.MapOptions{Fields: partlyInitial})
		s.rig.Net.Partition(s.rig.Addrs(0, 2), s.rig.Addrs(1))
		s.write(0, 9, 1)
		nodetest.Pass(5 * time.Second)
		s.write(1, 5, 0)
		nodetest.Pass(5 * time.Second)
		s.rig.Net.Heal()
		s.want("after the partition", time.Minute, [2]byte{9, 1}, [2]byte{5, 1}, [2]byte{9, 1})
	})
}

// entry returns what a host knows of the element.
func (s initialHosts) entry(host int) node.Entry {
	s.Helper()
	e, err := s.hosts[host].Node.Entry(s.Context(), s.hosts[host].Config.Maps[0].Name, firstIndex)
	if err != nil {
		s.Fatal(err)
	}
	return e
}

// put is an operator on host 0, who insists on giving initial bytes for an existing element.
func (s initialHosts) put(value string) node.WriteReport {
	s.Helper()
	report, err := s.hosts[0].Node.Put(node.Lenient(s.Context()), s.hosts[0].Config.Maps[0].Name, "0x00000000", value)
	if err != nil {
		s.Fatal(err)
	}
	return report
}

func TestZeroingReplicatedBytesDeletesNothing(t *testing.T) {
	for name, zero := range map[string]func(initialHosts){
		"program":  func(s initialHosts) { s.write(0, 9, 0) },
		"operator": func(s initialHosts) { s.put("0x0900000000000000") },
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				s := startInitial(t, mode, mapwatch.TypeArray, node.MapOptions{Fields: partlyInitial})
				s.rig.Net.Partition(s.rig.Addrs(0, 1), s.rig.Addrs(2))
				s.write(0, 9, 0)
				nodetest.Pass(5 * time.Second)
				s.write(1, 5, 7)
				nodetest.Pass(5 * time.Second)
				// Host 1 misses the change to zero, and host 2 has never had the element.
				s.rig.Net.Partition(s.rig.Addrs(0), s.rig.Addrs(1), s.rig.Addrs(2))
				zero(s)
				nodetest.Pass(5 * time.Second)
				s.rig.Net.Heal()
				s.rig.Net.Partition(s.rig.Addrs(0, 2), s.rig.Addrs(1))
				nodetest.Pass(time.Minute)
				s.rig.Net.Heal()
				nodetest.Pass(time.Minute)
				s.want("after the partition", pastTombstones, [2]byte{9}, [2]byte{5}, [2]byte{9})
			})
		})
	}
}

func TestPutOfInitialBytesAfterDelete(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		s := startInitial(t, mode, mapwatch.TypeArray, node.MapOptions{Fields: whollyInitial})
		s.put("0x0500000000000000")
		s.want("at first", 5*time.Second, [2]byte{5}, [2]byte{5}, [2]byte{5})
		s.write(1, 0, 0)
		s.want("after a local change", 5*time.Second, [2]byte{5}, [2]byte{}, [2]byte{5})
		if e := s.entry(1); e.Deleted || e.Kernel.Present || !e.Kernel.Alike {
			t.Errorf("without initial bytes, the entry is %+v, and the element %+v", e, e.Kernel)
		}
		s.put("0x0000000000000000")
		s.want("after the delete", 5*time.Second, [2]byte{5}, [2]byte{}, [2]byte{5})
		if e := s.entry(0); !e.Deleted || !e.Kernel.Present || !e.Kernel.Alike {
			t.Errorf("after the delete, the entry is %+v, and the element %+v", e, e.Kernel)
		}
		if report := s.put("0x0700000000000000"); report.Added != 1 {
			t.Errorf("the report is %+v", report)
		}
		s.want("after the second put", pastTombstones, [2]byte{5}, [2]byte{7}, [2]byte{5})
	})
}
