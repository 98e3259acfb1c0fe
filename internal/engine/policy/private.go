package policy

import (
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// With the option only, a recorded delete may concern an element that is not replicated. So its key is
// looked up before the delete counts.
func privatePolicy() engine.Policy {
	return engine.Policy{Judge: func(s *engine.Sighting) {
		if s.Source == engine.FromRecord && s.Record.Kind == mapwatch.Deleted && s.Holds != engine.HoldsKnown {
			s.Holds = engine.HoldsUnread
		}
	}}
}
