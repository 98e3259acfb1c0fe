package node

import (
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/internal/text/private"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/detect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// announcement says whether a map has been offered to the other members.
type announcement uint8

const (
	knownFromStart announcement = iota // gossip.Config.Maps had it
	unannounced                        // the kernel map came later
	announcing                         // gossip.Cluster.Add is running
	announcedLate                      // gossip.Cluster.Add has returned
	withdrawn                          // no member has the map any more, see followPins
)

// binding is one configured map, with the kernel map that its target leads to. Features see only its feature.Map.
// Only the event loop uses a binding. A configured map of unknown type and sizes is an absentMap instead.
type binding struct {
	feature.Map
	ledgerState
	capacity     hostmap.Capacity // see binder.measure
	fields       string           // as hostmap.Translated.String describes them
	outline      string           // of the latest kernel map, see package outline
	announcement announcement
	// since is the wall time at which this map replaced one with another type, key size, value size or fields, or 0 if it
	// replaced none.
	since int64
	next  hostmap.Map // while leaving or converting: the kernel map that is opened next; may be nil
	// staleBy is the ID of the kernel map that programs use instead of the replicated one, or 0. See stalePins.
	staleBy uint32
	// forgotten means that the log has warned that other members collected tombstones which this agent missed.
	forgotten bool
	// resumed means that the map's entries were restored from the state directory.
	resumed bool
	frozen  bool // the kernel map takes no writes from agents
	// moving is set while elements are rewritten because this host's interface indexes or table rows were renumbered. Neither
	// the old nor the new numbering fits all elements meanwhile.
	moving      bool
	refusal     error  // why the cluster refused the map when it was announced; nil: it did not
	gone        error  // why the target does not lead to the kernel map; nil: it does
	loggedError string // the latest error in the log, without digits
	loggedRow   string // the latest missing row in the log
	nextRowLog  int64  // the boot time before which no further row is logged
	retryAt     int64  // retryAt is the boot time before which the target is not opened again.
	forgotAt    int64  // forgotAt is the boot time at which the history of quiet keys was last released (reconcile.Map.Forget).
	// was describes the past from which the map has begun. It is nil once the first scan is over.
	was *mapMeta
	// source is the past that the state directory describes instead of this binding, until it has all
	// that a conversion has made of that past. It may be nil.
	source   *past
	released bool // A reload has taken the map out of the configuration.
	writing  bool // Saved entries are on their way to the kernel map.
	// wasStandby means that the past had the same kernel map, and was on standby for it. A standby's
	// kernel map need not match the store, so it counts as a new one.
	wasStandby bool
	// refills is set if it is normal that the kernel map lacks the saved entries, so that writing them needs no warning. That is so
	// after a reboot, and if the host was a standby in the last run. It is cleared when a loader replaces the kernel map.
	refills bool

	sides      sides       // sides is zero without the option convert.
	conversion *conversion // conversion is nil unless the map is closed until that has run.

	// counted has the count fields of this map's former layouts, as schema.CountFields describes them.
	counted []string
	counts  *counts // nil: the map has no count fields

	lastRead lastReadStage
	capture  capture
	scan     *detect.Map
	survey   hostmap.Survey
	reported gossip.Missing // reported is the count of missing entries that the cluster was last given.
}

// kernelMapID identifies a kernel map across runs of the agent.
type kernelMapID struct {
	Boot string `json:"boot"` // Boot is the kernel's boot ID, or empty if that is unknown.
	ID   uint32 `json:"id"`
}

// hasKernelMap reports whether b is bound to that kernel map. boot is the present boot ID.
func (b *binding) hasKernelMap(m kernelMapID, boot string) bool {
	return b.Kernel != nil && m.Boot != "" && m == kernelMapID{boot, b.Shape.ID}
}

// absentMap is a configured map of unknown type and sizes: its target has never led to a
// map.
type absentMap struct {
	option.Parsed
	why error
}

// errWaiting means that there is no kernel map yet.
var errWaiting = errors.New("the agent is waiting for the map")

// layoutOf describes the layout of a map, for people. Only equal layouts have one description.
func layoutOf(s mapwatch.Shape, fields string) string {
	return gossip.Map{Type: typeWithFields(s.Type, fields), KeyBytes: s.KeyBytes, ValueBytes: s.ValueBytes}.Shape()
}

// needsIteration reports whether a map has keys to look up, or entries to write again.
func (b *binding) needsIteration() bool {
	return b.Kernel != nil && (b.State.Unsettled.Len() > 0 || b.State.Retrying() || b.State.Conns.LastLookups.Due())
}

// logProblem logs when the error of a map's status changes, and when it is gone. Package
// gossip logs why the cluster refuses a map.
func (b *binding) logProblem(log *slog.Logger, err error) {
	problem := private.Reveal(err)
	kind := phrase.WithoutDigits(problem) // a new count is no new error
	switch {
	case kind == b.loggedError:
		return
	case kind == "":
		log.Info("map is healthy again", "map", b.Name)
	default:
		log.Warn("map needs attention", "map", b.Name, "error", problem)
	}
	b.loggedError = kind
}

// rowLogPause limits how often logMissingRow logs, because traffic can change its example each second.
const rowLogPause = time.Minute

// logMissingRow logs the table row that MapStatus.MissingRow must not name. now is a boot time.
func (b *binding) logMissingRow(log *slog.Logger, now int64) {
	entries, err := b.survey.Obstacles(b.State).Unresolved()
	row := private.Reveal(err)
	if row == b.loggedRow || now < b.nextRowLog {
		return
	}
	b.loggedRow = row
	if entries > 0 {
		log.Warn("entries wait for a row", "map", b.Name, "entries", entries, "row", row)
		b.nextRowLog = now + int64(rowLogPause)
	}
}

// setGone notes why the target no longer leads to the kernel map, or that it does (nil). It
// ignores other errors.
func (b *binding) setGone(err error) {
	if err == nil || errors.Is(err, mapwatch.ErrGone) {
		b.gone = err
		b.State.Start.Loader.Detached = err != nil
	}
}

// isDetached reports whether the target leads to no map, while the agent still replicates the kernel
// map that it has opened there.
func (b *binding) isDetached() bool {
	return b.Kernel != nil && !b.Replaced && errors.Is(b.gone, hostmap.ErrVacant)
}

// localReason says why this member's writes to the kernel map can overwrite a program's concurrent change of local fields, which
// each host keeps for itself. It returns "" if that cannot happen.
func (b *binding) localReason() string {
	if err := b.Translation().InPlaceError(); err != nil {
		return err.Error()
	}
	return ""
}

// typeWithFields returns the type of a map as the cluster knows it. Members whose fields
// differ have different types, so they do not exchange the map, and say so.
func typeWithFields(mapType, fields string) string {
	if fields == "" {
		return mapType
	}
	sum := fnv.New32a()
	sum.Write([]byte(fields))
	return fmt.Sprintf("%s with fields %08x", mapType, sum.Sum32())
}
