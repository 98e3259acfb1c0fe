package fake

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
)

// SetUses sets what the one loaded program does with the elements of m. The Map of a Use may be 0.
func (m *Map) SetUses(uses ...code.Use) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.k.reloads++
	m.k.uses = slices.DeleteFunc(m.k.uses, func(u code.Use) bool { return u.Map == m.shape.ID })
	for _, u := range uses {
		u.Map = m.shape.ID
		m.k.uses = append(m.k.uses, u)
	}
}

// Uses implements mapwatch.Kernel.
func (k *Kernel) Uses(_ context.Context, maps []uint32) ([]code.Use, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !slices.ContainsFunc(k.uses, func(u code.Use) bool { return slices.Contains(maps, u.Map) }) {
		return nil, nil
	}
	return slices.Clone(k.uses), nil
}
