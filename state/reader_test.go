package state_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/state"
)

// longJournal writes each key several times, with values of 1,000 bytes and with deletes.
func longJournal(t *testing.T, keys int) *member {
	m := newMember(t)
	if _, err := m.open(); err != nil {
		t.Fatal(err)
	}
	m.meta(strings.Repeat("longer than one read", 30_000))
	for round := range 4 {
		for key := range keys {
			m.append("m", fmt.Sprint(key), fmt.Sprintf("%1000d", m.clock), (key+round)%3 == 0)
		}
	}
	m.dir.AllApplied()
	if err := m.dir.Close(); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestSavedHoldsEachKeyOnce(t *testing.T) {
	const keys = 6000
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	m := longJournal(t, keys)
	before := heap()
	saved, err := m.open()
	if err != nil {
		t.Fatal(err)
	}
	loaded := heap()
	if loaded-before > keys*1500 {
		t.Errorf("%d keys take %d bytes", keys, loaded-before)
	}
	if !maps.Equal(pictureOf(saved), picture(m.writes)) {
		t.Error("the saved entries are not the last ones written")
	}
	drained := 0
	for range saved.Drain("m") {
		if drained++; drained == keys/2 && loaded-heap() < keys/2*500 {
			t.Errorf("half of the keys have released %d bytes", loaded-heap())
		}
	}
	if drained != keys || saved.Len("m") != 0 {
		t.Errorf("drained %d of %d keys, and %d remain", drained, keys, saved.Len("m"))
	}
	runtime.KeepAlive(m)
}

// badSectorFS can read only the start of each file.
type badSectorFS struct{ state.FS }

func (d badSectorFS) OpenReader(name string) (state.Reader, error) {
	r, err := state.OpenReader(d.FS, name)
	return badSectorReader{r}, err
}

type badSectorReader struct{ state.Reader }

func (r badSectorReader) ReadAt(p []byte, offset int64) (int, error) {
	if offset > 0 {
		return 0, errTest
	}
	return r.Reader.ReadAt(p, offset)
}

func TestFailedReadIsNoTornEnd(t *testing.T) {
	m := longJournal(t, 1)
	before := m.disk.Files()
	if _, _, err := state.Open(badSectorFS{m.disk.Mount()}, identity, slog.New(slog.DiscardHandler)); !errors.Is(err, errTest) {
		t.Errorf("error %v, want that of the disk", err)
	}
	if !reflect.DeepEqual(m.disk.Files(), before) {
		t.Error("Open has changed files")
	}
}
