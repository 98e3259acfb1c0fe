package cluster

import (
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// stillKernel is a kernel that stalls the event loop when it reads a port counter.
type stillKernel struct {
	mapwatch.Kernel
	stand func()
}

func (k stillKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	if err == nil && target == numberPin {
		m = stillMap{m, k.stand}
	}
	return m, err
}

type stillMap struct {
	mapwatch.Map
	stand func()
}

func (m stillMap) Lookup(key []byte) ([]byte, error) { m.stand(); return m.Map.Lookup(key) }

func (m stillMap) Apply(ops []mapwatch.Op) { m.stand(); m.Map.Apply(ops) }

// TestNumberAfterStandstill checks that an agent that stalled for ten seconds while reading a port
// counter soon polls it again.
func TestNumberAfterStandstill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		stands := make(chan time.Duration, 1)
		still := func(c *node.Config) {
			c.Kernel = stillKernel{c.Kernel, func() {
				select {
				case d := <-stands:
					time.Sleep(d)
				default:
				}
			}}
		}
		const free = "from 1000 to 1999 at value[2:4]"
		a, b := addCounter(r, 1000, 1999, free), addCounter(r, 1000, 1999, free, still)
		nodetest.Pass(5 * time.Second)
		stands <- 10 * time.Second
		nodetest.Pass(11 * time.Second)
		if len(stands) > 0 {
			t.Fatal("the agent did not look at the number")
		}
		a.connect(t, 1)
		nodetest.Pass(30 * time.Second)
		b.connect(t, 1)
	})
}

const numberPin = "/sys/fs/bpf/next_port"

// counter is a host with a NAT that allocates ports from a counter, without checking whether they
// are in use.
type counter struct {
	*nodetest.Host
	numbers   *fake.Map
	low, high uint16 // if high is 0, the counter never wraps around
}

func addCounter(r *nodetest.Rig, low, high uint16, free string, options ...func(*node.Config)) *counter {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 2, ValueBytes: 4, MaxEntries: 1 << 16})
	c.Maps[0].Free = numberPin + "=ntohs(key) " + free
	for _, set := range options {
		set(&c)
	}
	h := &counter{Host: r.HostOf(c, kernel, m), low: low, high: high}
	h.numbers = kernel.AddMap(mapwatch.Shape{Target: numberPin, Type: mapwatch.TypeArray, ValueBytes: 8, MaxEntries: 1})
	h.restart()
	h.Up()
	return h
}

// restart imitates the start of the NAT's daemon, which resets the port counter.
func (h *counter) restart() {
	if err := h.numbers.Write(make([]byte, 4), binary.LittleEndian.AppendUint64(nil, uint64(h.low)<<16|0xbeef), 0); err != nil {
		h.Rig.T.Fatal(err)
	}
}

// connect begins a connection, and returns its port. It fails the test if that port is in use.
func (h *counter) connect(t *testing.T, client uint32) (port uint16) {
	t.Helper()
	element, _ := h.numbers.Get(make([]byte, 4))
	if binary.LittleEndian.Uint16(element) != 0xbeef {
		t.Fatalf("%s: the agent has changed what is beside the number: %x", h.Config.Node, element)
	}
	port = binary.LittleEndian.Uint16(element[2:])
	if port < h.low || h.high > 0 && port > h.high {
		port = h.low
	}
	binary.LittleEndian.PutUint16(element[2:], port+1)
	if err := h.numbers.Poke(make([]byte, 4), element); err != nil {
		t.Fatal(err)
	}
	key := binary.BigEndian.AppendUint16(nil, port)
	if err := h.Map.Insert(key, binary.LittleEndian.AppendUint32(nil, client), 0); err != nil {
		t.Errorf("%s allocates port %d again: %v", h.Config.Node, port, err)
	}
	return port
}

func (h *counter) end(t *testing.T, port uint16) {
	t.Helper()
	if err := h.Map.Remove(binary.BigEndian.AppendUint16(nil, port), 0); err != nil {
		t.Error(err)
	}
}

