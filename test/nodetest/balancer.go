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
	OwnPin       = "/sys/fs/bpf/own"
	OthersPin    = "/sys/fs/bpf/others"
	BalancerCPUs = 3
)

// Balancer is a member whose program has a map for each CPU, and with into another one for
// elements of other hosts, which has room for a half of each value.
type Balancer struct {
	*Host
	Own, Others [BalancerCPUs]*fake.Map
}

func (r *Rig) AddBalancer(i int, into bool) *Balancer {
	b := &Balancer{Host: r.PrepareHost(i)}
	b.Config.Maps = []node.MapConfig{{Target: OwnPin + "/*"}}
	b.Renew(OwnPin, &b.Own, 8)
	if into {
		b.Config.Maps[0].Into = OthersPin + "/*"
		b.Renew(OthersPin, &b.Others, 4)
	}
	return b
}

// Renew puts new maps into an outer map.
func (b *Balancer) Renew(pin string, maps *[BalancerCPUs]*fake.Map, valueBytes int) {
	for cpu := range maps {
		maps[cpu] = b.Kernel.AddMap(mapwatch.Shape{Target: fmt.Sprintf("/nowhere/%s%d", pin[12:], cpu), Type: mapwatch.TypeLRUHash, ValueBytes: valueBytes, MaxEntries: 1000})
	}
	b.Kernel.SetInner(pin, maps[:]...)
}

// Half makes a value that a half of it tells.
func Half(n int) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(n)), uint32(n))
}

func (b *Balancer) Set(t *testing.T, cpu, key, value int) {
	t.Helper()
	if err := b.Own[cpu].Write(Number(key), Half(value), uint32(cpu)); err != nil {
		t.Fatal(err)
	}
}

// Find does what the program does with a packet that reaches a CPU. It returns 0 if it finds
// nothing.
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
