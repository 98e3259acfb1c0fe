package convert

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/internal/field/outline"
)

// Hash maps and arrays find an element by its whole key, and their entries have one value for all
// CPUs. So an entry means the same in each of them, provided that the new map can hold it. A trie
// matches prefixes instead. The flags of a map are no part of its layout.

func (l Layout) shape() bpfmap.Shape { return bpfmap.Shape{Type: l.MapType} }

func (l Layout) matchesWholeKeys() bool {
	return slices.Contains([]string{bpfmap.TypeHash, bpfmap.TypeRHash, bpfmap.TypePerCPUHash}, l.MapType) || l.shape().Evicts() || l.shape().IsArray()
}

// checkMapTypes returns an error if the entries would mean something else in the new type of map.
func checkMapTypes(from, to Layout) error {
	switch {
	case from.MapType == to.MapType, from.matchesWholeKeys() && to.matchesWholeKeys():
		return nil
	case from.MapType == "":
		return errors.New("the type of the former map is unknown")
	}
	return fmt.Errorf("the map was of type %s, and is of type %s now, in which a key means something else", from.MapType, to.MapType)
}

// changesOnlyMapType reports whether each byte keeps its place and meaning, as far as that is known.
func changesOnlyMapType(from, to Layout) bool {
	sameBytes := from.KeyBytes == to.KeyBytes && from.ValueBytes == to.ValueBytes && from.Fields == to.Fields
	if from.MapType == to.MapType || !sameBytes {
		return false
	}
	if from.Types != "" {
		return from.Types == to.Types
	}
	// A state directory can have the outline of a map without its types.
	canCompare := from.Outline == "" || to.Types != ""
	return canCompare && outline.Change(from.Outline, to.Outline) == ""
}

// capacity is what the new type of map demands of the entries, beyond what the old type did.
type capacity struct {
	indexes int // indexes is the length of an array that was none before, or 0.
	entries int // entries is the size of a map that has stopped evicting, or 0.
}

func capacityOf(from, to Layout) (c capacity) {
	if to.shape().IsArray() && !from.shape().IsArray() {
		c.indexes = to.MaxEntries
	}
	if from.shape().Evicts() && !to.shape().Evicts() {
		c.entries = to.MaxEntries
	}
	return c
}

// CheckKey returns a clause if the new map can have no element with this key.
func (p *Plan) CheckKey(key []byte) error {
	if p.capacity.indexes == 0 {
		return nil
	}
	if len(key) != 4 || int64(binary.NativeEndian.Uint32(key)) >= int64(p.capacity.indexes) {
		return fmt.Errorf("the key is no index of the new array, which has %d elements", p.capacity.indexes)
	}
	return nil
}

// CheckCount returns a clause if this many entries are too many for the new map. The store of an LRU
// map also has evicted entries, which would leave programs no space in a map that evicts nothing.
func (p *Plan) CheckCount(entries int) error {
	if p.capacity.entries > 0 && entries > p.capacity.entries {
		return fmt.Errorf("the LRU map had %d entries, with the evicted ones, and the new map has space for %d", entries, p.capacity.entries)
	}
	return nil
}
