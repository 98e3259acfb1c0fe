package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/internal/sys/parsecache"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/internal/lifetime"
)

// After dropTimeout, a map that is dropped is no longer handed over to other members.
const dropTimeout = 10 * time.Second

// errRemoved: the configuration no longer has the map.
var errRemoved = errors.New("the map was taken out of the configuration")

// Reload puts Maps, Local, Join and Keyring of c in force while the Node runs. Everything else in c
// must be as New got it; Logger, KeepKeyring and what tests set are ignored. After an error,
// what was in force stays in force. An error that wraps ErrConfig names what is wrong, or
// which settings cannot change without a restart.
//
// Reload returns once the configuration counts. Added maps are then bound
// like those that come late. Removed maps are handed over to other members and released. A
// kernel map that stays keeps what programs have changed, unless the old options kept that kind of change
// from other members. If a target leads to another kernel map, the store wins where it has a key.
//
// A ready member stays ready meanwhile, unless a target leads to another kernel map, or another member serves an added map.
// ReadyForRollout is false until all maps are bound and filled.
//
// Reload blocks until Run has begun, while it scans the maps whose options change, and while the kernel attaches
// the capture. If ctx ends before, it returns the cause and changes nothing.
func (n *Node) Reload(ctx context.Context, c Config) error {
	defer parsecache.Hold()() // Many maps may load the same programs.
	given := c
	c.Maps = option.ReadProfiles(c.Maps)
	if err := c.Validate(); err != nil {
		return option.Invalid(err)
	}
	if names := n.config.needsRestart(c); len(names) > 0 {
		return option.Invalid(fmt.Errorf("%s cannot change while the agent runs: restart it, or leave that as it was", strings.Join(names, ", ")))
	}
	here, elsewhere := option.InForce(c.Maps, c.Node)
	if err := n.flushChanging(ctx, here); err != nil {
		return err
	}
	wasReady, _ := n.Ready(ctx)
	var refused error
	if err := n.loop.WaitUntil(ctx, func() bool {
		if n.capture.Reopening() { // every kernel map must stay open
			return false
		}
		bound := n.grace.kernelMaps()
		// The scans that follow outlast this call, and end with the event loop.
		if refused = n.binder.reload(context.WithoutCancel(ctx), c, here); refused == nil {
			n.maps.elsewhere = elsewhere
			n.recordReload(given)
			if wasReady {
				n.grace.begin(bound)
			}
		}
		return true
	}); err != nil {
		return err
	}
	return refused
}

// flushChanging merges the last changes of the maps to which next may give other options, so that each change counts by the
// options under which it was made. A map that cannot be read is no error: the reload may be the remedy.
func (n *Node) flushChanging(ctx context.Context, next option.Set) error {
	var names []string
	if err := n.loop.Call(ctx, func() {
		if slices.EqualFunc(n.maps.configured, next, option.Parsed.Equal) {
			return
		}
		for _, b := range n.maps.all {
			if !slices.ContainsFunc(next, b.Equal) {
				names = append(names, b.Name)
			}
		}
	}); err != nil {
		return err
	}
	if err := n.lastChanges(ctx, names); err != nil && ctx.Err() == nil && !errors.Is(err, ErrStopped) {
		n.log.Warn("the last changes before the reload may count by the new options", "error", err)
	}
	return context.Cause(ctx)
}

// needsRestart returns the names of the settings that differ in c and that Reload cannot
// change.
func (c Config) needsRestart(o Config) (names []string) {
	for _, s := range []struct {
		name string
		same bool
	}{
		{"node", c.Node == o.Node},
		{"cluster", c.Cluster == o.Cluster},
		{"version", c.Version == o.Version},
		{"zone", c.Zone == o.Zone},
		{"bind", c.BindText() == o.BindText()},
		{"advertise", c.AdvertiseText() == o.AdvertiseText()},
		{"keyring (whether there is one)", (len(c.Keyring) > 0) == (len(o.Keyring) > 0)},
		{"capture", c.Capture == o.Capture},
		{"scan-interval", c.ScanInterval == o.ScanInterval},
		{"sync-interval", c.SyncInterval == o.SyncInterval},
		{"max-clock-skew", c.MaxClockSkew == o.MaxClockSkew},
		{"tombstone-min-age", c.TombstoneMinAge == o.TombstoneMinAge},
		{"forget-after", c.ForgetAfter == o.ForgetAfter},
		{"state-dir", c.StateDir == o.StateDir},
		{"capture-pins", c.CapturePins == o.CapturePins},
	} {
		if !s.same {
			names = append(names, s.name)
		}
	}
	return names
}

