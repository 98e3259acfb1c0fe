//go:build linux

package ways

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

const (
	// After soon, the next way starts. The package keeps looking for the result
	// of this one.
	soon = 150 * time.Millisecond
	// At the age of ripe, an arrival is judged. If a scan of all maps brought
	// the change, it has ended by then.
	ripe = 1500 * time.Millisecond
	// After captureWait without a new way, a scan that a record requests has
	// ended: it starts within a second.
	captureWait  = 4 * time.Second
	scanInterval = time.Second // for the second round

	attempts = baseKeys
	rarely   = time.Hour
)

// round measures cells with a new pair of members. It returns the cells without
// a result.
func (r *runner) round(ctx context.Context, places []place, interval time.Duration) (left []place, err error) {
	if len(places) == 0 {
		return nil, nil
	}
	began := time.Now()
	p := newPair(r.Folder, interval, r.Log)
	defer func() {
		r.Log.Info("ways are done", "scan_interval", interval, "after", time.Since(began))
		err = errors.Join(err, p.close())
		r.Log.Info("members ended", "after", time.Since(began))
	}()
	for _, place := range places {
		if _, err := p.add(place.Type, place.Way); err != nil {
			return nil, fmt.Errorf("make a map for %s, %s: %w", place.Type.Name, place.Way.Name, err)
		}
	}
	sentinel, err := p.add(Types()[0], Way{Name: "sentinel", do: (*trial).update, alone: true})
	if err != nil {
		return nil, err
	}
	if p.control, err = p.add(Types()[0], Way{Name: "control", alone: true}); err != nil {
		return nil, err
	}
	if err := p.start(ctx, nil); err != nil {
		return nil, err
	}
	if err := p.untilEqual(ctx); err != nil {
		return nil, err
	}
	r.Log.Info("members are equal", "maps", len(p.maps), "after", time.Since(began))
	cells := p.cells[:len(places)]
	for again := cells; len(again) > 0; again = tainted(cells) {
		for _, c := range again {
			p.perform(ctx, c)
			p.watch(ctx, cells, soon, c)
		}
		if err := p.rest(ctx, cells, sentinel); err != nil {
			return nil, err
		}
	}
	for i, c := range cells {
		if c.done && c.got.Outcome == Refused && !c.Way.apart {
			// A part that was written before the refusal may still wait for a
			// scan.
			if held, err := c.ours(); err != nil || !maps.Equal(held, c.others()) {
				c.done = false
			}
		}
		if !c.done && interval != rarely {
			c.giveUp()
		}
		if c.done {
			r.report(c.got)
		} else {
			left = append(left, places[i])
		}
	}
	return left, nil
}

// giveUp says what is wrong with a cell without a result.
func (c *trial) giveUp() {
	s, err := c.pair.state(c)
	switch {
	case err != nil:
		c.unknown("%v", err)
	case c.got.Outcome == Refused:
		c.unknown("it was refused (%s), but the maps differ", c.got.Reason)
	case s.Evicted > 0 && len(c.had) > len(c.want) && maps.Equal(c.others(), c.had):
		c.finish(Evicted, "")
	default:
		held := c.others()
		c.unknown("not found by scan either: the map has %d elements, the other member's %d of %d, %d are evicted; error %q", len(c.want), len(held), len(c.had), s.Evicted, s.Error)
	}
}

// rest waits until every change must have arrived that a hook reported or, in the second
// round, that a scan finds.
func (p *pair) rest(ctx context.Context, cells []*trial, sentinel *trial) error {
	if p.interval != rarely {
		for _, c := range cells {
			if !c.Way.apart { // the first scan to end may have begun before the change
				if err := p.until(ctx, "scanned: "+c.name, func() (bool, string) { return p.delivered(2, c) }); err != nil {
					return err
				}
			}
		}
		p.watch(ctx, cells, 0, nil)
		for _, c := range cells {
			if !c.arrived.IsZero() {
				p.judge(c)
			}
		}
		return nil
	}
	// Captured changes arrive in order: when this one is there, all earlier
	// ones are.
	p.perform(ctx, sentinel)
	before, err := p.state(sentinel)
	if err != nil {
		return err
	}
	if before.Capture != string(mapwatch.ModeScan) {
		p.watch(ctx, append(slices.Clone(cells), sentinel), pairPatience, sentinel)
		if sentinel.arrived.IsZero() {
			return errors.New("the last change was not captured")
		}
		sentinel.again()
	}
	p.watch(ctx, cells, captureWait, nil)
	// A record is not the end of the work: its key may wait for a lookup, and the entries of a
	// burst for an exchange. A cell that is only late must not count as one that no hook saw.
	late := slices.DeleteFunc(slices.Clone(cells), func(c *trial) bool { return c.done || !c.arrived.IsZero() || c.Way.apart })
	if err := p.until(ctx, "delivered", func() (bool, string) { return p.delivered(0, late...) }); err != nil {
		return err
	}
	p.watch(ctx, cells, 0, nil)
	for _, c := range cells {
		if !c.arrived.IsZero() {
			p.judge(c)
		}
	}
	return nil
}

