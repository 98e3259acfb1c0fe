//go:build linux

package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
)

// These constants describe a NAT of two tables, in maps of this machine's kernel. The key of a
// session is a number. Its value has the time of the last packet, a counter, and the key of its
// reverse element, which begins with the port.
const (
	natKeyBytes   = 16
	natValueBytes = 64
	natFirstPort  = 1024
	natPorts      = 1<<16 - natFirstPort
	natAdopted    = 50_000
	natLast       = 1000 // connections that begin in the last second
	natPatience   = 5 * time.Minute
)

// natBench has the maps of one host.
type natBench struct {
	*testing.B
	dir string
}

func (b natBench) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b natBench) pin(name string, kind ebpf.MapType, key, value, entries int) *ebpf.Map {
	m, err := ebpf.NewMap(&ebpf.MapSpec{Name: name, Type: kind, KeySize: uint32(key), ValueSize: uint32(value), MaxEntries: uint32(entries)})
	b.must(err)
	b.Cleanup(func() { m.Close() })
	b.must(m.Pin(filepath.Join(b.dir, name)))
	return m
}

// tables returns the configuration that docs/maps.md recommends.
func (b natBench) tables(apply Apply, free string) []MapConfig {
	return []MapConfig{
		{Name: "reverse", Target: filepath.Join(b.dir, "reverse"), MapOptions: MapOptions{Apply: apply, Free: free}},
		{Name: "sessions", Target: filepath.Join(b.dir, "sessions"), MapOptions: MapOptions{Apply: apply, Fields: "value[0:8]: time\nvalue[8:16]: local",
			Deletes: DeletesNewest, Refresh: 15 * time.Second, Keeps: "reverse=value[16:32]", Expire: 2 * time.Hour}},
	}
}

// start runs an agent until stop is called. Without a kernel, it takes this machine's.
func (b natBench) start(name string, kernel mapwatch.Kernel, maps []MapConfig, join ...string) (n *Node, stop func()) {
	c := DefaultConfig()
	c.Node, c.Kernel, c.Maps, c.Join = name, kernel, maps, join
	c.Bind, c.Logger = netip.MustParseAddrPort("127.0.0.1:0"), slog.New(slog.DiscardHandler)
	c.ScanInterval = DefaultScanInterval // also if this kernel refuses hooks
	n, err := New(c)
	b.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	stop = sync.OnceFunc(func() { cancel(); b.must(<-ended) })
	b.Cleanup(stop)
	return n, stop
}

// await waits until each map of n is live, has finished its initial sync, and has the given number
// of entries.
func (b natBench) await(n *Node, entries int) {
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		all := true
		b.must(n.Call(b.Context(), func() {
			for _, m := range n.maps.all {
				has, _ := m.State.Store.Len()
				filled, _ := n.cluster.Filled(m.Name)
				all = all && m.Stage == feature.Live && filled && has >= entries
			}
		}))
		if all {
			return
		}
		if time.Since(began) > natPatience {
			b.Fatalf("the maps lack some of %d entries after %v", entries, natPatience)
		}
	}
}

// natElements returns the keys and values of a connection. Its last packet came at a time of the
// monotonic clock.
func natElements(connection int, port uint32, at time.Duration) (session, reverse [natKeyBytes]byte, value [natValueBytes]byte) {
	binary.NativeEndian.PutUint32(session[:], uint32(connection))
	binary.NativeEndian.PutUint32(reverse[:], port)
	binary.NativeEndian.PutUint64(value[:], uint64(at))
	copy(value[16:], reverse[:])
	return session, reverse, value
}

// fill writes connections to the two tables by bare batch updates, and returns how long these took.
func (b natBench) fill(sessions, reverse *ebpf.Map, connections int) time.Duration {
	now := host.Monotonic()
	keys, others, values := make([][natKeyBytes]byte, connections), make([][natKeyBytes]byte, connections), make([][natValueBytes]byte, connections)
	for i := range keys {
		keys[i], others[i], values[i] = natElements(i, uint32(i), now)
	}
	began := time.Now()
	_, err := reverse.BatchUpdate(others, values, nil)
	b.must(err)
	_, err = sessions.BatchUpdate(keys, values, nil)
	b.must(err)
	return time.Since(began)
}

