package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/clock"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// stage is how far a binding has come:
//
//	from                    what happens                                          to
//	                        the target leads to no map                            waiting
//	                        the target leads to a map                             bound
//	waiting                 the target leads to a map of the same type and sizes  bound
//	bound                   capture has begun, and the first scan begins          importing
//	importing               the first scan has read the whole map                 live
//	importing               the first scan failed                                 bound
//	bound, importing, live  the target leads to another such map                  bound
//	bound, importing, live  the map cannot be captured                            waiting
//	any                     the target leads to a map of another type or size     leaving
//	any                     the configuration no longer has the map               leaving
//
// A map that is leaving is handed over to other members, and then forgotten: see owner.drop.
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
// owner uses it.
type binding struct {
	option.Parsed
	*reconcile.Map
	kernel       hostMap        // nil while waiting
	shape        mapwatch.Shape // in shared form, see translated
	fields       string         // as translated.String describes them
	stage        stage
	announcement announcement
	since        int64    // wall: when the map took the place of one of another shape; 0: it did not
	next         hostMap  // while leaving: the map of another shape that takes this one's place; may be nil
	frozen       bool     // the kernel map takes no writes from agents
	refusal      error    // why the cluster refused the map when it was announced; nil: it did not
	gone         error    // why the target does not lead to the kernel map; nil: it does
	loggedError  string   // the latest error in the log, without digits
	retryAt      int64    // boot: do not open the target earlier
	forgotAt     int64    // boot: when Forget was last called
	entries      string   // name of the entries in the state directory
	saved        *mapMeta // what the state directory had, until the first scan is over

	counts *counts // nil: the map has no count fields
	on     keyHooks

	capture
	scanState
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
	errWaiting = errors.New("waiting for the map; it is bound as soon as it is there")
)

// openMaps opens every configured map, those of patterns last. A map that is not there yet is
// no error. The error joins those of all other maps.
func (n *inventory) openMaps() error {
	for _, c := range n.configured {
		if !option.IsPattern(c.MapConfig) {
			n.targets = append(n.targets, c)
		}
	}
	err := n.openTargets(n.targets)
	explicit := n.targets
	n.targets = n.expand(n.configured, n.kernelMaps())
	return errors.Join(err, n.openTargets(slices.DeleteFunc(slices.Clone(n.targets), func(c option.Parsed) bool { return slices.ContainsFunc(explicit, c.Equal) })))
}

func (n *inventory) openTargets(targets option.Set) error {
	var faults []error
	for _, c := range targets {
		m, err := n.open(c)
		if err == nil {
			if err = n.checkTarget(c, m); err != nil {
				m.Close()
			}
		}
		switch {
		case err == nil:
			n.addMap(c, m.Shape(), m)
		case mayCome(c, err):
			n.absent = append(n.absent, absentMap{c, fmt.Errorf("%w; %w", err, errWaiting)})
			n.log.Warn("map is not there yet", "map", c.Name, "error", err)
		default:
			faults = append(faults, fmt.Errorf("map %s: %w", c.Name, err))
		}
	}
	return errors.Join(faults...)
}

// mayCome reports whether the map may come later, after Open has failed with err.
func mayCome(c option.Parsed, err error) bool {
	target, _ := mapwatch.ParseTarget(c.Target)
	return errors.Is(err, mapwatch.ErrNotFound) && target.ID == 0 // no later map gets this ID
}

// fitsShape returns an error if an option does not suit the type of the map.
func fitsShape(c option.Parsed, shape mapwatch.Shape) error {
	if wrong := option.NotWithCopies(c.MapOptions); option.HasInner(c.MapConfig) && wrong != "" {
		return fmt.Errorf("%w: %s is for a single map, and %s stands for several: leave one out", ErrConfig, wrong, c.Target)
	}
	if c.Evict != "" && !shape.Evicts() {
		return fmt.Errorf("%w: evict=%s is for maps of type %s; this one is %s and never evicts a key", ErrConfig, c.Evict, mapwatch.TypeLRUHash, shape.Type)
	}
	return nil
}

// checkTarget returns an error if m cannot be the map that c describes: another name has it
// already, or an option does not suit its type.
func (n *inventory) checkTarget(c option.Parsed, m hostMap) error {
	taken := n.kernelMaps()
	for _, id := range m.ids() {
		if name := taken[id]; name != "" && name != c.Name {
			return oneKernelMap(name, c.Name, id)
		}
	}
	if _, err := linksIn(c, m); err != nil {
		return err
	}
	return fitsShape(c, m.Shape())
}

func oneKernelMap(a, b string, id uint32) error {
	return fmt.Errorf("%w: maps %s and %s are one and the same kernel map %d: replicate it under one name", ErrConfig, a, b, id)
}

