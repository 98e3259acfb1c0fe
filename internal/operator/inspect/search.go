package inspect

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// Search reads all entries of a map, as Entries does, but formats only those of the page. So it
// needs no index, and its memory does not grow with the map. If the text is no filter for the map,
// the error wraps keytext.ErrKey.
func Search(ctx context.Context, from Source, q status.Query) (status.Page, error) {
	l, err := newListing(ctx, from, q)
	if err != nil {
		return status.Page{}, err
	}
	q.Limit = max(1, min(q.Limit, chunkBytes/(l.shared.KeyBytes+l.shared.ValueBytes)))
	s := selection{query: q, compare: keyOrder(l.host, l.declared, l.key)}
	err = l.each(ctx, func(matches []policy.Copy) error {
		for i := range matches {
			s.add(&matches[i])
		}
		return nil
	})
	if err != nil {
		return status.Page{}, err
	}
	return s.page(&l.printer), nil
}

// keyOrder returns the order in which people expect keys: numbers by their value, and prefixes by
// their address. The function accepts keys of any length, because a cursor comes from outside.
func keyOrder(shape mapwatch.Shape, declared keytext.Declaration, by layout.Layout) func(a, b []byte) int {
	const lengthBytes = 4 // The key of an LPM trie begins with the length of its prefix.
	isNumber := declared.Kind == keytext.IPv4HostOrder || declared.Kind == keytext.PortHostOrder ||
		declared.Kind == "" && (shape.IsArray() || by.Kind == layout.Int && !by.Reversed)
	number := layout.Layout{Kind: layout.Int, Bytes: shape.KeyBytes}
	return func(a, b []byte) int {
		switch {
		case len(a) != shape.KeyBytes || len(b) != shape.KeyBytes:
		case shape.Type == mapwatch.TypeLPMTrie:
			return cmp.Or(bytes.Compare(a[lengthBytes:], b[lengthBytes:]), cmp.Compare(binary.NativeEndian.Uint32(a), binary.NativeEndian.Uint32(b)))
		case isNumber:
			return cmp.Compare(number.Load(a), number.Load(b))
		}
		return bytes.Compare(a, b)
	}
}

// selection counts matches, and keeps those that are nearest to the cursor of a query.
type selection struct {
	query   status.Query
	compare func(a, b []byte) int

	matches int
	behind  int           // behind counts the matches on the other side of the cursor, which belong to pages already seen.
	nearest []policy.Copy // nearest has copies of the page's candidates, fewer than twice Query.Limit.
	bound   []byte        // Keys beyond bound cannot be on the page. It is nil until a page is full.
}

// toward compares two keys in the direction of the query.
func (s *selection) toward(a, b []byte) int {
	if s.query.Backward {
		a, b = b, a
	}
	return s.compare(a, b)
}

func (s *selection) add(c *policy.Copy) {
	s.matches++
	switch {
	case len(s.query.Cursor) > 0 && s.toward(c.Key, s.query.Cursor) <= 0:
		s.behind++
	case s.bound == nil || s.toward(c.Key, s.bound) < 0:
		kept := *c
		kept.Key, kept.Value = bytes.Clone(c.Key), bytes.Clone(c.Value)
		s.nearest = append(s.nearest, kept)
		if len(s.nearest) >= 2*s.query.Limit {
			s.trim()
		}
	}
}

// trim sorts the nearest matches, and drops those that do not fit on the page.
func (s *selection) trim() {
	slices.SortFunc(s.nearest, func(a, b policy.Copy) int { return s.toward(a.Key, b.Key) })
	if limit := s.query.Limit; len(s.nearest) >= limit {
		s.nearest, s.bound = s.nearest[:limit], s.nearest[limit-1].Key
	}
}

func (s *selection) page(p *printer) status.Page {
	s.trim()
	page := status.Page{Entries: make([]status.Entry, len(s.nearest)), Matches: s.matches, Offset: s.behind}
	if s.query.Backward {
		slices.Reverse(s.nearest)
		page.Offset = s.matches - s.behind - len(s.nearest)
	}
	for i, c := range s.nearest {
		page.Entries[i] = p.listed(c)
	}
	if n := len(s.nearest); n > 0 {
		if page.Offset > 0 {
			page.Previous = hex.EncodeToString(s.nearest[0].Key)
		}
		if page.Offset+n < page.Matches {
			page.Next = hex.EncodeToString(s.nearest[n-1].Key)
		}
	}
	return page
}
