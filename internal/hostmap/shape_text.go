package hostmap

import (
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// ShapeText describes a map's type, ID and sizes in one line.
func ShapeText(m mapwatch.Shape) string {
	cpus := ""
	if m.CPUs > 0 {
		cpus = fmt.Sprintf(" for each of %d CPUs", m.CPUs)
	}
	return fmt.Sprintf("%s, id %d, key %d bytes, value %d bytes%s, at most %d entries", m.Type, m.ID, m.KeyBytes, m.ValueBytes, cpus, m.MaxEntries)
}
