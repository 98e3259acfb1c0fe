// Package maptest drives one reconcile.Map by hand, for the tests of the engine and its policies. Its
// maps have keys and values of 8 bytes, and their hosts have equal boot times and wall times.
package maptest

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Explored names the environment variable that lets TestExplore visit every story.
const Explored = "MAPGOSSIP_EXPLORE"

// HashShape is the shape of the maps that New makes.
var HashShape = mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 8}

// New returns the Map of a hash, on the member "self".
func New(options policy.Options) *reconcile.Map { return NewOf(mapwatch.TypeHash, options) }

// NewOf is New for any type of map.
func NewOf(mapType string, options policy.Options) *reconcile.Map {
	return NewShaped(mapwatch.Shape{Type: mapType, KeyBytes: 8, ValueBytes: 8}, options)
}

// NewShaped is New for any shape.
func NewShaped(shape mapwatch.Shape, options policy.Options) *reconcile.Map {
	return reconcile.New(shape, options, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
}

// Reopened closes m, and returns the Map that continues it.
func Reopened(m *reconcile.Map, options policy.Options, how restore.Opening) *reconcile.Map {
	next := reconcile.Open(HashShape, options, m.Member, crdt.NewClock(time.Hour), maphash.MakeSeed(), m.Start.Close(), how)
	next.NoRecords = m.NoRecords
	return next
}

// Restarted returns the Map that a start opens in place of m, with one saved entry and the same kernel map.
func Restarted(t *testing.T, m *reconcile.Map, e crdt.Entry, s restore.Standing) *reconcile.Map {
	t.Helper()
	past := restore.Past{Store: m.Store, Complete: true}
	if _, err := past.Add(e, s, restore.NoteNone); err != nil {
		t.Fatal(err)
	}
	return reconcile.Open(HashShape, m.Options, m.Member, crdt.NewClock(time.Hour), maphash.MakeSeed(), past, restore.Opening{Proved: true})
}

// Start is a boot time from which tests can count backwards, too.
const Start = int64(time.Hour)

// NewAging returns a Map whose values end with the time of the last packet, in seconds after Start.
func NewAging() *reconcile.Map {
	m := New(policy.Options{Refresh: 10 * time.Second, Expire: time.Minute})
	m.SetFields(TimeInLastByte(Start, time.Second))
	return m
}

// TimeInLastByte returns the fields of values whose last byte is a time, counted in units since start.
func TimeInLastByte(start int64, unit time.Duration) policy.Fields {
	return policy.Fields{
		Normal: func(dst, v []byte) []byte { return append(dst, v...) },
		Steady: func(dst, v []byte) []byte { return append(dst, v[:7]...) },
		Later:  LaterBy(start, int64(unit)),
	}
}

// LaterBy returns the function Later of TimeInLastByte.
func LaterBy(start, unit int64) func(a, b []byte) (int64, time.Duration) {
	return func(a, b []byte) (int64, time.Duration) {
		if b == nil {
			b = make([]byte, 8)
		}
		if a[7] <= b[7] {
			return 0, 0
		}
		return start + int64(a[7])*unit, time.Duration(int64(a[7]-b[7]) * unit)
	}
}

// Number makes a key or a value.
func Number(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// RemoteEntry returns an entry of the member "other" for the key i.
func RemoteEntry(i int, wall int64) crdt.Entry {
	return crdt.Entry{Key: Number(i), Value: Number(i), Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
}

// Wall converts a boot time to a wall time.
func Wall(boot int64) int64 { return boot }

// Next returns the next Ready with at most limit writes. It leaves all lookups unanswered.
func Next(m *reconcile.Map, limit int) reconcile.Ready {
	for {
		if r, _ := m.Ready(limit); len(r.Lookup) == 0 {
			return r
		}
	}
}

// Apply carries out all writes that are due, at the time at, and returns them.
func Apply(m *reconcile.Map, at int64) (ops []mapwatch.Op) {
	for r, more := m.Ready(10); more; r, more = m.Ready(10) {
		for _, op := range r.Write {
			op.Key, op.Value = bytes.Clone(op.Key), bytes.Clone(op.Value)
			ops = append(ops, op)
		}
		if len(r.Write) > 0 {
			m.Written(at, at+1, at+1)
		}
	}
	return ops
}

// Scan passes one element to m at the time now, which a scan has read at the time at.
func Scan(m *reconcile.Map, key, value []byte, at, now int64) {
	m.Scanned(m.BeginScan(at, nil, false), key, value, 1, false, at, now)
	m.Age(key, value, at, at, now)
}

// LookedUp answers the lookup of one unsettled key, with a content for each CPU if those differ.
func LookedUp(m *reconcile.Map, key string, at int64, kernel ...engine.Content) {
	m.Unsettled.LookedUp(m.Unsettled.Find([]byte(key)), kernel, at)
}

// SettleAll answers each lookup that is due with the same content, and settles the keys.
func SettleAll(m *reconcile.Map, kernel engine.Content, at int64) {
	for _, key := range m.DueLookups(10, at) {
		LookedUp(m, key, at, kernel.Clone())
	}
	m.Settle(at+1, at+1, Wall)
}
