package node

import (
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/clock"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// stage is how far a binding has come:
//
//	from                    what happens                                          to
//	                        the target leads to no map                            waiting
//	                        the target leads to a map                             bound
//	waiting                 the target leads to a map of the same layout          bound
//	bound                   capture has begun, and the first scan begins          importing
//	importing               the first scan has read the whole map                 live
//	importing               the first scan failed                                 bound
//	bound, importing, live  the target leads to another such map                  bound
//	bound, importing, live  the map cannot be captured                            waiting
//	any                     the target leads to a map of another layout           leaving
//	any                     the configuration no longer has the map               leaving
//
// A map that is leaving is handed over to other members, and then forgotten: see binder.drop.
// Which contents win after that, reconcile decides: see Map.Rebind in its restore.go.
//
// At the start, importMaps takes every bound map to live before the cluster runs. A
// configured map of unknown type and sizes is an absentMap, not a binding.
type stage uint8

const (
	waiting   stage = iota // there is no kernel map
	bound                  // there is one; its contents are unknown
	importing              // the first scan reads it
	live                   // changes go both ways
	leaving                // the map is handed over, and then forgotten
)

// announcement says whether the cluster knows of a binding.
type announcement uint8

const (
	knownFromStart announcement = iota // gossip.Config.Maps had it
	unannounced                        // the kernel map came later
	announcing                         // gossip.Cluster.Add is running
	announcedLate                      // gossip.Cluster.Add has returned
	withdrawn                          // no member has the map any more, see followPins
)

// binding is one configured map with the kernel map that its target leads to. Only the
// event loop uses it.
type binding struct {
	option.Parsed
	state        *reconcile.Map   // the store, and what the kernel map needs
	kernel       hostmap.Map      // nil while waiting
	shape        mapwatch.Shape   // in shared form, see hostmap.Translated
	capacity     hostmap.Capacity // see binder.measure
	fields       string           // as hostmap.Translated.String describes them
	outline      string           // of the latest kernel map, see package outline
	stage        stage
	announcement announcement
	since        int64       // wall: when the map took the place of one of another shape; 0: it did not
	next         hostmap.Map // while leaving: the map of another shape that takes this one's place; may be nil
	staleBy      uint32      // the kernel map that programs use in place of this one, see stalePins; 0: none
	forgotten    bool        // the log has the warning of progress.warnOfForgotten
	frozen       bool        // the kernel map takes no writes from agents
	moving       bool        // its elements are being given other numbers, so that no saved names fit all of them
	refusal      error       // why the cluster refused the map when it was announced; nil: it did not
	gone         error       // why the target does not lead to the kernel map; nil: it does
	loggedError  string      // the latest error in the log, without digits
	retryAt      int64       // boot: do not open the target earlier
	forgotAt     int64       // boot: when Forget was last called
	entries      string      // name of the entries in the state directory
	saved        *mapMeta    // what the state directory had, until the first scan is over

	counts *counts // nil: the map has no count fields
	on     keyHooks

	capture  capture
	scan     scanState
	delays   delays
	survey   hostmap.Survey
	futures  clock.Futures
	reported gossip.Missing // to the cluster
}

// absentMap is a configured map of unknown type and sizes: its target has never led to a
// map.
type absentMap struct {
	option.Parsed
	why error
}

var (
	// errReplaced: the map was bound anew while it was scanned, see rebind.
	errReplaced = errors.New("the map was replaced or got other options meanwhile; try again")
	// errWaiting: there is no kernel map yet.
	errWaiting = errors.New("the agent is waiting for the map")
)

// layoutOf describes the layout of a map, for people. Only equal layouts have one description.
func layoutOf(s mapwatch.Shape, fields string) string {
	return gossip.Map{Type: typeWithFields(s.Type, fields), KeyBytes: s.KeyBytes, ValueBytes: s.ValueBytes}.Shape()
}

func gossipMap(b *binding) gossip.Map {
	return gossip.Map{Name: b.Name, Type: typeWithFields(b.shape.Type, b.fields), KeyBytes: b.shape.KeyBytes, ValueBytes: b.shape.ValueBytes, Since: b.since, Outline: b.outline}
}

// needsIteration reports whether a map has keys to look up, or entries to write again.
func (b *binding) needsIteration() bool {
	return b.kernel != nil && (b.state.Unsettled.Len() > 0 || b.state.Backlog.Retrying() || b.state.Endings.Due())
}

// logProblem logs when the error of a map's status changes, and when it is gone. Package
// gossip logs why the cluster refuses a map.
func (b *binding) logProblem(log *slog.Logger, problem string) {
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

// setGone notes why the target no longer leads to the kernel map, or that it does (nil). It
// ignores other errors.
func (b *binding) setGone(err error) {
	if err == nil || errors.Is(err, mapwatch.ErrGone) {
		b.gone = err
	}
}

// hostShape returns the shape of the kernel map as programs see it. Without a kernel map, it
// is that of the store.
func (b *binding) hostShape() mapwatch.Shape {
	if b.kernel == nil {
		return b.shape
	}
	shape := b.kernel.Shape()
	host := b.kernel.Watched()[0].Shape()
	shape.KeyBytes, shape.ValueBytes, shape.MaxEntries = host.KeyBytes, host.ValueBytes, hostmap.MaxEntries(b.kernel)
	return shape
}

// localReason says why a program can lose changes of local fields while this member writes
// the kernel map; empty: it cannot.
func (b *binding) localReason() string {
	if err := b.translation().InPlaceError(); err != nil {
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

// translation returns how the keys and values of b are translated; nil: they are not, or there is
// no kernel map.
func (b *binding) translation() *hostmap.Translated {
	if b.kernel == nil {
		return nil
	}
	return b.kernel.Fields()
}
