package state_test

import (
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

// TestFirstRelease: a program of the first release reads what it wrote to a snapshot and a journal.
func TestFirstRelease(t *testing.T) {
	disk, id, log := fakefs.New(), state.Identity{Node: "a", Cluster: "c"}, slog.New(slog.DiscardHandler)
	entry := func(key string, wall int64) crdt.Entry {
		return crdt.Entry{Key: []byte(key), Value: []byte{byte(wall)}, Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "a"}}
	}
	dir, _, err := state.Open(disk.Mount(), id, log)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := state.Open(disk.Mount(), id, log); !errors.Is(err, state.ErrLocked) {
		t.Errorf("a second Open: %v", err)
	}
	snapshot, err := dir.Begin()
	if err != nil {
		t.Fatal(err)
	}
	snapshot.Add("m", entry("waits in the snapshot", 1), true)
	dir.Append("m", entry("waits in the journal", 1), true)
	dir.Append("m", entry("settled", 1), false)
	dir.Settled()
	for wall := range int64(2 * state.MaxPriors) {
		dir.Append("m", entry("changes", 1+wall), false)
	}
	dir.Meta([]byte("meta"))
	if err := errors.Join(snapshot.Commit(), dir.Flush()); err != nil {
		t.Fatal(err)
	}
	disk.Kill()

	dir, saved, err := state.Open(disk.Mount(), id, log)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if string(saved.Meta) != "meta" || !slices.Equal(saved.Maps(), []string{"m"}) || saved.Len("m") != 4 {
		t.Errorf("meta %q, maps %q, %d keys", saved.Meta, saved.Maps(), saved.Len("m"))
	}
	got := make(map[string]state.SavedEntry)
	for e := range saved.Entries("m") {
		got[string(e.Key)] = e
	}
	if !got["waits in the snapshot"].Waiting || !got["waits in the journal"].Waiting || got["settled"].Waiting ||
		len(got["settled"].Priors) != 0 || len(got["changes"].Priors) != state.MaxPriors {
		t.Errorf("%+v", got)
	}
}