// TestNumberOfNextPort checks that programs with a port counter allocate no port in use: while both
// hosts carry traffic, after one has died, after a daemon has reset the counter, and when the
// counter wraps around.
func TestNumberOfNextPort(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, apply := range []node.Apply{node.ApplyNow, node.ApplyTakeover} {
		t.Run(string(apply), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				set := func(c *node.Config) { c.Maps[0].Apply = apply }
				const free = "from 1000 to 1999 at value[2:4]"
				a, b := addCounter(r, 1000, 1999, free, set), addCounter(r, 1000, 1999, free, set)
				nodetest.Pass(5 * time.Second)
				if apply == node.ApplyTakeover {
					a.GiveRole(t, node.RoleActive)
				}
				var ports []uint16
				connect := func(h *counter, n int) {
					for range n {
						ports = append(ports, h.connect(t, 1))
						nodetest.Pass(10 * time.Millisecond)
						if len(ports) > 300 { // the oldest one ends
							h.end(t, ports[0])
							ports = ports[1:]
						}
					}
				}
				connect(a, 1500)
				if apply == node.ApplyNow {
					for range 300 {
						connect(a, 5)
						connect(b, 3)
					}
				}
				a.Down(true)
				if apply == node.ApplyTakeover {
					b.GiveRole(t, node.RoleActive)
				}
				connect(b, 1500)
				b.restart()
				nodetest.Pass(2 * time.Second)
				connect(b, 1500)
				if problem := b.MapStatus(t).Error; problem != "" {
					t.Error(problem)
				}
			})
		})
	}
}

// TestNumberThatNeverBeginsAgain checks that a port counter that never wraps around moves past the
// ports in use, and never back.
func TestNumberThatNeverBeginsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := addCounter(r, 1, 0, "from 1 at value[2:4]"), addCounter(r, 1, 0, "from 1 at value[2:4]")
		nodetest.Pass(5 * time.Second)
		for want := uint16(1); want < 400; want += 2 {
			for _, h := range []*counter{a, b} {
				if got := h.connect(t, 1); got != want && got != want+1 {
					t.Fatalf("%s gives out %d after %d", h.Config.Node, got, want-1)
				}
				nodetest.Pass(5 * time.Millisecond)
			}
		}
	})
}

// TestNumberAtItsEnd checks that a port counter stays at the highest port that it can hold, and
// does not wrap around.
func TestNumberAtItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		other, h := addCounter(r, 65000, 0, "from 65000 at value[2:4]"), addCounter(r, 65000, 0, "from 65000 at value[2:4]")
		nodetest.Pass(5 * time.Second)
		if err := other.Map.Insert([]byte{0xff, 0xff}, make([]byte, 4), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		for want := range uint16(20) {
			if got := h.connect(t, 1); got != 65000+want {
				t.Fatalf("it gives out %d, want %d", got, 65000+want)
			}
			nodetest.Pass(time.Second)
		}
		if problem := h.MapStatus(t).Error; !strings.Contains(problem, "such as from 1024 to 65535") {
			t.Errorf("the status says %q", problem)
		}
	})
}

// TestNumbersOfSubscribers covers a NAT in which each subscriber has its own ports and its own port
// counter, in one element.
func TestNumbersOfSubscribers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		const subscribers = 20
		type host struct {
			*nodetest.Member
			numbers *fake.Map
		}
		var hosts []host
		for i := range 2 {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{KeyBytes: 2, ValueBytes: 4, MaxEntries: 1 << 16}) // port; subscriber
			c.Maps[0].Free = numberPin + "=key+0x0000 from value[4:6] to value[6:8] at value[0:4] of value"
			numbers := kernel.AddMap(mapwatch.Shape{Target: numberPin, KeyBytes: 4, ValueBytes: 8, MaxEntries: subscribers})
			for s := range uint32(subscribers) {
				first := 1000 + 100*uint16(s)
				value := binary.LittleEndian.AppendUint32(nil, uint32(first))
				value = binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(value, first), first+99)
				if err := numbers.Write(binary.LittleEndian.AppendUint32(nil, s), value, 0); err != nil {
					t.Fatal(err)
				}
			}
			hosts = append(hosts, host{r.Start(c, kernel, m), numbers})
		}
		nodetest.Pass(5 * time.Second)
		for i := range 60 * subscribers {
			h, subscriber := hosts[i/3%2], binary.LittleEndian.AppendUint32(nil, uint32(i%subscribers))
			element, _ := h.numbers.Get(subscriber)
			port := binary.LittleEndian.Uint16(element)
			if port > binary.LittleEndian.Uint16(element[6:]) {
				port = binary.LittleEndian.Uint16(element[4:])
			}
			binary.LittleEndian.PutUint32(element, uint32(port)+1)
			if err := h.numbers.Poke(subscriber, element); err != nil {
				t.Fatal(err)
			}
			if err := h.Map.Insert(binary.LittleEndian.AppendUint16(nil, port), subscriber, 0); err != nil {
				t.Errorf("%s allocates port %d again: %v", h.Name, port, err)
			}
			nodetest.Pass(2 * time.Millisecond)
		}
		gone := hosts[0]
		for s := range uint32(subscribers) {
			if err := gone.numbers.Remove(binary.LittleEndian.AppendUint32(nil, s), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(2 * time.Second)
		if problem := gone.MapStatus(t).Error; problem != "" {
			t.Errorf("without subscribers, the status says %q", problem)
		}
	})
}

