package state_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

// newStasher returns a member that has one entry on its disk, and a second one only in its Tail.
func newStasher(t *testing.T) *member {
	m := newMember(t)
	m.tail = make(state.Tail, state.TailBytes)
	reopen(t, m)
	m.append("m", "k1", "v1", false)
	err := m.write()
	ops := m.disk.Ops()
	m.append("m", "k2", "v2", false)
	if err := errors.Join(err, m.flush()); err != nil || m.disk.Ops() != ops {
		t.Fatalf("the stash took %d operations on the disk: %v", m.disk.Ops()-ops, err)
	}
	return m
}

func TestOpenNoticesAMissingTail(t *testing.T) {
	startWithoutTail := func(m *member) {
		if _, _, err := state.Open(m.disk.Mount(), identity, slog.New(slog.DiscardHandler)); err != nil {
			m.t.Fatal(err)
		}
		m.disk.Kill()
	}
	for name, test := range map[string]struct {
		meanwhile func(*member)
		entries   int
		whole     bool
	}{
		"kept":                     {func(*member) {}, 2, true},
		"new":                      {func(m *member) { clear(m.tail) }, 1, false},
		"garbage":                  {func(m *member) { copy(m.tail[8:], bytes.Repeat([]byte{0xff}, 64)) }, 1, false},
		"passed over":              {startWithoutTail, 1, false},
		"empty and passed over":    {func(m *member) { m.open(); m.disk.Kill(); startWithoutTail(m) }, 2, false},
		"directory emptied":        {func(m *member) { m.disk = fakefs.New() }, 0, true},
		"directory has begun anew": {func(m *member) { m.disk = fakefs.New(); startWithoutTail(m) }, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newStasher(t)
			m.disk.Kill()
			test.meanwhile(m)
			saved, err := m.open()
			if err != nil || saved.Len("m") != test.entries || m.whole != test.whole {
				t.Errorf("loaded %v, whole: %t, %v", pictureOf(saved), m.whole, err)
			}
		})
	}
}

// TestTailOutlastsAFailedRepair: a read-only disk keeps the old journal, which still needs the Tail.
func TestTailOutlastsAFailedRepair(t *testing.T) {
	m := newStasher(t)
	writes := []fakefs.Op{fakefs.Create, fakefs.Write, fakefs.Remove}
	m.disk.Fail(syscall.EROFS, writes...)
	if m.write() == nil || m.begin() == nil || m.dir.Stash(new(state.Batch)) {
		t.Fatal("a read-only directory saves records")
	}
	m.disk.Kill()
	m.disk.Fail(nil, writes...)
	if saved, err := m.open(); err != nil || saved.Len("m") != 2 || !m.whole {
		t.Errorf("loaded %v, whole: %t, %v", pictureOf(saved), m.whole, err)
	}
}

// TestStashFillsTheTail uses the longest frames that a Batch can have: each entry names its map four times.
func TestStashFillsTheTail(t *testing.T) {
	m := newStasher(t)
	stashed := 0
	for ; ; stashed++ {
		var b state.Batch
		b.Add(strings.Repeat("n", 200+stashed), entryAt(1, "k", "v"), state.Applied.With(state.MaxNote))
		if !m.dir.Stash(&b) {
			break
		}
	}
	m.disk.Kill()
	if saved, err := m.open(); err != nil || stashed == 0 || len(saved.Maps()) != 1+stashed {
		t.Errorf("stashed %d maps, loaded %d: %v", stashed, len(saved.Maps())-1, err)
	}
}