// BenchmarkNewConnections lets one host begin 50,000 connections, the last 1,000 of them within a
// second. The failover comes as soon as the second host has heard of the last one. From then on,
// that host begins a connection each millisecond.
//
//	ms-until-free  from the failover to the last connection that got a port in use
//	ports-in-use   how many did
//	ms-adopted     until the kernel maps have the last adopted connection
//	x-bare         ms-until-free against ms-bare: bare batch updates of the adopted elements
//
// The queues of the two hosts have the same order, as after a start, or not, as after some hours.
func BenchmarkNewConnections(b *testing.B) {
	for _, hosts := range []string{"standby", "active"} {
		for _, ports := range []string{"queue", "shuffled", "stack", "flags", "number"} {
			b.Run(hosts+"/"+ports, func(b *testing.B) {
				var sum failoverCost
				for range b.N {
					sum.add(natBench{b, need.BPFFS(b)}.failover(hosts == "standby", ports))
				}
				each := func(d time.Duration) float64 { return phrase.Milliseconds(d) / float64(b.N) }
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(each(sum.untilFree), "ms-until-free")
				b.ReportMetric(float64(sum.inUse)/float64(b.N), "ports-in-use")
				b.ReportMetric(each(sum.adopted), "ms-adopted")
				b.ReportMetric(each(sum.bare), "ms-bare")
				b.ReportMetric(each(sum.untilFree)/each(sum.bare), "x-bare")
			})
		}
	}
}

type failoverCost struct {
	untilFree, adopted, bare time.Duration
	inUse                    int
}

func (c *failoverCost) add(d failoverCost) {
	*c = failoverCost{c.untilFree + d.untilFree, c.adopted + d.adopted, c.bare + d.bare, c.inUse + d.inUse}
}

// allocator returns the value of MapOptions.Free, and the program's way to allocate a port. It
// reorders ports to the order in which another host allocates them.
func (b natBench) allocator(kind string, ports []uint32) (free string, take func() uint32) {
	if kind == "number" {
		next := b.pin("next", ebpf.Array, 4, 4, 1)
		return filepath.Join(b.dir, "next") + "=key[0:4] from 1024 to 65535", func() (port uint32) {
			b.must(next.Lookup(uint32(0), &port))
			if port < natFirstPort || port >= natFirstPort+natPorts {
				port = natFirstPort
			}
			b.must(next.Put(uint32(0), port+1))
			return port
		}
	}
	if kind == "flags" {
		flags, next := b.pin("flags", ebpf.Array, 4, 4, natFirstPort+natPorts), uint32(natFirstPort)
		return filepath.Join(b.dir, "flags") + "=key[0:4]", func() (port uint32) {
			for taken := uint32(1); taken != 0; next++ {
				port = natFirstPort + (next-natFirstPort)%natPorts
				b.must(flags.Lookup(port, &taken))
			}
			b.must(flags.Put(port, uint32(1)))
			return port
		}
	}
	list := ebpf.Queue
	if kind == "stack" {
		list = ebpf.Stack
	}
	queue := b.pin("ports", list, 0, 4, natPorts)
	for _, port := range ports {
		b.must(queue.Put(nil, port))
	}
	if kind == "stack" {
		slices.Reverse(ports)
	}
	if kind == "shuffled" {
		rand.New(rand.NewPCG(1, 2)).Shuffle(len(ports), func(i, j int) { ports[i], ports[j] = ports[j], ports[i] })
	}
	return filepath.Join(b.dir, "ports") + "=key[0:4]", func() (port uint32) {
		b.must(queue.LookupAndDelete(nil, &port))
		return port
	}
}

