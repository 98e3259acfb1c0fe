package advisor

import (
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// HasUndeclaredGlobals reports whether c, whose target is a data section, may replicate a global
// variable by oversight: c makes no variable local, and some variable has no field.
func HasUndeclaredGlobals(kernel mapwatch.Kernel, c option.Parsed) bool {
	if c.HasLocalFields() || option.IsVouchedFor(c) {
		return false
	}
	m, err := kernel.Open(c.Target)
	if err != nil { // The status of the map reports this error.
		return true
	}
	defer m.Close()
	w, _ := newSamples(m, c.Types) // The agent reports a wrong types file when it binds the map.
	return !w.DeclaresValue(c.FieldList)
}
