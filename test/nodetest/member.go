package nodetest

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// AddWith starts one more member with a changed configuration.
func (r *Rig) AddWith(change func(*node.Config)) *Member {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{})
	change(&c)
	return r.Start(c, kernel, m)
}

// ReplaceMap puts another map under the same pin, as a restarted loader does. The Node checks its
// pins only at whole milliseconds, so ReplaceMap first moves the clock to a time between two of
// them. What the test writes next is then in the new map before the Node notices the map.
func (n *Member) ReplaceMap(shape mapwatch.Shape) {
	Pass(1234567)
	shape.Target = Pin
	n.Map = n.Kernel.AddMap(shape)
}

// RemoveKeys deletes the keys [from, to) from the member's kernel map.
func (n *Member) RemoveKeys(t *testing.T, from, to int) {
	t.Helper()
	for key := from; key < to; key++ {
		if err := n.Map.Remove(Number(key), 0); err != nil {
			t.Fatal(err)
		}
	}
}

// EntryAt returns the member's entry for a key of the map "flows".
func (n *Member) EntryAt(t *testing.T, key []byte) node.Entry {
	t.Helper()
	e, err := n.Entry(t.Context(), "flows", key)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// Has reports whether the kernel map has this value at a key. A nil value stands for a missing key.
func (n *Member) Has(key int, value []byte) bool {
	got, _ := n.Map.Get(Number(key))
	return bytes.Equal(got, value)
}

// Member is one running agent, with its fake kernel and the kernel map at Pin. Stop ends the agent,
// and Ended then receives the result of Node.Run.
type Member struct {
	*node.Node
	Kernel *fake.Kernel
	Map    *fake.Map
	Name   string
	Addr   string
	Stop   context.CancelFunc
	Ended  chan error
}

// OtherEntry returns an entry of a member named "other", with Number(i) as key and value.
func OtherEntry(i int, wall int64) crdt.Entry {
	return crdt.Entry{Key: Number(i), Value: Number(i), Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
}

// Number makes an 8-byte key or value.
func Number(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// Write writes an element to the kernel map, as a program does.
func (n *Member) Write(t *testing.T, key, value int) {
	t.Helper()
	if err := n.Map.Write(Number(key), Number(value), 0); err != nil {
		t.Fatal(err)
	}
}

// MapStatus returns the status of the member's first map.
func (n *Member) MapStatus(t *testing.T) node.MapStatus {
	t.Helper()
	maps, err := n.Maps(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return maps[0]
}

// Network returns the counters of what the member has sent and received.
func (n *Member) Network(t *testing.T) gossip.Stats {
	t.Helper()
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Network
}

// At returns the low 16 bits of the value at a key of the kernel map, or -1 if the key is missing.
func (n *Member) At(key int) int {
	v, ok := n.Map.Get(Number(key))
	if !ok {
		return -1
	}
	return int(v[6])<<8 | int(v[7])
}

// Reconfigure changes the configuration of a running Node.
func (n *Member) Reconfigure(t *testing.T, change func(*node.Config)) {
	t.Helper()
	c := n.Config()
	change(&c)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel() // The daemon also cancels the context after Reload returns. Work that Reload has started must survive that.
	if err := n.Reload(ctx, c); err != nil {
		t.Fatal(err)
	}
}

// MapNames lists the member's maps and whether each is bound, as in "flows true;".
func MapNames(t *testing.T, n *Member) (list string) {
	t.Helper()
	maps, err := n.Maps(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range maps {
		list += fmt.Sprintf("%s %t;", m.Name, m.Bound)
	}
	return list
}
