package fake

import (
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Describe implements mapwatch.Kernel. The maps have no BTF, so a name such as lb.bss says which
// ones hold global variables.
func (k *Kernel) Describe(target string) (mapwatch.Description, error) {
	parsed, err := mapwatch.ParseTarget(target)
	if err != nil {
		return mapwatch.Description{}, fmt.Errorf("describe map: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	m, err := k.findLocked(parsed)
	if err != nil {
		return mapwatch.Description{}, fmt.Errorf("describe map %s: %w", target, err)
	}
	return mapwatch.Description{ID: m.shape.ID, Globals: m.shape.NamedLikeGlobals(), Frozen: m.faults.frozen}, nil
}

// Move renames a pin, as mv does. What was at the other path loses it.
func (k *Kernel) Move(from, to string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if m := k.maps[from]; m != nil {
		delete(k.maps, from)
		delete(k.others, to)
		k.maps[to] = m
	}
}
