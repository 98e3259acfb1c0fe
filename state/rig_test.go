package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

var identity = state.Identity{Node: "a", Cluster: "test"} // never written to

// write is one call of Append, or of Meta if mapName is empty.
type write struct {
	mapName string
	entry   crdt.Entry
	blob    string
}

// picture returns the result of writes in a form that can be compared.
func picture(writes []write) map[string]string {
	winners, p := map[string]crdt.Entry{}, map[string]string{}
	for _, r := range writes {
		if r.mapName == "" {
			p["meta"] = r.blob
			continue
		}
		at := r.mapName + "/" + string(r.entry.Key)
		if w, ok := winners[at]; !ok || r.entry.Compare(w) > 0 {
			winners[at] = r.entry
			p[at] = show(r.entry)
		}
	}
	return p
}

func show(e crdt.Entry) string { return fmt.Sprintf("%v %v %q", e.Version, e.Deleted, e.Value) }

func pictureOf(saved *state.Saved) map[string]string {
	p := map[string]string{}
	if saved.Meta != nil {
		p["meta"] = string(saved.Meta)
	}
	for _, name := range saved.Maps() {
		for e := range saved.Entries(name) {
			p[name+"/"+string(e.Key)] = show(e.Entry)
		}
	}
	return p
}

// member writes to a Dir and keeps a list of its writes, as a simple model.
type member struct {
	t        testing.TB
	disk     *fakefs.Disk
	logged   *bytes.Buffer
	dir      *state.Dir
	snapshot *state.Snapshot
	toAdd    []string
	tail     state.Tail // With a tail, flush stashes if it can.
	whole    bool       // whole means that the last open has found the tail whole.

	writes          []write
	flushed, synced int // how many of the writes
	clock           int64
}

func newMember(t testing.TB) *member {
	return &member{t: t, disk: fakefs.New(), logged: &bytes.Buffer{}}
}

// withEachTail runs a test without a Tail, with a Tail that is often full, and with a usual one.
func withEachTail(t *testing.T, test func(t *testing.T, newMember func(testing.TB) *member)) {
	for _, size := range []int{0, 128, state.TailBytes} {
		t.Run(fmt.Sprintf("tail=%d", size), func(t *testing.T) {
			test(t, func(t testing.TB) *member {
				m := newMember(t)
				if size > 0 {
					m.tail = make(state.Tail, size)
				}
				return m
			})
		})
	}
}

// clone returns a member with copies of the files and of the tail, as a kill leaves them.
func (m *member) clone() *member {
	c := *m
	c.disk = fakefs.New()
	for name, b := range m.disk.Files() {
		c.disk.Put(name, b)
	}
	c.tail = slices.Clone(m.tail)
	return &c
}

func (m *member) powerCut(dice fakefs.Dice) {
	m.disk.PowerCut(dice)
	clear(m.tail)
}

func (m *member) open() (*state.Saved, error) {
	dir, saved, err := m.tail.Open(m.disk.Mount(), identity, slog.New(slog.NewTextHandler(m.logged, nil)), state.Checks{})
	m.dir, m.snapshot = dir, nil
	if err == nil {
		m.whole = dir.HasTail()
		dir.UseTail(m.tail)
	}
	return saved, err
}

func (m *member) append(mapName, key, value string, deleted bool) {
	m.clock++
	e := crdt.Entry{Key: []byte(key), Deleted: deleted, Version: crdt.Version{Time: crdt.Timestamp{Wall: m.clock}, Member: "a"}}
	if !deleted {
		e.Value = []byte(value)
	}
	m.writes = append(m.writes, write{mapName: mapName, entry: e})
	m.dir.Append(mapName, e, state.Applied)
}

func (m *member) meta(blob string) {
	m.writes = append(m.writes, write{blob: blob})
	m.dir.Meta([]byte(blob))
}

func (m *member) flush() error {
	if m.dir.Stash(new(state.Batch)) {
		m.flushed = len(m.writes)
		return nil
	}
	return m.write()
}

// write is a flush to the disk.
func (m *member) write() error {
	n := len(m.writes)
	err := m.dir.Flush()
	if err == nil && m.dir.Broken() == nil {
		m.flushed = n
	}
	return err
}

func (m *member) sync() error {
	if m.tail != nil {
		if err := m.write(); err != nil {
			return err
		}
	}
	n := m.flushed
	err := m.dir.Sync()
	if err == nil && m.dir.Broken() == nil {
		m.synced = n
	}
	return err
}

func (m *member) winners() map[string]write {
	w := map[string]write{}
	for _, r := range m.writes {
		if r.mapName != "" {
			w[r.mapName+"/"+string(r.entry.Key)] = r // times only grow, so the last one wins
		}
	}
	return w
}

func (m *member) begin() (err error) {
	if m.snapshot, err = m.dir.Begin(); err != nil {
		m.snapshot = nil
		return err
	}
	m.toAdd = slices.Sorted(maps.Keys(m.winners()))
	return nil
}

// add adds n keys to the snapshot, with their current entries.
func (m *member) add(n int) {
	winners := m.winners()
	for _, at := range m.toAdd[:min(n, len(m.toAdd))] {
		m.snapshot.Add(winners[at].mapName, winners[at].entry, state.Applied)
	}
	m.toAdd = m.toAdd[min(n, len(m.toAdd)):]
}

func (m *member) commit() error {
	m.add(len(m.toAdd))
	n := len(m.writes)
	err := m.snapshot.Commit()
	m.snapshot = nil
	if err == nil {
		m.flushed, m.synced = n, n
		m.dir.UseTail(m.tail)
	}
	return err
}

// matches returns how many writes, low to high, give the loaded entries, or -1
// if no number does.
func (m *member) matches(saved *state.Saved, low, high int) int {
	got := pictureOf(saved)
	for n := high; n >= low; n-- {
		if maps.Equal(got, picture(m.writes[:n])) {
			return n
		}
	}
	return -1
}

// story does a little of everything. It ends with the first error.
func (m *member) story(after func()) error {
	steps := []func() error{
		func() error { m.append("m", "k1", "v1", false); m.meta("one"); return m.flush() },
		func() error { m.append("m", "k2", "v2", false); m.append("n", "k1", "w1", false); return m.flush() },
		m.sync,
		func() error { m.append("m", "k1", "v3", false); return nil },
		m.begin,
		func() error { m.append("m", "k3", "v4", false); m.add(1); return m.flush() },
		func() error { m.append("m", "k2", "", true); m.append("n", "k4", "v5", false); m.add(1); return nil },
		func() error { return m.commit() },
		func() error { m.append("m", "k1", "v6", false); m.meta("two"); return m.flush() },
		m.sync,
		m.begin,
		func() error { m.append("n", "k1", "v7", false); m.snapshot.Abort(); return m.flush() },
		m.begin,
		func() error { m.append("n", "k1", "v8", false); m.add(2); return m.commit() },
		func() error { m.append("n", "k5", "v9", false); return m.flush() },
		func() error { m.append("n", "k6", "v9", false); return m.dir.Close() },
	}
	for _, step := range steps {
		err := step()
		if after != nil {
			after()
		}
		if err != nil {
			return err
		}
	}
	m.flushed, m.synced = len(m.writes), len(m.writes)
	return nil
}

var errTest = errors.New("test")
