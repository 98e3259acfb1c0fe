package hostmap

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// In a per-CPU map, each CPU of the host has a value of its own for a key. The store, the disk and
// the other members have one value, so hosts with different numbers of CPUs can share the map. The
// agent writes that value for all CPUs. Package reconcile decides which value wins while the CPUs
// differ: see its percpu.go.

// CheckPerCPU returns an error if the option percpu does not suit the type of the map.
func CheckPerCPU(o option.MapOptions, shape mapwatch.Shape) error {
	switch {
	case shape.IsPerCPU() && o.PerCPU == "":
		return fmt.Errorf("%w: in a map of type %s, each CPU has a value of its own: say what these are. percpu=%s: rules or settings, the same for all CPUs; percpu=%s: connections or the like, and what one CPU has is good for all; percpu=%s: counters",
			option.ErrConfig, shape.Type, option.PerCPUSame, option.PerCPUAny, option.PerCPUSum)
	case !shape.IsPerCPU() && o.PerCPU != "":
		return fmt.Errorf("%w: percpu=%s is for per-CPU maps; this one is of type %s: leave it out", option.ErrConfig, o.PerCPU, shape.Type)
	}
	return nil
}

// variants holds the distinct per-CPU values of an element. Values that differ only in time and local fields are merged into one,
// with the latest times. An element of a map that is not per-CPU has one variant.
type variants struct {
	values [][]byte // in host form
	of     []int    // for each CPU, an index into values
}

// read splits an element in host form into its variants. It may overwrite time fields in element.
func (v *variants) read(m *Translated, element []byte) {
	v.values, v.of = v.values[:0], v.of[:0]
	shape := m.Map.Shape()
	for cpu := range max(shape.CPUs, 1) {
		value := shape.Slot(element, cpu)
		i := slices.IndexFunc(v.values, func(other []byte) bool { return m.schema.Value.Alike(other, value) })
		if i < 0 {
			i, v.values = len(v.values), append(v.values, value)
		} else {
			m.schema.Value.KeepLater(v.values[i], value, nil, m.view.Now().UnixNano(), m.view.Host(), nil)
		}
		v.of = append(v.of, i)
	}
}

func (m *Translated) Contents(key []byte) ([]reconcile.Content, error) {
	own, err := m.HostKey(key)
	// The key refers to an interface or table row that this host lacks, so no element has it.
	if err != nil {
		return []reconcile.Content{{}}, nil
	}
	element, err := m.Map.Lookup(own)
	if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
		return nil, err
	}
	return m.contents(own, element), nil
}

// contents translates the result of a lookup. The key (own) and the element are in host form. A nil element is absent.
func (m *Translated) contents(own, element []byte) []reconcile.Content {
	if element == nil || m.isPrivate(own, element, m.Host()) {
		return []reconcile.Content{{}}
	}
	var v variants
	v.read(m, element)
	different := make([]reconcile.Content, len(v.values))
	for i, value := range v.values {
		if value, _ = m.appendSharedValue(nil, own, value); !m.absent(value) {
			different[i] = reconcile.Content{Present: true, Value: value}
		}
	}
	if len(different) == 1 {
		if different[0].Present {
			m.addOtherCPUs(different[0].Value, element)
		}
		return different
	}
	cpus := make([]reconcile.Content, len(v.of))
	for cpu, i := range v.of {
		cpus[cpu] = different[i]
	}
	return cpus
}
