package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// readSwitch returns the value of a parameter that is 0 or 1. For another value it answers 400, and ok is false.
func readSwitch(w http.ResponseWriter, r *http.Request, name string) (on, ok bool) {
	text := r.URL.Query().Get(name)
	on, err := strconv.ParseBool(text)
	if err != nil && text != "" {
		answer(w, http.StatusBadRequest, Error{fmt.Sprintf("%s=%s: want 0 or 1", name, text)})
		return false, false
	}
	return on, true
}

// types returns what converts the keys and values of a map to JSON values and back.
func (s *Server) types(ctx context.Context, mapName string) (*keytext.Types, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	key, value, err := s.node.Layouts(ctx, mapName)
	if err != nil {
		return nil, err
	}
	maps, err := s.node.Maps(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(maps, func(m node.MapStatus) bool { return m.Name == mapName })
	if i < 0 {
		return nil, fmt.Errorf("map %s: %w", mapName, node.ErrUnknownMap)
	}
	m := &maps[i]
	shape := mapwatch.Shape{Type: m.Type, KeyBytes: m.KeyBytes, ValueBytes: m.ValueBytes, MaxEntries: m.MaxEntries}
	types := &keytext.Types{Shape: shape, Key: key, Value: value}
	if declared := keytext.Declare(m.Key, m.ProfileKey); declared.Kind != "" && declared.Fits(&shape) == nil { // The Node, too, ignores a kind that does not fit.
		types.Declared = declared
	}
	return types, nil
}

// A form gives the entries of one answer the form that the request asks for. It is not safe for
// concurrent use.
type form struct {
	server *Server
	typed  bool
	dates  bool
	types  *keytext.Types // types is nil until the first typed entry.
}

// formOf reads the parameters typed and times, or answers 400 and returns nil.
func (s *Server) formOf(w http.ResponseWriter, r *http.Request) *form {
	typed, ok := readSwitch(w, r, "typed")
	if !ok {
		return nil
	}
	times := r.URL.Query().Get("times")
	if times != "" && (times != "rfc3339" || !typed) {
		answer(w, http.StatusBadRequest, Error{fmt.Sprintf("times=%s: want times=rfc3339 together with typed=1", times)})
		return nil
	}
	return &form{server: s, typed: typed, dates: times != ""}
}

// follow loads the types by which e was printed. They can change during a stream, because a watch
// may begin before the kernel map exists, and outlives its replacement.
func (f *form) follow(ctx context.Context, e *node.Entry) error {
	if f.types != nil && inspect.HasTypes(f.types, e) {
		return nil
	}
	types, err := f.server.types(ctx, e.Map)
	if err != nil {
		return err
	}
	types.Dates = f.dates
	f.types = types
	return nil
}

// entry returns e itself, or its typed form.
func (f *form) entry(ctx context.Context, e *node.Entry) (any, error) {
	if !f.typed {
		return e, nil
	}
	if err := f.follow(ctx, e); err != nil {
		return nil, err
	}
	return inspect.Typed(f.types, e), nil
}

// change returns c itself, or its typed form.
func (f *form) change(ctx context.Context, c *node.Change) (any, error) {
	if !f.typed {
		return c, nil
	}
	if err := f.follow(ctx, &c.Entry); err != nil {
		return nil, err
	}
	return inspect.TypedChangeOf(f.types, c), nil
}

// difference returns d itself, or its typed form.
func (f *form) difference(ctx context.Context, d *node.Difference) (any, error) {
	if !f.typed {
		return d, nil
	}
	if err := f.follow(ctx, cmp.Or(d.Here, d.There)); err != nil {
		return nil, err
	}
	return inspect.TypedDifferenceOf(f.types, d), nil
}

// page returns p itself, or its typed form.
func (f *form) page(ctx context.Context, p *status.Page) (any, error) {
	if !f.typed {
		return p, nil
	}
	entries, err := f.typedEntries(ctx, p.Entries)
	return inspect.TypedPage{Entries: entries, Matches: p.Matches, Offset: p.Offset, Previous: p.Previous, Next: p.Next}, err
}

func (f *form) typedEntries(ctx context.Context, entries []node.Entry) ([]inspect.TypedEntry, error) {
	typed := make([]inspect.TypedEntry, len(entries))
	for i := range entries {
		if err := f.follow(ctx, &entries[i]); err != nil {
			return nil, err
		}
		typed[i] = inspect.Typed(f.types, &entries[i])
	}
	return typed, nil
}

// sendEntries sends the entries of a map that match q.
func (f *form) sendEntries(ctx context.Context, mapName string, q status.Query, send func(any) error) error {
	return f.server.node.Select(ctx, mapName, q, func(chunk []node.Entry) error {
		for i := range chunk {
			e, err := f.entry(ctx, &chunk[i])
			if err == nil {
				err = send(e)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