// failover measures one failover. The first host has a fake kernel, because it only has to die.
func (b natBench) failover(standby bool, kind string) (cost failoverCost) {
	table := func(name string) *ebpf.Map { return b.pin(name, ebpf.Hash, natKeyBytes, natValueBytes, natPorts) }
	cost.bare = b.fill(table("bare1"), table("bare2"), natAdopted)
	sessions, reverse := table("sessions"), table("reverse")
	ports := make([]uint32, natPorts)
	for i := range ports {
		ports[i] = natFirstPort + uint32(i)
	}
	free, take := b.allocator(kind, ports)

	memory := fake.NewKernel(nil)
	b.Cleanup(func() { b.must(memory.Close()) })
	far := make(map[string]*fake.Map)
	for _, c := range b.tables("", "") {
		far[c.Name] = memory.AddMap(mapwatch.Shape{Target: c.Target, KeyBytes: natKeyBytes, ValueBytes: natValueBytes, MaxEntries: natPorts})
	}
	var apply Apply
	if standby {
		apply = ApplyTakeover
	}
	first, stopFirst := b.start("first", memory, b.tables("", ""))
	defer stopFirst()
	b.await(first, 0)
	second, stopSecond := b.start("second", nil, b.tables(apply, free), first.Members()[0].Addr)
	defer stopSecond()
	b.await(second, 0)
	now := host.Monotonic()
	inUse := make(map[uint32]bool)
	connect := func(i int) {
		session, back, value := natElements(i, ports[i], now)
		b.must(far["reverse"].Write(back[:], value[:], 0))
		b.must(far["sessions"].Write(session[:], value[:], 0))
		inUse[ports[i]] = true
	}
	for i := range natAdopted - natLast {
		connect(i)
	}
	b.await(second, natAdopted-natLast)
	b.must(second.loop.WaitUntil(b.Context(), func() bool {
		a := hostmap.Allocators(second.maps.byName["reverse"].Kernel)
		return a == nil || a.Settled()
	}))
	time.Sleep(feature.Tick + rand.N(feature.Tick)) // a failover does not wait for the agent's second
	for i, began := 0, time.Now(); i < natLast; i++ {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / natLast)))
		connect(natAdopted - natLast + i)
	}
	b.await(second, natAdopted)

	began := time.Now()
	var takeover sync.WaitGroup
	defer takeover.Wait()
	if standby {
		takeover.Go(func() {
			if _, err := second.SetRole(b.Context(), RoleActive); err != nil {
				b.Error(err)
			}
		})
	}
	last, _, value := natElements(natAdopted-1, 0, now)
	for i := natAdopted; (cost.adopted == 0 || time.Since(began) < cost.untilFree+feature.Tick) && i < natAdopted+10_000; i++ {
		if cost.adopted == 0 && sessions.Lookup(last, &value) == nil {
			cost.adopted = time.Since(began)
		}
		if port := take(); inUse[port] {
			cost.untilFree = time.Since(began)
			cost.inUse++
		} else {
			session, back, value := natElements(i, port, now)
			b.must(reverse.Put(back, value))
			b.must(sessions.Put(session, value))
		}
		time.Sleep(time.Millisecond)
	}
	return cost
}

// BenchmarkIdleNAT measures an agent whose two tables do not change. An iteration takes a second,
// so use -benchtime 30x. The baseline has the same tables without options. MAPGOSSIP_ENTRIES sets
// the total number of entries.
func BenchmarkIdleNAT(b *testing.B) {
	entries, err := strconv.Atoi(cmp.Or(os.Getenv("MAPGOSSIP_ENTRIES"), "20000"))
	if err != nil {
		b.Fatalf("MAPGOSSIP_ENTRIES: %v", err)
	}
	heap := func() float64 {
		var s runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&s)
		return float64(s.HeapAlloc)
	}
	var plainBytes, plainCPU float64
	for _, options := range []string{"plain", "nat"} {
		b.Run(options, func(inner *testing.B) {
			b := natBench{inner, need.BPFFS(inner)}
			cpu := func() time.Duration {
				var u unix.Rusage
				b.must(unix.Getrusage(unix.RUSAGE_SELF, &u))
				return time.Duration(u.Utime.Nano() + u.Stime.Nano())
			}
			table := func(name string) *ebpf.Map { return b.pin(name, ebpf.Hash, natKeyBytes, natValueBytes, entries/2) }
			b.fill(table("sessions"), table("reverse"), entries/2)
			maps := b.tables("", "")
			if options == "plain" {
				maps[0].MapOptions, maps[1].MapOptions = MapOptions{}, MapOptions{}
			}
			empty := heap()
			n, _ := b.start("idle", nil, maps)
			b.await(n, entries/2)
			runtime.GC()
			before := cpu()
			for b.Loop() {
				time.Sleep(time.Second)
			}
			percent := 100 * (cpu() - before).Seconds() / b.Elapsed().Seconds()
			bytes := (heap() - empty) / float64(entries)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(percent, "%CPU")
			b.ReportMetric(bytes, "B/entry")
			if options == "plain" {
				plainBytes, plainCPU = bytes, percent
			} else if plainCPU > 0 {
				b.ReportMetric(percent/plainCPU, "x-plain-CPU")
				b.ReportMetric(bytes/plainBytes, "x-plain-memory")
			}
		})
	}
}
