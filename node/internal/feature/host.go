package feature

import (
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sched/alarm"
	"github.com/mapgossip/mapgossip/internal/sched/cputime"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
)

// Host is what every feature sees of the Node. Only the event loop may call Confine, Widen, Maps,
// Targets and Wall.
type Host struct {
	Self string // Self is this member's node ID.
	Loop *loop.Loop
	Log  *slog.Logger
	// Board takes the warnings that last. It drops those about a map when the map is removed.
	Board *finding.Board

	// Confine says that the present iteration of the event loop changes only these maps and those
	// that are linked with them. The iteration then ends without a visit of the others. Several
	// calls add up.
	Confine func(...*Map)
	// Widen makes the present iteration of the event loop save, send and apply the changes of all
	// maps, even after Confine. A hook that was called for one map must call Widen if it changes a
	// map that is not linked with that map.
	Widen func()

	Maps func() []*Map // Maps returns the maps whose layout is known, including those that are Leaving.
	// Targets returns the options of all maps that this member should replicate, even if a kernel
	// map does not exist yet.
	Targets func() option.Set
	Filled  func(name string) bool // Filled reports whether the initial sync of the named map is done.
	Now     func() int64           // Now reads the boot clock.
	Wall    func(boot int64) int64 // Wall converts a boot time to wall time, which the versions of entries use.

	Stopwatch cputime.Stopwatch  // Stopwatch measures the work that a budget counts.
	NewAlarm  func() alarm.Alarm // NewAlarm returns a timer for work that comes many times a second.
}

// These constants set the pace of the event loop. Features size their own work by them.
const (
	Tick = time.Second // Tick is the time between two rounds of housekeeping.
	// SettleTick is the time between two rounds of lookups while keys are unsettled, that is, while
	// their value is uncertain.
	SettleTick = 2 * time.Millisecond

	// MergeLimit is how many remote entries one iteration merges. More would leave the CPU's cache
	// before they are written.
	MergeLimit = 512
	// LookupLimit is how many keys of a map one iteration looks up.
	LookupLimit = 1024
)

// TombstoneLimit returns how many tombstones a map of that size keeps for members that are absent.
func TombstoneLimit(maxEntries int) int { return max(64<<10, 2*maxEntries) }
