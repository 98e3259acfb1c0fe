package reconcile

import (
	"encoding/binary"
	"hash/maphash"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// newMap returns a Map of a hash with keys and values of 8 bytes.
func newMap(options Options) *Map { return newMapOf(mapwatch.TypeHash, options) }

func newMapOf(mapType string, options Options) *Map {
	return New(mapwatch.Shape{Type: mapType, KeyBytes: 8, ValueBytes: 8}, options, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
}

// number makes an 8-byte key or value.
func number(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// remoteEntry returns an entry of another member for the key i, with the time wall.
func remoteEntry(i int, wall int64) crdt.Entry {
	return crdt.Entry{Key: number(i), Value: number(i), Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
}

// spread returns the entries that the Map has queued for sending since the last Ready.
func (m *Map) spread() []crdt.Slot {
	m.out.Lookup = m.out.Lookup[:0]
	r, _ := m.Ready(0)
	return r.Spread
}

// asItIs converts a boot time to a wall time, for a host on which both clocks are equal.
func asItIs(boot int64) int64 { return boot }

// takeWrites takes at most limit queued writes without a Ready. Map.Written completes them.
func (m *Map) takeWrites(limit int) { m.out.Write = m.Backlog.take(m.out.Write[:0], limit) }
