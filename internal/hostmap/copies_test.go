package hostmap

import (
	"errors"
	"fmt"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// innerMaps takes the steps of the event loop one by one, for one key in three inner maps.
type innerMaps struct {
	*testing.T
	inner  [3]*fake.Map
	kernel Map
	rules  *reconcile.Map
	now    int64
}

var innerKey = []byte{7, 0, 0, 0}

func newInnerMaps(t *testing.T, mapType string) *innerMaps {
	m := &innerMaps{T: t, now: int64(time.Hour)}
	kernel := fake.NewKernel(nil)
	for i := range m.inner {
		m.inner[i] = kernel.AddMap(mapwatch.Shape{Target: fmt.Sprint("/nowhere/", i), Type: mapType, KeyBytes: 4, ValueBytes: 1, MaxEntries: 100, EvictsFrom: 50})
	}
	kernel.SetInner(pin, m.inner[:]...)
	var err error
	if m.kernel, err = (&Opener{Kernel: kernel}).Open(option.Parse(option.MapConfig{Name: "flows", Target: pin + "/*", MapOptions: option.MapOptions{Inner: option.InnerSame}})); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.kernel.Close() })
	m.rules = reconcile.New(m.kernel.Shape(), policy.Options{Copies: true}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	m.kernel.Instruct(m.rules)
	return m
}

func (m *innerMaps) tick() int64 {
	m.now += int64(time.Second)
	return m.now
}

// change is a program's change of one copy. The value 0 deletes the copy.
func (m *innerMaps) change(index int, value byte) {
	var err error
	if value == 0 {
		err = m.inner[index].Remove(innerKey, 0)
	} else {
		err = m.inner[index].Write(innerKey, []byte{value}, 0)
	}
	if err != nil {
		m.Fatal(err)
	}
}

// record passes on a hook's record of an update in the second inner map.
func (m *innerMaps) record(value byte) {
	m.rules.Settle(m.tick(), m.now, func(boot int64) int64 { return boot })
	m.rules.Record(&mapwatch.Change{Map: 1, Kind: mapwatch.Updated, Key: innerKey, Value: []byte{value}, Captured: m.tick()}, m.now, m.now)
}

// read compares the inner maps with the store. first is set for the agent's first scan.
func (m *innerMaps) read(first bool) {
	s := m.rules.BeginScan(m.tick(), nil, false)
	if err := m.kernel.Scan(m.Context(), func(keys, values []byte, n int) error {
		m.rules.Scanned(s, keys, values, n, first, m.now, m.now)
		return nil
	}); err != nil {
		m.Fatal(err)
	}
	for !m.rules.Unseen(s, m.now) {
	}
}

// scan finds and settles the changes, but does not write the other copies yet.
func (m *innerMaps) scan() {
	m.read(false)
	for _, key := range m.rules.DueLookups(10, m.tick()) {
		value, err := m.kernel.Lookup([]byte(key))
		if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
			m.Fatal(err)
		}
		maptest.LookedUp(m.rules, key, m.now, engine.Content{Present: err == nil, Value: value})
	}
	m.rules.Settle(m.tick(), m.now, func(boot int64) int64 { return boot })
}

func (m *innerMaps) write() {
	for r, more := m.rules.Ready(10); more; r, more = m.rules.Ready(10) {
		if len(r.Write) > 0 {
			m.kernel.Apply(r.Write)
			m.rules.Written(m.tick(), m.now, m.now)
		}
	}
}

// want checks what a copy holds, where 0 stands for no element.
func (m *innerMaps) want(when string, index int, want byte) {
	m.Helper()
	value, _ := m.inner[index].Get(innerKey)
	if got := append(value, 0)[0]; got != want {
		m.Errorf("%s, inner map %d has %d, want %d", when, index, got, want)
	}
}

// TestWriteSparesLaterChange changes a copy again after the agent has learned of its first change,
// and before the agent writes that change to the other copies.
func TestWriteSparesLaterChange(t *testing.T) {
	learns := map[string]func(*innerMaps){"scan": (*innerMaps).scan, "record": func(m *innerMaps) { m.record(2) }}
	for name, test := range map[string]struct{ before, then byte }{
		"update, change":       {1, 3},
		"update, change back":  {1, 1},
		"update, delete":       {1, 0},
		"insert, change":       {0, 3},
		"insert, delete":       {0, 0},
		"same value, a change": {2, 3},
	} {
		for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash} {
			for by, learn := range learns {
				t.Run(fmt.Sprint(name, "/", mapType, "/", by), func(t *testing.T) {
					m := newInnerMaps(t, mapType)
					if test.before != 0 {
						m.change(1, test.before)
						m.scan()
						m.write()
					}
					m.change(1, 2)
					learn(m)
					m.change(1, test.then)
					m.write()
					m.want("after the write", 1, test.then)
					m.scan()
					m.write()
					for index := range m.inner {
						m.want("after the next scan", index, test.then)
					}
				})
			}
		}
	}
}

// TestWriteSparesChangeOfOtherCopy changes a second copy after a lookup has read the first change.
func TestWriteSparesChangeOfOtherCopy(t *testing.T) {
	m := newInnerMaps(t, mapwatch.TypeHash)
	m.change(0, 1)
	m.scan()
	m.write()
	m.change(0, 2)
	m.scan()
	m.change(2, 3)
	m.write()
	m.scan()
	m.write()
	for index := range m.inner {
		m.want("in the end", index, 3)
	}
}

// TestFirstWriteSparesLaterChange changes a pre-existing element after the first scan has read it.
func TestFirstWriteSparesLaterChange(t *testing.T) {
	m := newInnerMaps(t, mapwatch.TypeHash)
	m.change(0, 1)
	m.change(1, 9)
	m.read(true)
	m.change(0, 2)
	m.write()
	m.want("after the write", 0, 2)
	m.want("after the write", 1, 1)
	m.want("after the write", 2, 1)
}