// addMap adds the binding of a map of that shape. kernel is nil if there is no kernel map
// yet.
func (n *inventory) addMap(c option.Parsed, shape mapwatch.Shape, kernel hostMap) *binding {
	b := &binding{Parsed: c, shape: shape, kernel: kernel, capture: capture{index: -1},
		entries: n.entriesName(c.MapConfig),
		Map:     reconcile.New(shape, n.activity.rules(&c), n.config.Node, n.hlc, n.seed)}
	b.fields = b.translation().String()
	if kernel != nil {
		kernel.instruct(b.Map)
		n.examineBound(b)
	}
	if b.stage = bound; kernel == nil {
		b.stage = waiting
		b.Unbind()
	}
	now := n.config.Now().UnixNano()
	b.Stamps.SetImportTime(crdt.Found(now))
	n.maps = append(n.maps, b)
	n.byName[c.Name] = b
	n.addCounts(b, b.translation().counts())
	b.Store.Progress().Begin(now)
	if b.counts != nil {
		b.counts.store.Store.Progress().Begin(now)
	}
	for _, f := range n.on.added {
		f(b)
	}
	n.on.selectKeys(b)
	return b
}

// entriesName returns a name for the entries of a map in the state directory.
func (n *inventory) entriesName(c MapConfig) string {
	return fmt.Sprintf("%s %016x", c.Name, n.random.Uint64())
}

// addSaved adds bindings for absent maps that an earlier run had: the saved state tells
// their type and sizes.
func (n *inventory) addSaved(saved map[string]mapMeta) {
	absent := n.absent[:0]
	for _, a := range n.absent {
		was, ok := saved[a.Name]
		if !ok || was.Configured != a.Fields || was.Types != a.Types { // with other fields, the entries mean something else
			absent = append(absent, a)
			continue
		}
		b := n.addMap(a.Parsed, mapwatch.Shape{Target: a.Target, Type: was.Type, KeyBytes: was.KeyBytes, ValueBytes: was.ValueBytes}, nil)
		b.gone, b.fields = a.why, was.Fields
		n.addCounts(b, was.Counters)
	}
	n.absent = absent
}

// bindDue checks where all targets lead, and binds new kernel maps. While another Watch is
// being opened, every kernel map stays open, because that Watch reads them.
func (n *owner) bindDue(ctx context.Context) {
	if n.rewatching {
		n.ignoreReplaced()
		return
	}
	if targets := n.expand(n.configured, n.kernelMaps()); !slices.EqualFunc(targets, n.targets, option.Parsed.Equal) {
		n.setTargets(ctx, targets)
	}
	n.followPins(ctx)
	absent := n.absent[:0]
	for _, a := range n.absent {
		m, err := n.open(a.Parsed)
		if err == nil {
			if err = n.checkTarget(a.Parsed, m); err == nil {
				n.addLate(a.Parsed, m)
				continue
			}
			m.Close()
		}
		a.why = fmt.Errorf("%w; %w", err, errWaiting)
		absent = append(absent, a)
	}
	n.absent = absent
	for _, b := range n.maps {
		if b.stage == leaving {
			continue
		}
		if b.kernel == nil && n.kernel.Now() >= b.retryAt {
			m, err := n.open(b.Parsed)
			n.bindTo(ctx, b, m, err)
		} else if b.kernel != nil {
			m, err := n.successor(b)
			switch {
			case !b.replaced || m != nil:
				b.replaced = false
			case err != nil: // its successor is gone again, and its loader may have emptied it
				b.validFrom = ignoreAll
			default: // the target leads back to it. Another Watch takes its records again
				b.replaced, n.outdated = false, n.outdated || b.validFrom == ignoreAll
			}
			if b.setGone(err); m != nil {
				n.bindTo(ctx, b, m, nil)
			}
			for _, f := range n.on.checked {
				f(b)
			}
		}
	}
	if n.outdated || n.isStale() || n.captureError != nil && n.kernel.Now() >= n.rewatchAt {
		n.outdated = false
		n.rewatch(ctx)
	}
	n.importDue(ctx)
}

// ignoreReplaced makes takeBatches and scans ignore what happens to kernel maps that were replaced.
func (n *owner) ignoreReplaced() {
	for _, b := range n.maps {
		if b.kernel == nil {
			continue
		}
		m, gone := n.successor(b)
		if b.replaced = m != nil || b.replaced && gone != nil; m != nil {
			b.validFrom = ignoreAll
			b.endScans() // the target may lead back to this map before another Watch is there
			m.Close()
		}
	}
}

