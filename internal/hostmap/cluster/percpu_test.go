package cluster

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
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

// addPerCPU starts one more Node with a per-CPU map of 8-byte values, on a host with so many CPUs.
func addPerCPU(r *nodetest.Rig, mapType string, cpus int, o node.MapOptions) *nodetest.Member {
	c, kernel, _ := r.Prepare(len(r.Members), mapwatch.Shape{ValueBytes: 8})
	kernel.SetCPUs(cpus)
	target := c.Maps[0].Target
	kernel.Unpin(target)
	m := kernel.AddMap(mapwatch.Shape{Target: target, Type: mapType, ValueBytes: 8, MaxEntries: 100})
	c.Maps[0].MapOptions = o
	return r.Start(c, kernel, m)
}

// TestPerCPURules checks that hosts with 2, 3 and 8 CPUs share the rules of a filter without
// changing its packet counts. The counts are in the bits above the rule, as in xdp-filter.
func TestPerCPURules(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mapType := range []string{mapwatch.TypePerCPUHash, mapwatch.TypePerCPUArray} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 0, simnet.Link{})
			var all []*nodetest.Member
			for _, cpus := range []int{2, 3, 8} {
				all = append(all, addPerCPU(r, mapType, cpus, node.MapOptions{PerCPU: node.PerCPUSame, Fields: "value: local bits 6-63\n"}))
			}
			nodetest.Pass(5 * time.Second)
			key := nodetest.PerCPUKey(all[0].Map, 7)
			// rules checks that all CPUs of all hosts have the rule, and that no count was lost.
			counted := make(map[*fake.Map][]uint64)
			rules := func(rule uint64) {
				t.Helper()
				for i, n := range all {
					for cpu, v := range nodetest.ValuesOf(n.Map, key) {
						if v&63 != rule || v>>6 != counted[n.Map][cpu] {
							t.Errorf("%s, host %d, CPU %d: rule %d and %d packets, want %d and %d", mapType, i, cpu, v&63, v>>6, rule, counted[n.Map][cpu])
						}
					}
				}
			}
			count := func() {
				for _, n := range all {
					element, _ := n.Map.Get(key)
					s := n.Map.Shape()
					for cpu := range s.CPUs {
						v := s.Slot(element, cpu)
						binary.NativeEndian.PutUint64(v, binary.NativeEndian.Uint64(v)+uint64(cpu+1)<<6)
						counted[n.Map][cpu] += uint64(cpu + 1)
					}
					if err := n.Map.Poke(key, element); err != nil {
						t.Fatal(err)
					}
				}
			}
			if err := all[0].Map.Write(key, nodetest.Everywhere(all[0].Map, 1), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(2 * time.Second)
			for _, n := range all {
				counted[n.Map] = make([]uint64, n.Map.Shape().CPUs)
			}
			rules(1)
			for i, n := range all {
				count()
				rule := uint64(10 + i)
				element, _ := n.Map.Get(key)
				for cpu := range n.Map.Shape().CPUs {
					n.Map.Shape().Slot(element, cpu)[0] = byte(counted[n.Map][cpu]<<6) | byte(rule)
				}
				if err := n.Map.Write(key, element, 0); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(2 * time.Second)
				rules(rule)
				count()
				nodetest.Pass(time.Minute)
				rules(rule)
			}
			if mapType == mapwatch.TypePerCPUArray {
				if err := all[1].Map.Write(key, nodetest.Everywhere(all[1].Map, 0), 0); err != nil {
					t.Fatal(err)
				}
				clear(counted[all[1].Map])
				nodetest.Pass(2 * time.Second)
				rules(0)
				return
			}
			if err := all[1].Map.Remove(key, 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(2 * time.Second)
			for i, n := range all {
				if v := nodetest.ValuesOf(n.Map, key); v != nil {
					t.Errorf("host %d still has %x", i, v)
				}
			}
		})
	}
}

// TestPerCPUFlows checks that a connection that a program learns or changes on one CPU reaches all
// CPUs of all hosts.
func TestPerCPUFlows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 0, simnet.Link{})
		a := addPerCPU(r, mapwatch.TypeLRUPerCPUHash, 4, node.MapOptions{PerCPU: node.PerCPUAny})
		b := addPerCPU(r, mapwatch.TypeLRUPerCPUHash, 2, node.MapOptions{PerCPU: node.PerCPUAny})
		nodetest.Pass(5 * time.Second)
		key := nodetest.PerCPUKey(a.Map, 1)
		all := func(want uint64) {
			t.Helper()
			for _, n := range []*nodetest.Member{a, b} {
				if got := nodetest.ValuesOf(n.Map, key); len(got) != n.Map.Shape().CPUs || slices.ContainsFunc(got, func(v uint64) bool { return v != want }) {
					t.Errorf("%d CPUs have %d, want %d on each", n.Map.Shape().CPUs, got, want)
				}
			}
		}
		for i, write := range []struct {
			on  *nodetest.Member
			cpu uint32
		}{{a, 3}, {b, 1}, {a, 0}, {a, 2}, {b, 0}} {
			value := uint64(100 + i)
			if err := write.on.Map.Write(key, binary.NativeEndian.AppendUint64(nil, value), write.cpu); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(2 * time.Second)
			all(value)
		}
		// No hook sees this change.
		element := nodetest.Everywhere(a.Map, 104)
		a.Map.Shape().Slot(element, 2)[0] = 105
		if err := a.Map.Poke(key, element); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Second)
		all(105)
	})
}

// TestPerCPUOption checks that the option percpu is required for per-CPU maps, and refused for all
// others.
func TestPerCPUOption(t *testing.T) {
	for mapType, option := range map[string]node.PerCPU{mapwatch.TypePerCPUHash: "", mapwatch.TypeHash: node.PerCPUSame} {
		kernel := fake.NewKernel(nil)
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/m", Type: mapType})
		c := node.DefaultConfig()
		c.Node, c.Kernel = "n", kernel
		c.Bind = netip.MustParseAddrPort("127.0.0.1:0")
		c.Maps = []node.MapConfig{{Name: "m", Target: "/sys/fs/bpf/m", MapOptions: node.MapOptions{PerCPU: option}}}
		if _, err := node.New(c); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "percpu=same") {
			t.Errorf("%s with percpu=%q: %v", mapType, option, err)
		}
	}
	c := node.DefaultConfig()
	c.Node = "n"
	c.Maps = []node.MapConfig{{Name: "m", Target: "/m", MapOptions: node.MapOptions{PerCPU: node.PerCPUAny, Direction: node.DirectionSend}}}
	if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "percpu=any makes the agent write") {
		t.Errorf("percpu beside direction=send: %v", err)
	}
}

// TestPerCPUEvictions checks that the agent does not rewrite elements that the kernel has evicted.
func TestPerCPUEvictions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 0, simnet.Link{})
		a := addPerCPU(r, mapwatch.TypeLRUPerCPUHash, 2, node.MapOptions{PerCPU: node.PerCPUAny})
		nodetest.Pass(5 * time.Second)
		const room, keys = 100, 150 // see addPerCPU
		for i := range uint32(keys) {
			if err := a.Map.Write(nodetest.PerCPUKey(a.Map, i), nodetest.Everywhere(a.Map, 1), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(time.Minute)
		for i := range uint32(keys) {
			if _, there := a.Map.Get(nodetest.PerCPUKey(a.Map, i)); there != (i >= keys-room) {
				t.Errorf("key %d of %d is there: %t", i, keys, there)
			}
		}
	})
}
