package state

import (
	"bytes"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
)

// A Batch leaves the same bytes in journals and snapshots as one call for each record does.
func TestBatchWritesWhatSingleCallsWrite(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	open := func() *Dir {
		d, _, err := Open(OS(t.TempDir()), Identity{Node: "a"}, slog.New(slog.DiscardHandler))
		must(err)
		t.Cleanup(func() { must(d.Close()) })
		return d
	}
	files := func(d *Dir) map[string][]byte {
		names, err := d.fs.List()
		must(err, d.Flush())
		all := map[string][]byte{}
		for _, name := range names {
			all[name], err = d.fs.ReadFile(name)
			must(err)
		}
		return all
	}
	random := rand.New(rand.NewPCG(1, 2))
	addEntry := func(to ...func(string, crdt.Entry, Standing)) {
		name, standing := "abc"[:random.IntN(4)], Standing(random.IntN(3))
		e := crdt.Entry{Key: []byte{byte(random.Int())}, Value: make([]byte, random.IntN(200)), Version: crdt.Version{Member: "a"}}
		for _, add := range to {
			add(name, e, standing)
		}
		clear(e.Key) // The Batch must have a copy.
	}

	single, batched := open(), open()
	var b Batch
	for generation := range 3 {
		for i := range 200 {
			switch random.IntN(10) {
			case 0:
				single.AllApplied()
				b.AllApplied()
			case 1:
				single.Meta([]byte{byte(i)})
				b.Meta([]byte{byte(i)})
			default:
				addEntry(single.Append, b.Add)
			}
			if i%20 == 19 {
				batched.AppendBatch(&b)
				b.Reset()
			}
		}
		if !maps.EqualFunc(files(single), files(batched), bytes.Equal) {
			t.Fatalf("the files differ after %d snapshots", generation)
		}
		one, err := single.Begin()
		must(err)
		other, err := batched.Begin()
		must(err)
		for range 50 {
			addEntry(one.Add, b.Add)
		}
		other.AddBatch(&b)
		b.Reset()
		must(one.Commit(), other.Commit())
	}
}
