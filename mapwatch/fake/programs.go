package fake

import (
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Programs implements mapwatch.Kernel. One program uses all maps, but for those of which Unload was
// called.
func (k *Kernel) Programs() ([]mapwatch.Program, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := mapwatch.Program{ID: 1 + k.reloads, Name: "balancer"}
	for _, m := range k.maps {
		if !k.unloaded[m.shape.Target] {
			p.Maps = append(p.Maps, mapwatch.ProgramMap{ID: m.shape.ID, Type: m.shape.Type, Name: m.shape.Name, KeyBytes: m.shape.KeyBytes, ValueBytes: m.shape.ValueBytes})
		}
	}
	for _, id := range k.outerIDs {
		p.Maps = append(p.Maps, mapwatch.ProgramMap{ID: id, Type: "array_of_maps"})
	}
	return []mapwatch.Program{p}, nil
}

// Callees fails with mapwatch.ErrNotFound, because this kernel has no prog_array.
func (k *Kernel) Callees(array uint32) ([]uint32, error) {
	return nil, fmt.Errorf("open prog_array id:%d: %w", array, mapwatch.ErrNotFound)
}

// Unload ends the program that uses the map at a path. The map stays pinned.
func (k *Kernel) Unload(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unloaded[path] = true
}