// delivered reports whether the map of each cell has had so many scans since the way began, has no
// unsettled key, and the other member has written all of its entries.
func (p *pair) delivered(scans uint64, cells ...*trial) (bool, string) {
	here, err := p.ours.node.Maps(context.Background())
	there, err2 := p.theirs.node.Maps(context.Background())
	if err := errors.Join(err, err2); err != nil {
		return false, err.Error()
	}
	for _, c := range cells {
		ours := here[slices.Index(p.maps, c.owner)]
		theirs := there[slices.IndexFunc(there, func(m node.MapStatus) bool { return m.Name == ours.Name })]
		if ours.Counters.Scans < c.before+scans || ours.Unsettled > 0 || theirs.PendingApply > 0 || ours.Digest != theirs.Digest {
			return false, fmt.Sprintf("%s: %d scans, %d before; %d keys unsettled; %d entries wait on the other member; digests %s and %s",
				c.name, ours.Counters.Scans, c.before, ours.Unsettled, theirs.PendingApply, ours.Digest, theirs.Digest)
		}
	}
	return true, ""
}

// tainted returns the cells to repeat: a scan of all maps may have found their
// changes by chance.
func tainted(cells []*trial) (again []*trial) {
	for _, c := range cells {
		if c.tainted && c.attempt+1 < attempts {
			again = append(again, c)
		} else if c.tainted {
			c.tainted = false
			c.unknown("all maps were scanned each time that it was tried")
		}
	}
	return again
}

// perform changes the cell's map, for the first time or again.
func (p *pair) perform(ctx context.Context, c *trial) {
	if c.tainted {
		c.again()
		if c.Way.drains {
			if err := errors.Join(c.fill(), p.until(ctx, "filled again", func() (bool, string) { return c.isFilled(), "" })); err != nil {
				c.unknown("%v", err)
				return
			}
		}
	}
	var err error
	c.had, err = c.ours()
	ours, control, err2 := p.look(c)
	if err := errors.Join(err, err2); err != nil {
		c.unknown("%v", err)
		return
	}
	c.before, c.control, c.inPlace = ours.Counters.Scans, control.Counters.Scans, ours.Counters.SettleStamps
	if err := c.Way.do(c); err != nil {
		c.finish(refuse(c.Type.Name, c.Way.Name, err))
		return
	}
	c.began = time.Now()
	if c.want, err = c.ours(); err != nil {
		c.unknown("%v", err)
		return
	}
	if maps.Equal(c.want, c.had) {
		c.unknown("the kernel allowed it, and nothing changed")
		return
	}
	if !c.Way.keeps {
		return
	}
	if ours.Capture == string(mapwatch.ModeScan) { // it did not see keys that existed only for a short time
		c.all = maps.Clone(c.want)
		maps.Copy(c.all, c.had)
	}
	c.lost = len(c.all) - len(c.want)
	c.want = c.all
}

// watch waits for results: for this long, or until all have arrived or until is
// true.
func (p *pair) watch(ctx context.Context, cells []*trial, long time.Duration, until *trial) {
	for begin := time.Now(); ctx.Err() == nil; time.Sleep(pause) {
		waits := false
		for _, c := range cells {
			switch {
			case c.done || c.want == nil:
			case c.arrived.IsZero():
				if c.hasArrived() {
					c.arrived = time.Now()
				} else {
					waits = waits || until == nil || until == c
				}
			case time.Since(c.arrived) > ripe:
				p.judge(c)
			}
		}
		if !waits || time.Since(begin) > long {
			return
		}
	}
}

// judge decides how a change that has arrived was found.
func (p *pair) judge(c *trial) {
	if c.done || c.tainted {
		return
	}
	ours, control, err := p.look(c)
	switch {
	case err != nil:
		c.unknown("%v", err)
	case p.interval != rarely: // second round: no hook reported it in the first one
		c.finish(Scanned, "")
	default:
		c.attribute(ours, control)
	}
}

// attribute decides from the counters of the cell's map and of the control map what has found a change of the first round.
func (c *trial) attribute(ours, control node.MapStatus) {
	unreported := ours.Counters.SettleStamps > c.inPlace
	switch {
	// A per-CPU map gets extra scans whatever the interval, so their number says nothing.
	case c.Type.isPerCPU() && unreported:
		c.finish(Scanned, "")
	case c.Type.isPerCPU():
		c.finish(Captured, "")
	case ours.Counters.Scans == c.before && unreported:
		c.tainted = true // a scan is counted only when it ends
	case ours.Counters.Scans == c.before:
		c.finish(Captured, "")
	case control.Counters.Scans == c.control:
		c.finish(Triggered, "")
	default:
		c.tainted = true
	}
}

// look returns the status of the cell's map and that of the control map.
func (p *pair) look(c *trial) (ours, control node.MapStatus, err error) {
	all, err := p.ours.node.Maps(context.Background())
	if err != nil {
		return ours, control, err
	}
	return all[slices.Index(p.maps, c.owner)], all[slices.Index(p.maps, p.control)], nil
}
