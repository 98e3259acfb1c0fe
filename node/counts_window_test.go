package node_test

import (
	"bytes"
	"encoding/binary"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// limitPackets is a program that lets a client send 50 packets a second. It reports whether one may
// pass.
func limitPackets(t *testing.T, l *nodetest.Host, cpu int) bool {
	t.Helper()
	element, there := l.Map.Get(countedKey(1))
	now := uint64(l.Kernel.Now())
	if !there {
		value := binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(nil, now), 0)
		if err := l.Map.Write(countedKey(1), value, uint32(cpu)); err != nil {
			t.Fatal(err)
		}
		return true
	}
	value := l.Map.Shape().Slot(element, cpu)
	start, packets := binary.NativeEndian.Uint64(value), binary.NativeEndian.Uint64(value[8:])+1
	if start == 0 || now-start >= uint64(time.Second) {
		start, packets = now, 0
	}
	binary.NativeEndian.PutUint64(value, start)
	binary.NativeEndian.PutUint64(value[8:], packets)
	if err := l.Map.Poke(countedKey(1), element); err != nil {
		t.Fatal(err)
	}
	if int64(packets) < 0 {
		t.Fatalf("%s counts %d packets", l.Config.Node, int64(packets))
	}
	return packets < 50
}

// TestCountWindows lets three hosts count a client's packets in windows that begin at different
// moments. Together they must pass what one host would and at most a fifth more, also after agent
// restarts and a network partition.
func TestCountWindows(t *testing.T) {
	need.Long(t)
	for _, mapType := range []string{mapwatch.TypeLRUHash, mapwatch.TypePerCPUHash} {
		t.Run(mapType, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond, Loss: 0.1})
				var hosts []*nodetest.Host
				for i := range 3 {
					l := prepareCounting(r, i, mapType)
					l.Config.Maps[0].Fields = "value[8:16]: count since value[0:8]"
					l.Up()
					hosts = append(hosts, l)
				}
				nodetest.Pass(3 * time.Second)
				// Each host gets a packet every 40 ms, so 75 come in a second.
				flood := func(seconds int) (passed int) {
					for range 25 * seconds {
						for i, l := range hosts {
							if limitPackets(t, l, i%max(l.Map.Shape().CPUs, 1)) {
								passed++
							}
							nodetest.Pass(13 * time.Millisecond)
						}
						nodetest.Pass(time.Millisecond)
					}
					return passed
				}
				check := func(when string) {
					t.Helper()
					const seconds = 20
					if passed := flood(seconds); passed < 50*seconds || passed > 60*seconds {
						t.Errorf("%s: %.1f packets a second pass, want 50 to 60", when, float64(passed)/seconds)
					}
				}
				flood(3)
				check("at first")
				hosts[0].Down(true)
				hosts[0].Up()
				flood(3)
				check("after a restart")
				r.Net.Partition([]string{hosts[0].Config.Bind.String()}, []string{hosts[1].Config.Bind.String(), hosts[2].Config.Bind.String()})
				flood(30)
				r.Net.Heal()
				for range 5 { // The packets of the partition must not count against later windows.
					if passed := flood(1); passed < 25 {
						t.Errorf("after a partition, only %d packets pass in a second", passed)
					}
				}
				flood(10)
				check("after a partition")
			})
		})
	}
}

// TestClockBoundsBeforeProbes checks that the offsets between clocks, which counting windows need,
// are known without waiting for memberlist, which probes only one member a second.
func TestClockBoundsBeforeProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts []*nodetest.Host
		for i := range 8 {
			hosts = append(hosts, r.StartHost(i))
		}
		nodetest.Pass(5 * time.Second)
		for _, l := range hosts {
			bounds := l.Cluster().ClockBounds()
			if len(bounds) != len(hosts)-1 {
				t.Errorf("%s has measured %d clocks", l.Config.Node, len(bounds))
			}
			for member, bound := range bounds {
				if ahead := time.Duration(bound + l.Kernel.Now() - time.Now().UnixNano()); ahead < 0 || ahead > node.WindowStep {
					t.Errorf("%s: the bound for %s is %v ahead", l.Config.Node, member, ahead)
				}
			}
		}
	})
}

// TestCountWindowsEnd checks that the goroutine that polls a map's windows ends when the kernel map
// is replaced.
func TestCountWindowsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		l := prepareCounting(r, 0, mapwatch.TypeLRUHash)
		l.Config.Maps[0].Fields = "value[8:16]: count since value[0:8]"
		l.Up()
		for range 5 {
			nodetest.Pass(5 * time.Second)
			l.Map = l.Kernel.AddMap(l.Map.Shape())
		}
		nodetest.Pass(5 * time.Second)
		stacks := make([]byte, 8<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		if n := bytes.Count(stacks, []byte(").watchWindows(")); n != 1 {
			t.Errorf("%d goroutines look at the windows of one map", n)
		}
	})
}

// TestCountWindowsInKey checks that a program with the minute in its key needs only the field kind
// count.
func TestCountWindowsInKey(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts []*nodetest.Host
		for i := range 3 {
			l := prepareCounting(r, i, mapwatch.TypeHash)
			l.Up()
			hosts = append(hosts, l)
		}
		nodetest.Pass(5 * time.Second)
		const limit, minutes = 300, 3
		sent, passed := 0, 0
		for begin := time.Now(); time.Since(begin) < minutes*time.Minute; nodetest.Pass(100 * time.Millisecond) { // 600 packets a minute
			sent++
			minute := int(time.Since(begin) / time.Minute)
			l := hosts[sent%3]
			if _, there := l.Map.Get(countedKey(minute)); !there {
				if err := l.Map.Write(countedKey(minute), counted(0, 0, 0), 0); err != nil {
					t.Fatal(err)
				}
			}
			count(t, l, minute)
			if binary.NativeEndian.Uint64(readCounted(l, minute)) <= limit {
				passed++
			}
		}
		if passed < limit*minutes*9/10 || passed > limit*minutes*11/10 {
			t.Errorf("%d packets pass in %d minutes, want %d", passed, minutes, limit*minutes)
		}
	})
}
