package option

import (
	"fmt"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// HostTypes returns the key and value types of a kernel map, from the object file m.Types if set,
// or else from the kernel.
func HostTypes(m MapConfig, of mapwatch.Map) (key, value schema.Type, err error) {
	shape := of.Shape()
	key.Bytes = shape.KeyBytes
	value.Bytes = shape.ValueBytes
	if m.Types != "" {
		key.Layout, value.Layout, err = FileTypes(m.Types, shape)
	} else {
		key.Layout, value.Layout = of.Layouts()
	}
	return key, value, err
}

// FileTypes returns the types that an object file has for a map.
func FileTypes(file string, shape mapwatch.Shape) (key, value layout.Layout, err error) {
	key, value, err = mapwatch.FileLayouts(file, shape.Name)
	if err == nil && (key.Known() && key.Bytes != shape.KeyBytes || value.Known() && value.Bytes != shape.ValueBytes) {
		err = fmt.Errorf("map %s of %s has keys of %d and values of %d bytes, and this one %d and %d: name the file that the map was loaded from",
			shape.Name, file, key.Bytes, value.Bytes, shape.KeyBytes, shape.ValueBytes)
	}
	return key, value, err
}

// HasPlainKeys reports whether a map has arbitrary keys, unlike an array (indexes) or an LPM trie
// (prefixes).
func HasPlainKeys(s mapwatch.Shape) bool { return !s.IsArray() && s.Type != mapwatch.TypeLPMTrie }

// CanBeInner reports whether inner maps of this type can be replicated with a target OUTER/*.
func CanBeInner(mapType string) bool {
	return mapType == mapwatch.TypeHash || mapType == mapwatch.TypeLRUHash
}