// bindTo makes m the kernel map of b. If m has another type, size or fields, b is dropped and m takes
// its place. err is the error of opening m.
func (n *owner) bindTo(ctx context.Context, b *binding, m hostMap, err error) {
	if err == nil {
		if err = n.checkTarget(b.Parsed, m); err != nil {
			m.Close()
		}
	}
	if err != nil {
		b.gone = fmt.Errorf("%w; %w", err, errWaiting)
		return
	}
	if is, was := layoutOf(m.Shape(), m.fields().String()), layoutOf(b.shape, b.fields); is != was {
		b.next = m
		n.drop(ctx, b, fmt.Errorf("the map has another layout now: %s instead of %s", is, was))
		return
	}
	old := b.kernel
	fresh := !n.recapture(b, m)
	n.outdated = n.outdated || fresh
	if old != nil {
		if err := old.Close(); err != nil {
			n.log.Warn("close the map that was replaced", "map", b.Name, "error", err)
		}
	}
	n.examineBound(b)
	n.log.Info("map is bound anew", "map", b.Name, "target", b.Target, "id", m.Shape().ID, "before", b.shape.ID)
	b.kernel, b.shape, b.stage, b.gone = m, m.Shape(), bound, nil
	b.drained, b.validFrom = false, n.kernel.Now()
	if fresh { // until then, the Watch reports changes of the old kernel map
		b.validFrom, b.wasWatched = ignoreAll, false
	}
	m.instruct(b.Map)
	for _, f := range n.on.rebound {
		f(b)
	}
	n.rebind(b)
}

// rebind makes b take the contents of its kernel map as those of a new one. The first scan is
// due.
func (n *owner) rebind(b *binding) {
	n.readClocks()
	now := n.kernel.Now()
	b.saved, b.equal, b.here = nil, nil, 0
	b.rebinds++
	// Keys that only the new kernel map has get the oldest time: the cluster may know better.
	importTime := crdt.Found(n.wall(now))
	if filled, _ := n.cluster.Filled(b.Name); filled {
		// The store has all that the cluster knows, so these keys are new.
		importTime = b.Stamps.Stamp(n.wall(now), crdt.Timestamp{})
	}
	b.Room.SetSize(b.shape)
	b.Rebind(importTime)
}

// layoutsSentence says which members have which layout. It is empty if there are none.
func layoutsSentence(layouts []gossip.Layout) string {
	if len(layouts) == 0 {
		return ""
	}
	var parts []string
	for i := range layouts {
		l := layouts[len(layouts)-1-i] // the newest first
		noun := "another layout"
		switch { // without Since, no living member knows which one is newer
		case layouts[len(layouts)-1].Since == 0:
			noun = "the layout"
		case i == 0:
			noun = "the new layout"
		case len(layouts) == 2:
			noun = "the old"
		}
		hosts := "hosts have"
		if len(l.Members) == 1 {
			hosts = "host has"
		}
		if i > 0 {
			hosts = ""
		}
		parts = append(parts, strings.Join(strings.Fields(fmt.Sprintf("%d %s %s", len(l.Members), hosts, noun)), " ")+
			fmt.Sprintf(" (%s; %s)", l.Shape(), strings.Join(l.Members, ", ")))
	}
	return strings.Join(parts, ", ") + "; entries pass only between hosts with the same layout"
}

// layoutOf describes the layout of a map, for people. Only equal layouts have one description.
func layoutOf(s mapwatch.Shape, fields string) string {
	return gossip.Map{Type: typeWithFields(s.Type, fields), KeyBytes: s.KeyBytes, ValueBytes: s.ValueBytes}.Shape()
}

// With ignoreAll as capture.validFrom, every record is ignored.
const ignoreAll = math.MaxInt64

// importDue starts the first scan of kernel maps that were bound after the start and are
// captured by now. Later it announces them to the cluster.
func (n *owner) importDue(ctx context.Context) {
	for _, b := range n.maps {
		if b.index < 0 || n.rewatching || n.upto < b.validFrom || !n.imported {
			continue
		}
		switch {
		case b.stage == bound:
			b.stage = importing
			kernel := b.kernel
			n.loop.Go(func() {
				err := n.scan(ctx, b, kernel, scanImport, nil)
				if err == nil || errors.Is(err, errReplaced) {
					return
				}
				if ctx.Err() == nil && !errors.Is(err, ErrStopped) {
					n.log.Warn("bind map; it is tried again", "map", b.Name, "error", err)
				}
				_ = n.call(ctx, func() {
					if b.kernel == kernel && b.stage == importing {
						b.stage = bound
					}
				})
			})
		case b.stage == live && b.announcement == unannounced:
			n.announce(ctx, b)
		}
	}
}

// announce adds a map to the cluster that was not there at the start.
func (n *observer) announce(ctx context.Context, b *binding) {
	b.announcement = announcing
	shapes := []gossip.Map{n.gossipMap(b)}
	if b.counts != nil {
		shapes = append(shapes, n.gossipMap(b.counts.store))
	}
	n.loop.Go(func() {
		var refusal error
		for _, shape := range shapes {
			refusal = errors.Join(refusal, n.cluster.Add(shape))
		}
		_ = n.call(ctx, func() {
			if b.refusal, b.announcement = refusal, announcedLate; refusal != nil {
				b.announcement = unannounced // importDue tries again
			}
		})
	})
}

func (n *inventory) gossipMap(b *binding) gossip.Map {
	return gossip.Map{Name: b.Name, Type: typeWithFields(b.shape.Type, b.fields), KeyBytes: b.shape.KeyBytes, ValueBytes: b.shape.ValueBytes, Since: b.since}
}
