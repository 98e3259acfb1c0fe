package hostmap

import (
	"fmt"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ShapeText describes a map's type, ID and sizes in one line.
func ShapeText(m mapwatch.Shape) string {
	cpus := ""
	if m.CPUs > 0 {
		cpus = fmt.Sprintf(" for each of %d CPUs", m.CPUs)
	}
	return fmt.Sprintf("%s, id %d, key %s, value %s%s, at most %s", m.Type, m.ID, phrase.Count(m.KeyBytes, "byte"), phrase.Count(m.ValueBytes, "byte"), cpus,
		phrase.Agree(m.MaxEntries, "entry", "entries"))
}
