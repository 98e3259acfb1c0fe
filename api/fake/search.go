package fake

import (
	"context"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// Search answers every query with the second of three pages, which has one entry.
func (f Node) Search(_ context.Context, mapName string, _ status.Query) (status.Page, error) {
	e := Entry()
	e.Kernel = nil
	return status.Page{Entries: []node.Entry{e}, Matches: 3, Offset: 1, Previous: e.Key, Next: e.Key}, f.known(mapName)
}