// reload is Reload for a valid configuration, on the event loop. maps are those of c in force. All that can fail comes first.
func (bd *binder) reload(ctx context.Context, c Config, maps option.Set) error {
	taken, err := bd.checkTargets(maps)
	if err := errors.Join(err, bd.patterns.checkOuters(maps), bd.checkLinks(maps)); err != nil {
		return err
	}
	if len(c.Keyring) > 0 {
		if err := bd.cluster.SetKeyring(c.Keyring); err != nil {
			return err
		}
	}
	if err := bd.cluster.SetSeeds(c.Join); err != nil { // Validate has read them
		return err
	}
	bd.maps.configured, bd.maps.local = maps, slices.Clone(c.Local)
	bd.setTargets(ctx, bd.patterns.expand(maps, taken))
	for _, b := range bd.maps.all {
		if _, wanted := bd.maps.target(b.Name); !wanted {
			b.released = true
		}
	}
	bd.proofs.forgetRemoved()
	bd.openAbsent(ctx)
	for _, f := range bd.on.Reloaded {
		f(ctx)
	}
	bd.disk.writeMeta() // The next run must know under which options programs have changed the maps.
	bd.proofs.analyzeDue()
	bd.importDue(ctx)
	return nil
}

// isUnopened reports whether the binder has not tried to open the target yet. Each attempt wraps errWaiting with its cause.
func (a absentMap) isUnopened() bool { return errors.Is(errWaiting, a.why) }

// checkTargets returns an error for each map that is new or leads elsewhere now, and cannot be
// replicated. A map that is not there yet is no error. It ignores patterns, and returns the names
// of the others by kernel map.
func (bd *binder) checkTargets(maps option.Set) (kept map[uint32]string, err error) {
	var faults []error
	kept = make(map[uint32]string)
	var changed option.Set
	for _, c := range maps {
		b := bd.maps.byName[c.Name]
		if option.IsPattern(c.MapConfig) {
			continue
		}
		if b == nil || b.Stage == feature.Leaving || !b.SameMap(c) {
			changed = append(changed, c)
			continue
		}
		if b.Kernel != nil {
			for _, id := range b.Kernel.IDs() {
				kept[id] = b.Name
			}
			if _, err := lifetime.Compile(c, b.Kernel); err != nil {
				faults = append(faults, fmt.Errorf("map %s: %w", c.Name, err))
			}
		}
		if err := bd.opener.Fits(c, b.Shape, maps); err != nil {
			faults = append(faults, fmt.Errorf("map %s: %w", c.Name, err))
		}
	}
	for _, c := range changed {
		bd.loop.Step()
		m, err := bd.opener.Open(c)
		if err == nil {
			_, err = lifetime.Compile(c, m)
			err = errors.Join(err, bd.opener.Fits(c, m.Shape(), maps))
			for _, id := range m.IDs() {
				if kept[id] != "" {
					err = oneKernelMap(kept[id], c.Name, id)
				}
				kept[id] = c.Name
			}
			m.Close()
		}
		if err != nil && !mayCome(c, err) {
			faults = append(faults, fmt.Errorf("map %s: %w", c.Name, err))
		}
	}
	return kept, errors.Join(faults...)
}

