package nodetest

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

const (
	// OwnPin is the pin of the outer map that holds a Balancer's own maps.
	OwnPin = "/sys/fs/bpf/own"
	// OthersPin is the pin of the outer map that holds a Balancer's fallback maps.
	OthersPin = "/sys/fs/bpf/others"
	// BalancerCPUs is how many CPUs a Balancer has.
	BalancerCPUs = 3
)

// Balancer plays a load balancer with one LRU map for each CPU. With the option into, each CPU also
// has a fallback map for the elements of other hosts, whose values are half as long.
type Balancer struct {
	*Host
	Own, Others [BalancerCPUs]*fake.Map
}

// AddBalancer prepares the i-th member as a Balancer, with fallback maps if into is set. The caller
// starts it with Up.
func (r *Rig) AddBalancer(i int, into bool) *Balancer {
	b := &Balancer{Host: r.PrepareHost(i)}
	b.Config.Maps = []node.MapConfig{{Target: OwnPin + "/*"}}
	b.Renew(OwnPin, &b.Own, 8)
	if into {
		b.Config.Maps[0].Into = OthersPin + "/*"
		b.Renew(OthersPin, &b.Others, 4)
	} else {
		b.Config.Maps[0].Inner = "same"
	}
	return b
}

// Renew creates a new map for each CPU, and puts these maps into the outer map at pin.
func (b *Balancer) Renew(pin string, maps *[BalancerCPUs]*fake.Map, valueBytes int) {
	for cpu := range maps {
		maps[cpu] = b.Kernel.AddMap(mapwatch.Shape{Target: fmt.Sprintf("/nowhere/%s%d", pin[12:], cpu), Type: mapwatch.TypeLRUHash, ValueBytes: valueBytes, MaxEntries: 1000})
	}
	b.Kernel.SetInner(pin, maps[:]...)
}

// Half returns a value of 8 bytes with n in each half, so that a fallback map's shorter value still
// has n.
func Half(n int) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(n)), uint32(n))
}

// Set writes an element into the own map of a CPU, as the program does.
func (b *Balancer) Set(t *testing.T, cpu, key, value int) {
	t.Helper()
	if err := b.Own[cpu].Write(Number(key), Half(value), uint32(cpu)); err != nil {
		t.Fatal(err)
	}
}

// Find looks a key up as the program does for a packet on a CPU: in the own map, then in the
// fallback map. It returns 0 if neither has the key.
func (b *Balancer) Find(cpu, key int) int {
	value, ok := b.Own[cpu].Get(Number(key))
	if !ok && b.Others[cpu] != nil {
		value, ok = b.Others[cpu].Get(Number(key))
	}
	if !ok {
		return 0
	}
	return int(binary.BigEndian.Uint32(value))
}
