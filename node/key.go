package node

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// ParseKey returns the key that a text stands for. It reads Entry.Key, Entry.KeyText, and the forms
// that 'mapgossip get --help' lists. Of several keys, it returns the one that the map has. If the
// text leaves out fields, that is the key in which they are zero, or else the only one that has the
// others.
//
// Errors: ErrUnknownMap, ErrKey with what is expected or with the keys that it can be, ErrStopped,
// or the cause of the end of ctx.
func (n *Node) ParseKey(ctx context.Context, mapName, text string) ([]byte, error) {
	var shape mapwatch.Shape
	var kernel hostmap.Map
	var declared keytext.Declaration
	if err := n.maps.withMap(ctx, mapName, func(b *binding) error {
		shape, kernel, declared = b.HostShape(), b.Kernel, b.DeclaredKey()
		return nil
	}); err != nil {
		return nil, err
	}
	var by layout.Layout
	if kernel != nil {
		by, _ = hostmap.DeclaredLayouts(kernel)
	}
	has := func(key []byte) (bool, error) {
		_, err := n.Entry(ctx, mapName, key)
		if errors.Is(err, ErrUnknownKey) {
			return false, nil
		}
		return err == nil, err
	}
	each := func(visit func(key []byte) error) error {
		return n.Select(ctx, mapName, status.Query{Keys: []string{text}}, func(some []Entry) error {
			for _, e := range some {
				key, _ := hex.DecodeString(e.Key) // Select wrote it
				if err := visit(key); err != nil {
					return err
				}
			}
			return nil
		})
	}
	var key []byte
	keys, err := declared.Parse(text, shape, by)
	if err == nil {
		key, err = keys.Resolve(has, each)
	}
	if err != nil {
		return nil, fmt.Errorf("key %q of map %s: %w", keytext.Shorten(text), mapName, err)
	}
	return key, nil
}