// setTargets makes these maps the ones that this member replicates.
func (bd *binder) setTargets(ctx context.Context, targets option.Set) {
	bd.maps.targets = targets
	bd.cluster.SetGroups(targets.Groups())
	for _, b := range bd.maps.all {
		bd.loop.Step()
		if b.Stage == feature.Leaving {
			continue
		}
		if c, wanted := bd.maps.target(b.Name); wanted {
			bd.reconfigure(ctx, b, c)
		} else if why := bd.patterns.whySkipped(b.Target); why != "" {
			bd.drop(ctx, b, fmt.Errorf("patterns leave the map out: %s", why))
		} else {
			bd.drop(ctx, b, errRemoved)
		}
	}
	before := bd.maps.absent
	bd.maps.absent = nil
	for _, c := range targets {
		if bd.maps.byName[c.Name] != nil {
			continue
		}
		why := errWaiting
		if i := slices.IndexFunc(before, func(a absentMap) bool { return a.Name == c.Name && a.Target == c.Target }); i >= 0 {
			why = before[i].why
			if isHold(why) && !before[i].Equal(c) { // The new options may end the hold.
				why = errWaiting
			}
		}
		bd.maps.absent = append(bd.maps.absent, absentMap{c, why})
	}
	bd.reportLacking()
}

// reconfigure gives a map another target or other options.
func (bd *binder) reconfigure(ctx context.Context, b *binding, c option.Parsed) {
	if b.conversion != nil && !b.Equal(c) { // Its source stays, so the conversion begins again.
		bd.drop(ctx, b, errors.New("the map has got another configuration during its conversion"))
		return
	}
	if b.Equal(c) {
		b.State.SetOptions(bd.rules(&c)) // They also depend on other maps.
		return
	}
	bd.log.Info("map has another configuration", "map", b.Name, "target", c.Target)
	p := bd.end(b)
	if b.Apply != ApplyTakeover && c.Apply == ApplyTakeover && !slices.ContainsFunc(bd.maps.all, func(b *binding) bool { return b.State.Standby.On() }) {
		bd.maps.roles = bd.maps.roles.give(b.Name, RoleActive) // this host carries the traffic
		bd.maps.roles.Boot = bd.kernel.Boot()
	}
	sameMap := b.SameMap(c) && bd.opener.Fits(c, b.Shape, bd.maps.configured) == nil // Reload checks no pattern.
	b.Parsed = c
	clear(bd.maps.families)
	if !sameMap {
		for _, f := range bd.on.Redefined {
			f(&b.Map)
		}
	}
	b.retryAt = 0
	if sameMap || b.Kernel == nil {
		bd.begin(b, p, b.Kernel)
	} else {
		bd.reopen(ctx, b, p)
	}
	if isHold(b.gone) { // The new options may end the hold.
		m, err := bd.opener.Open(c)
		bd.bindTo(ctx, b, m, err)
	}
}

// reopen closes the kernel map of b, and opens the target with the present options. After an error, bindDue tries again.
func (bd *binder) reopen(ctx context.Context, b *binding, p *past) {
	id, validFrom, drained := b.Shape.ID, b.capture.validFrom, b.scan.Drained
	bd.close(b, p, errWaiting)
	b.capture.validFrom = ignoreAll
	m, err := bd.opener.Open(b.Parsed)
	bd.bindTo(ctx, b, m, err)
	if b.Shape.ID == id && b.capture.validFrom != ignoreAll { // The queued records are of this kernel map.
		b.capture.validFrom, b.scan.Drained = min(validFrom, b.capture.validFrom), drained
	}
}

