package hostmap

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// In a per-CPU map, each CPU of the host has a value of its own for a key. The store, the disk and
// the other members have one value, so hosts with different numbers of CPUs can share the map. The
// agent writes that value for all CPUs. Package reconcile decides which value wins while the CPUs
// differ: see its copies_percpu.go.

// CheckPerCPU returns an error if the option percpu does not suit the type of the map.
func CheckPerCPU(o option.MapOptions, shape mapwatch.Shape) error {
	switch {
	case shape.IsPerCPU() && o.PerCPU == "":
		return fmt.Errorf("%w: in a map of type %s, each CPU has a value of its own: say what these are. percpu=%s: rules or settings, the same for all CPUs; percpu=%s: connections or the like, and what one CPU has is good for all; percpu=%s: counters",
			option.ErrConfig, shape.Type, option.PerCPUSame, option.PerCPUAny, option.PerCPUSum)
	case !shape.IsPerCPU() && o.Profile == "bpftrace":
		return fmt.Errorf("%w: profile bpftrace is for the per-CPU maps of count() and sum(); this one is of type %s, as for @x++ or @x = 1: write count() or sum() in the script", option.ErrConfig, shape.Type)
	case !shape.IsPerCPU() && o.PerCPU != "":
		return fmt.Errorf("%w: percpu=%s is for per-CPU maps; this one is of type %s: leave it out", option.ErrConfig, o.PerCPU, shape.Type)
	}
	return nil
}

// variants holds the distinct per-CPU values of an element. An element of a map that is not per-CPU
// has one variant.
type variants struct {
	values [][]byte // in host form
	of     []int    // for each CPU, an index into values
}

// read splits an element in host form into its variants. It may overwrite time and initial fields in element.
func (v *variants) read(m *Translated, element []byte) {
	v.values, v.of = v.values[:0], v.of[:0]
	shape := m.Map.Shape()
	for cpu := range max(shape.CPUs, 1) {
		value := shape.Slot(element, cpu)
		i := slices.IndexFunc(v.values, func(other []byte) bool { return m.areOneVariant(other, value) })
		if i < 0 {
			i, v.values = len(v.values), append(v.values, value)
		} else {
			m.schema.Value.TakeLaterTimes(v.values[i], value)
			m.schema.Value.TakeInitial(v.values[i], value)
		}
		v.of = append(v.of, i)
	}
}

// newestFirst sorts the values, which invalidates v.of. The first scan makes the first value of an
// element its entry, and that should be neither the zeros nor the old time of an idle CPU.
func (v *variants) newestFirst(m *Translated) {
	for i := 1; i < len(v.values); i++ {
		first, other := v.values[0], v.values[i]
		if m.isZero(first) || m.schema.Value.HasLaterTime(other, first) {
			v.values[0], v.values[i] = other, first
		}
	}
}

// areOneVariant reports whether two CPUs' values, in host form, count as the same. Local fields never
// matter. Times matter where each change of one CPU's time is a write, which the others must follow.
func (m *Translated) areOneVariant(a, b []byte) bool {
	value := &m.schema.Value
	switch {
	case !value.Alike(a, b):
		return false
	case !m.anyCPU:
		return true
	case m.keepsLater:
		return m.isZero(a) == m.isZero(b)
	}
	return !value.HasLaterTime(a, b) && !value.HasLaterTime(b, a)
}

// isZero reports whether one CPU's value, in host form, has only zeros outside its local fields.
func (m *Translated) isZero(value []byte) bool {
	return m.schema.Value.Alike(value, m.zeros) && !m.schema.Value.HasLaterTime(value, m.zeros)
}

// levelling returns what reconcile.Map.Levels says about the write of a key in shared form.
func (m *Translated) levelling(key []byte) func(cpu engine.Content) bool {
	if m.levels == nil {
		return nil
	}
	return m.levels(key)
}

// spare makes a write keep the whole value of each CPU that is not outdated. element is what the
// kernel holds. spare reports whether any CPU is left to write.
func (m *Translated) spare(write *mapwatch.Op, element []byte, outdated func(cpu engine.Content) bool) (writes bool) {
	shape := m.Map.Shape()
	for cpu := range shape.CPUs {
		if outdated(m.contentOf(write.Key, shape.Slot(element, cpu))) {
			writes = true
			continue
		}
		keep := shape.Slot(write.Keep, cpu)
		for i := range keep {
			keep[i] = 0xff
		}
	}
	return writes
}

// contentOf translates one CPU's value. The key and the value are in host form.
func (m *Translated) contentOf(key, value []byte) engine.Content {
	shared, _ := m.appendSharedValue(nil, key, value)
	if m.absent(shared) {
		return engine.Content{}
	}
	return engine.Content{Present: true, Value: shared}
}

func (m *Translated) Contents(key []byte) ([]engine.Content, error) {
	own, err := m.HostKey(key)
	// The key refers to an interface or table row that this host lacks, so no element has it.
	if err != nil {
		return []engine.Content{{}}, nil
	}
	element, err := m.Map.Lookup(own)
	if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
		return nil, err
	}
	return m.contents(own, element), nil
}

// contents translates the result of a lookup. The key (own) and the element are in host form. A nil element is absent.
func (m *Translated) contents(own, element []byte) []engine.Content {
	if element == nil || m.isPrivate(own, element, m.Host()) {
		return []engine.Content{{}}
	}
	var v variants
	v.read(m, element)
	different := make([]engine.Content, len(v.values))
	for i, value := range v.values {
		different[i] = m.contentOf(own, value)
	}
	if len(different) == 1 {
		if different[0].Present {
			m.addOtherCPUs(different[0].Value, element)
		}
		return different
	}
	cpus := make([]engine.Content, len(v.of))
	for cpu, i := range v.of {
		cpus[cpu] = different[i]
	}
	return cpus
}
