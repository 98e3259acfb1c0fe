package fake

import (
	"cmp"
	"fmt"
	"path"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Programs implements mapwatch.Kernel. One program uses all maps, but for those of which Unload was
// called.
func (k *Kernel) Programs() ([]mapwatch.Program, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := mapwatch.Program{ID: 1 + k.reloads, Name: "balancer"}
	for _, m := range k.aliveLocked() {
		if k.isUsedLocked(m) {
			p.Maps = append(p.Maps, mapwatch.ProgramMap{ID: m.shape.ID, Type: m.shape.Type, Name: m.shape.Name, KeyBytes: m.shape.KeyBytes, ValueBytes: m.shape.ValueBytes})
		}
	}
	for _, id := range k.outerIDs {
		p.Maps = append(p.Maps, mapwatch.ProgramMap{ID: id, Type: "array_of_maps"})
	}
	return []mapwatch.Program{p}, nil
}

// isUsedLocked reports whether the program uses m.
func (k *Kernel) isUsedLocked(m *Map) bool {
	for _, attached := range k.devices {
		if slices.Contains(attached, m) {
			return true
		}
	}
	for _, pinned := range k.maps {
		if pinned == m {
			return !k.unloaded[m.shape.Target]
		}
	}
	return false
}

// Namesakes implements mapwatch.Kernel. An outer map has the name of its pin.
func (k *Kernel) Namesakes(name string) (namesakes []mapwatch.Namesake, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range k.aliveLocked() {
		if m.shape.Name == name {
			namesakes = append(namesakes, mapwatch.Namesake{ID: m.shape.ID, Used: k.isUsedLocked(m)})
		}
	}
	for pin, id := range k.outerIDs {
		if path.Base(pin) == name {
			namesakes = append(namesakes, mapwatch.Namesake{ID: id, Used: true})
		}
	}
	slices.SortFunc(namesakes, func(a, b mapwatch.Namesake) int { return cmp.Compare(a.ID, b.ID) })
	return namesakes, nil
}

// Attach replaces the programs on a network interface by one that uses these maps.
func (k *Kernel) Attach(device string, maps ...*Map) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.devices[device] = slices.Clone(maps)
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
