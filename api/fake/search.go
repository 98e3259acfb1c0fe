package fake

import (
	"context"
	"encoding/hex"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// Search answers every query with the second of three pages, which has one entry.
func (f Node) Search(_ context.Context, mapName string, _ status.Query) (status.Page, error) {
	e := Entry()
	e.Kernel = nil
	return status.Page{Entries: []node.Entry{e}, Matches: 3, Offset: 1, Previous: e.Key, Next: e.Key}, f.known(mapName)
}

// Select has one entry and one tombstone. Of the query's filter, it applies only the keys.
func (f Node) Select(ctx context.Context, mapName string, q status.Query, fn func([]node.Entry) error) error {
	by, _, err := f.Layouts(ctx, mapName)
	if err != nil {
		return err
	}
	types := keytext.Types{Shape: mapwatch.Shape{KeyBytes: len(Entry().Key) / 2}, Key: by}
	keys, err := types.ParseKeys(q.Keys)
	if err != nil {
		return err
	}
	chunk := []node.Entry{Entry()}
	chunk[0].Kernel = nil
	if q.Tombstones {
		chunk = append(chunk, node.Entry{Map: "flows", Key: "00000001", Deleted: true, Node: "lb-1", Time: Now().Add(-time.Minute)})
	}
	return fn(slices.DeleteFunc(chunk, func(e node.Entry) bool {
		key, _ := hex.DecodeString(e.Key)
		return len(q.Keys) > 0 && !keys.Match(key)
	}))
}
