package state_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/state"
)

func entryAt(wall int64, key, value string) crdt.Entry {
	e := crdt.Entry{Key: []byte(key), Value: []byte(value), Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "a"}}
	if value == "" {
		e.Value, e.Deleted = nil, true
	}
	return e
}

func reopen(t *testing.T, m *member) *state.Saved {
	t.Helper()
	if m.dir != nil {
		if err := m.dir.Close(); err != nil {
			t.Fatal(err)
		}
	}
	saved, err := m.open()
	if err != nil {
		t.Fatal(err)
	}
	return saved
}

func priorsOf(saved *state.Saved, key string) string {
	for e := range saved.Entries("m") {
		if string(e.Key) != key {
			continue
		}
		var words []string
		for _, p := range e.Priors {
			if p.Absent {
				words = append(words, "-")
			} else {
				words = append(words, string(p.Value))
			}
		}
		return string(e.Value) + " < " + strings.Join(words, " ")
	}
	return "no entry"
}

// TestPriors: priors are the entries that journals replaced since the snapshot.
func TestPriors(t *testing.T) {
	for _, test := range []struct{ snapshot, journal, want string }{
		{"", "1a", "a < -"},
		{"1a", "", "a < "},
		{"1a", "2b", "b < a"},
		{"1a", "2b 3c", "c < a b"},
		{"", "1a 2b", "b < - a"},
		{"1a", "2b 3a", "a < b"},
		{"1a", "2b 3a 4c", "c < b a"},
		{"1a", "2b 3b", "b < a"},
		{"1a", "2", " < a"},
		{"1a", "2 3b", "b < a -"},
		{"", "1 2b", "b < -"},
		{"", "1a 2", " < a"},
		{"3c", "2b 3c", "c < b"}, // the snapshot had a later entry than the first one of the journal
		{"1a", "2b 3c 4d 5e 6f", "f < b c d e"},
		{"", "2b 3c 4d 5e 6f", "f < b c d e"},
		{"1a", "2b 3c 4d 5e 6b", "b < a c d e"},
		{"1a", "2b 2b", "b < a"},
		{"5e", "2b", "e < b"},
		{"3", "2b 3", " < b"}, // likewise a tombstone
		{"3", "1a", "a < -"},  // the store had collected the tombstone, and then took an older entry
		{"1a", "3 ! 2b !", "b < "},
		{"", "3 1a 2", " < a"},
		{"", "3 0a", " < a"}, // without a time, it is a prior
		{"", "1a !", "a < "},
		{"1a", "2b !", "b < "},
		{"1a", "2b ! 3c", "c < b"},
		{"1a", "2b ! 3c !", "c < "},
	} {
		m := newMember(t)
		reopen(t, m)
		for _, word := range strings.Fields(test.snapshot) {
			m.dir.Append("m", entryAt(int64(word[0]-'0'), "k", word[1:]), state.Applied)
		}
		s, err := m.dir.Begin()
		if err != nil {
			t.Fatal(err)
		}
		for _, word := range strings.Fields(test.snapshot) {
			s.Add("m", entryAt(int64(word[0]-'0'), "k", word[1:]), state.Applied)
		}
		if err := s.Commit(); err != nil {
			t.Fatal(err)
		}
		for i, word := range strings.Fields(test.journal) {
			if word == "!" {
				m.dir.AllApplied()
				continue
			}
			m.dir.Append("m", entryAt(int64(word[0]-'0'), "k", word[1:]), state.Applied)
			if i == 1 {
				reopen(t, m) // priors come from all journals since the snapshot
			}
		}
		if got := priorsOf(reopen(t, m), "k"); got != test.want {
			t.Errorf("snapshot %q, journal %q: %q, want %q", test.snapshot, test.journal, got, test.want)
		}
	}
}

// TestOutlivedAgain: only the priors count that follow the last Outlived.
func TestOutlivedAgain(t *testing.T) {
	m := newMember(t)
	reopen(t, m)
	m.dir.Append("m", entryAt(2, "k", "b"), state.Outlived)
	m.dir.Append("m", entryAt(0, "k", "a"), state.Applied)
	m.dir.AllApplied()
	if got := priorsOf(reopen(t, m), "k"); got != "b < a" {
		t.Errorf("while the kernel has the older entry: %q", got)
	}
	m.dir.Append("m", entryAt(2, "k", "b"), state.Outlived)
	if got := priorsOf(reopen(t, m), "k"); got != "b < " {
		t.Errorf("after the write to the kernel: %q", got)
	}
}

func TestLastNoteCounts(t *testing.T) {
	m := newMember(t)
	reopen(t, m)
	keys := map[string]state.Note{"a": 3, "b": 0, "c": 2, "d": 1}
	var batch state.Batch
	for key, note := range keys {
		for _, name := range []string{"m", "other"} {
			m.dir.Append(name, entryAt(1, key, "v"), state.Applied.With(state.MaxNote-note))
			batch.Add(name, entryAt(1, key, "v"), state.Waiting.With(note))
		}
	}
	m.dir.AppendBatch(&batch)
	for _, from := range []string{"journal", "snapshot"} {
		saved := reopen(t, m)
		for _, name := range []string{"m", "other"} {
			for e := range saved.Entries(name) {
				if want := keys[string(e.Key)]; e.Note != want || e.Standing != state.Waiting || saved.Len(name) != len(keys) {
					t.Errorf("%s of %s: key %s has the note %d, want %d, and the standing %d", from, name, e.Key, e.Note, want, e.Standing)
				}
			}
		}
		s, err := m.dir.Begin()
		if err != nil {
			t.Fatal(err)
		}
		s.AddBatch(&batch)
		if err := s.Commit(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestWaiting: the last standing of an entry counts.
func TestWaiting(t *testing.T) {
	m := newMember(t)
	reopen(t, m)
	for i, standings := range [][2]state.Standing{{state.Applied, state.Waiting}, {state.Waiting, state.Applied}} {
		for _, standing := range standings {
			m.dir.Append("m", entryAt(1, fmt.Sprint("k", i), "v"), standing)
		}
	}
	if _, err := m.dir.Begin(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		for e := range reopen(t, m).Entries("m") {
			if want := string(e.Key) == "k0"; (e.Standing == state.Waiting) != want {
				t.Errorf("key %s: standing %v, waiting is %v", e.Key, e.Standing, want)
			}
		}
		s, err := m.dir.Begin()
		if err != nil {
			t.Fatal(err)
		}
		s.Add("m", entryAt(1, "k0", "v"), state.Waiting)
		s.Add("m", entryAt(1, "k1", "v"), state.Applied)
		if err := s.Commit(); err != nil {
			t.Fatal(err)
		}
	}
}