// TestNumberInOtherOrder checks that the status reports a port counter whose byte order differs
// from that of the ports.
func TestNumberInOtherOrder(t *testing.T) {
	for port, want := range map[string]string{"=ntohs(key) ": "", "=key ": "ntohs(key.port)"} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			h := addCounter(r, 1000, 60000, "", func(c *node.Config) { c.Maps[0].Free = numberPin + port + "from 1000 to 60000 at value[2:4]" })
			nodetest.Pass(5 * time.Second)
			for range 3 * nodetest.ConnectionsToValidate {
				h.connect(t, 1)
				nodetest.Pass(100 * time.Millisecond)
			}
			if problem := h.MapStatus(t).Error; !strings.Contains(problem, want) || want == "" && problem != "" {
				t.Errorf("with %q, the status says %q", port, problem)
			}
			other := addCounter(r, 1000, 60000, "", func(c *node.Config) { c.Maps[0].Free = "" }) // without its connection, the counter does not move anyway
			nodetest.Pass(5 * time.Second)
			if err := other.Map.Insert(binary.BigEndian.AppendUint16(nil, 59000), make([]byte, 4), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Second)
			h.restart()
			nodetest.Pass(2 * time.Second)
			if element, _ := h.numbers.Get(make([]byte, 4)); (binary.LittleEndian.Uint16(element[2:]) == 1000) != (want != "") {
				t.Errorf("with %q, the next port is %d", port, binary.LittleEndian.Uint16(element[2:]))
			}
		})
	}
}

// TestNumberThatIsReplicated checks that the status reports a replicated port counter, unless its
// field is "local initial". One host's counter would lead the others to its ports.
func TestNumberThatIsReplicated(t *testing.T) {
	for fields, want := range map[string]string{"": "local initial", "value[2:4]: local initial": ""} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			h := addCounter(r, 1000, 60000, "from 1000 to 60000 at value[2:4]", func(c *node.Config) {
				c.Maps = append(c.Maps, node.MapConfig{Name: "next", Target: numberPin, MapOptions: node.MapOptions{Fields: fields}})
			})
			nodetest.Pass(5 * time.Second)
			if problem := h.MapStatus(t).Error; !strings.Contains(problem, want) || want == "" && problem != "" {
				t.Errorf("with fields %q, the status says %q", fields, problem)
			}
		})
	}
}

// TestNumberOfShortConnections checks that the agent reports no wrong byte order of the port counter if
// each connection ends right after it begins. A tombstone has no value from which to read a port.
func TestNumberOfShortConnections(t *testing.T) {
	for _, port := range []string{"=value[0:2] ", "=ntohs(key) "} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			h := addCounter(r, 1000, 60000, "", func(c *node.Config) { c.Maps[0].Free = numberPin + port + "from 1000 to 60000 at value[2:4]" })
			nodetest.Pass(5 * time.Second)
			for range 3 * nodetest.ConnectionsToValidate {
				h.end(t, h.connect(t, 1))
				nodetest.Pass(100 * time.Millisecond)
			}
			if problem := h.MapStatus(t).Error; problem != "" {
				t.Errorf("with %q, the status says %q", port, problem)
			}
		})
	}
}
