package hostmap

import "github.com/mapgossip/mapgossip/internal/field/schema"

// Ambiguities returns a warning for each kind of write that the agent cannot tell from something else
// in this map, and therefore does not replicate. byScan says that the map has no hooks.
func Ambiguities(m Map, byScan bool) (warnings []string) {
	t := m.Fields()
	if t == nil {
		return nil
	}
	value := &t.schema.Value
	// Initial bytes cannot be summed over CPUs or copies, because other hosts would start with the sum.
	initialShowsUse := t.keptShowsUse && value.HasInitial()
	if initialShowsUse && t.Map.Shape().CPUs > 1 {
		warnings = append(warnings, "a change of a 'local initial' field counts as a use only on the first CPU: "+
			"declare the last packet's time, or a plain 'local' field that each packet changes")
	}
	if initialShowsUse && len(m.Watched()) > 1 {
		warnings = append(warnings, "a 'local initial' field that differs between the inner maps looks like constant use, so its entry is never idle: "+
			"declare the last packet's time, or make the field plain 'local'")
	}
	if !t.anyCPU {
		return warnings
	}
	hasState := len(value.State(nil, t.zeros)) > 0
	mayRepeat := hasState && !value.HasKind(schema.Time) // A new element would have a new time.
	if byScan && mayRepeat && !m.Shape().IsArray() {
		warnings = append(warnings, "without hooks, a value of all zeros on some CPUs can look like an element that was deleted and inserted again, "+
			"and is then overwritten: let the program delete the element, or write another value than zero")
	}
	if value.HasLocalBits() {
		warnings = append(warnings, "a CPU that returns to its previous value in place looks like a late store of the local bits, "+
			"and is overwritten: give the local bits a struct member of their own")
	}
	if t.keepsLater && value.HasDeadline() {
		warnings = append(warnings, "with refresh or idle-timeout, the latest deadline of all CPUs counts, so an earlier one is not replicated: "+
			"let the program change another member with it")
	}
	return warnings
}
