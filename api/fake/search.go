package fake

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/inspect"
	"github.com/mapgossip/mapgossip/node"
)

// Search answers every query with the second of three pages, which has one entry.
func (f Node) Search(_ context.Context, mapName string, _ inspect.Query) (inspect.Page, error) {
	e := Entry()
	e.Kernel = nil
	return inspect.Page{Entries: []node.Entry{e}, Matches: 3, Offset: 1, Previous: e.Key, Next: e.Key}, f.known(mapName)
}
