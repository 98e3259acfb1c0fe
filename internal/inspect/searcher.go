package inspect

import "context"

// A Searcher selects a page of the entries of a named map, as Search does.
type Searcher interface {
	Search(ctx context.Context, mapName string, q Query) (Page, error)
}

// Searchable makes a type that embeds it known to SearcherOf. It has no exported method, so it adds
// nothing to the API of that type, which a release would freeze.
type Searchable struct{ maps sources }

// NewSearchable returns a Searchable that reads each map from the Source that open returns for its
// name.
func NewSearchable(open func(mapName string) Source) Searchable { return Searchable{open} }

func (s Searchable) searcher() Searcher { return s.maps }

// SearcherOf returns the Searcher of a value that embeds a Searchable at any depth, or that is a
// Searcher itself, as a fake is.
func SearcherOf(v any) (Searcher, bool) {
	if s, embeds := v.(interface{ searcher() Searcher }); embeds {
		return s.searcher(), true
	}
	s, is := v.(Searcher)
	return s, is
}

type sources func(mapName string) Source

func (open sources) Search(ctx context.Context, mapName string, q Query) (Page, error) {
	return Search(ctx, open(mapName), q)
}
