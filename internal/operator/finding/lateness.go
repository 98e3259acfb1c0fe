package finding

import (
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// LateScans returns the finding that the scans or the counts of a map have been late for some time.
func LateScans(mapName string, late time.Duration, hasCounters bool) status.Finding {
	what := "changes that no hook reports"
	if hasCounters {
		what = "counts"
	}
	return status.Finding{Code: status.CodeLateScans, Map: mapName,
		Evidence: fmt.Sprintf("map %s: %s are shared about %s late, because the agent lacks the CPU time for them", mapName, what, phrase.Rounded(late)),
		Remedy: "if the agent uses less than a quarter of a core, give it more CPU time; " +
			"otherwise share fewer elements, or declare as 'local' the counters that other hosts do not need"}
}