// drop begins to end the replication of a map. Until forget, the other members can get what
// this one knows of it.
func (bd *binder) drop(ctx context.Context, b *binding, why error) {
	readable := b.Stage == feature.Live
	wasRead := b.next != nil && b.lastRead == lastReadDone // Another read would delete what a loader has emptied.
	b.Stage, b.gone = feature.Leaving, why
	if b.conversion != nil {
		b.conversion.cancel()
	}
	bd.reportLacking()
	bd.log.Info("map is no longer replicated here", "map", b.Name, "why", why)
	ctx = context.WithoutCancel(ctx) // of Reload's caller; the end of the loop ends all that follows
	bd.loop.Go(func() {
		if readable && !wasRead {
			if err := bd.scanner.Flush(ctx, func(o *feature.Map) bool { return o == &b.Map }); err != nil && !errors.Is(err, ErrStopped) {
				bd.log.Warn("the last changes of a map may be lost", "map", b.Name, "error", err)
			}
		}
		if readable {
			_ = bd.loop.Call(ctx, func() {
				b.State.Conns.LastLookups.Hurry()
				bd.promiseNow(b)
			})
		}
		handOver, cancel := bd.loop.WithTimeout(ctx, dropTimeout)
		defer cancel()
		if bd.loop.WaitUntil(ctx, func() bool { return b.announcement != announcing && b.conversion == nil }) != nil {
			return
		}
		if err := bd.dropFromCluster(handOver, b); err != nil {
			bd.log.Warn("a map was not handed over", "map", b.Name, "error", err)
		}
		_ = bd.loop.WaitUntil(ctx, func() bool {
			if bd.capture.Reopening() { // every kernel map must stay open
				return false
			}
			bd.forget(ctx, b)
			return true
		})
	})
}

// dropFromCluster hands a map over to other members, which then no longer count this one among
// those that have it.
func (bd *binder) dropFromCluster(ctx context.Context, b *binding) error {
	err := bd.cluster.Drop(ctx, b.Name)
	if b.counts != nil {
		err = errors.Join(err, bd.cluster.Drop(ctx, b.counts.name()))
	}
	return err
}

// forget removes a map that was dropped. If the configuration still has the map, it is bound
// anew: to b.next, or as a map that comes late.
func (bd *binder) forget(ctx context.Context, b *binding) {
	c, wanted := bd.maps.target(b.Name)
	bd.keepPast(b, wanted)
	bd.removeBinding(b)
	if wanted && b.next != nil && b.SameMap(c) {
		bd.addLate(ctx, c, b.next, false)
	} else {
		if b.next != nil {
			b.next.Close()
		}
		if wanted {
			bd.maps.absent = append(bd.maps.absent, absentMap{c, errWaiting})
			bd.openAbsent(ctx) // The host is not ready meanwhile.
		}
	}
	bd.disk.writeMeta()
}

// keepPast ends a map that has been handed over. wanted says whether a map of that name is still configured.
func (bd *binder) keepPast(b *binding, wanted bool) {
	p := bd.end(b)
	if b.Kernel != nil { // The Node has not followed that kernel map since the drop.
		p.Boot = ""
	}
	switch {
	case b.source != nil: // The source still knows best.
	case wanted || b.released:
		bd.pasts.put(b.Name, p)
	case p.counts != nil:
		// A pattern has ended the map, so a later pin of that name is unrelated. But the kernel map
		// may have got another pin.
		p.entries = restore.Past{}
		bd.pasts.setAside(p)
	}
}

// removeBinding takes a map out of the table, and closes its kernel map.
func (bd *binder) removeBinding(b *binding) {
	bd.maps.remove(b)
	bd.scanner.Remove(b.scan)
	if b.Kernel != nil {
		if err := b.Kernel.Close(); err != nil {
			bd.log.Warn("cannot close a map that was dropped", "map", b.Name, "error", err)
		}
	}
	if b.capture.index >= 0 {
		bd.capture.outdate()
	}
	b.Kernel, b.capture.validFrom = nil, ignoreAll
	b.scan.RefuseRequest(b.gone)
	for _, f := range bd.on.Removed {
		f(&b.Map)
	}
}

// addLate adds a binding for a map that came while the Node runs. adopt explains appeared.
func (bd *binder) addLate(ctx context.Context, c option.Parsed, m hostmap.Map, appeared bool) {
	b := bd.addMap(c, m)
	b.announcement = unannounced
	bd.capture.outdate()
	if bd.adopt(ctx, b, appeared) != nil {
		bd.convertLate(ctx, b)
	}
}
