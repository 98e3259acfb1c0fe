package node

import (
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/field/outline"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// past is all that is known of a map between two beginnings: its description, which includes the
// layout and the options that it had, its entries and its counts. A start reads it from the state
// directory, binder.end takes it from a binding, and a conversion makes it from another past.
// binder.begin consumes it.
//
// A past proves that a kernel map had its entries only if mapMeta.Boot is set.
type past struct {
	mapMeta
	entries restore.Past // entries.Store is nil if the entries are unknown.
	counts  *pastCounts  // counts is nil if the counts are unknown.
	// outdated means that the disk had stalled, so the agent may have written to another kernel map since.
	outdated bool
	refills  bool // See binding.refills.
}

// pastCounts is the part of a past that a map with count fields has.
type pastCounts struct {
	sums      *counter.Counts
	entries   string // entries is the name of the shares in the state directory.
	known     bool   // See counts.known.
	inherited bool   // See counts.checksInherited.
}

func (was *mapMeta) shape() mapwatch.Shape {
	return mapwatch.Shape{Target: was.Target, Type: was.Type, KeyBytes: was.KeyBytes, ValueBytes: was.ValueBytes}
}

func (was *mapMeta) layout() convert.Layout {
	return convert.Layout{MapType: was.Type, Types: was.Conversion.Types, Fields: was.Fields, Outline: was.Outline, KeyBytes: was.KeyBytes, ValueBytes: was.ValueBytes}
}

// layoutChange says how another layout differs from this one, or returns "".
func (was *mapMeta) layoutChange(shape mapwatch.Shape, fields, fieldOutline string) string {
	if before, now := layoutOf(was.shape(), was.Fields), layoutOf(shape, fields); now != before {
		return now + " instead of " + before
	}
	return outline.Change(was.Outline, fieldOutline)
}

// fits reports whether the entries have the layout of another description.
func (was *mapMeta) fits(is *mapMeta) bool {
	return was.layoutChange(is.shape(), is.Fields, is.Outline) == ""
}

// hadKernelMap reports whether the map was last bound to the kernel map with this ID.
func (was *mapMeta) hadKernelMap(boot string, id uint32) bool {
	return boot != "" && id != 0 && was.LastBoot == boot && was.ID == id
}

// replaceKernelMap forgets what was known of the kernel map. id is 0 if there is no other one yet.
func (was *mapMeta) replaceKernelMap(boot string, id uint32) {
	was.Boot = ""
	was.LastBoot = boot
	was.ID = id
	was.WasFilled = false
	was.Tables = nil
	was.AgentTimers = false
}

// release notes that the map has left the configuration, so that its kernel map is free for other uses.
func (was *mapMeta) release() {
	was.WasFilled = was.WasFilled || was.Boot != ""
	was.Released = true
	was.Boot = ""
}

// countedSoFar returns the count fields of this layout and of the earlier ones.
func (was *mapMeta) countedSoFar() []string {
	all := slices.Concat(was.Counted, schema.CountFields(was.Fields))
	slices.Sort(all)
	return slices.Compact(all)
}

// describeIn adds the descriptions of a past and of its counts to those that the state directory gets.
func (p *past) describeIn(all map[string]mapMeta, name string) {
	all[name] = p.mapMeta
	if p.counts == nil {
		return
	}
	shape := counter.Shape(p.KeyBytes, p.Counters)
	all[name+option.CountsSuffix] = mapMeta{Type: shape.Type, KeyBytes: shape.KeyBytes, ValueBytes: shape.ValueBytes, Fields: p.Fields, Outline: p.Outline,
		Entries: &p.counts.entries, Progress: p.counts.sums.Store.Progress().Report(), Released: p.Released}
}

// pasts keeps the pasts that no binding continues, for Config.ForgetAfter: those of maps that were
// taken out of the configuration or renamed, or that have another layout now. After New, only the
// event loop uses it.
type pasts struct {
	clock *clocks
	maps  *table
	held  func() bool // held reports whether a roll-out waits for this agent, see rolloutHold.
	keep  time.Duration

	// byName has the latest past of each map. One that is set aside has the name of its entries,
	// which no map can have.
	byName map[string]*past
}

// put keeps a past under a map's name.
func (all *pasts) put(name string, p *past) {
	p.ClosedAt = all.clock.time().UnixNano()
	for _, other := range all.byName {
		p.ClosedAt = max(p.ClosedAt, other.ClosedAt+1)
	}
	all.byName[name] = p
}

// setAside keeps a past only for its dump, or for a map with another name that gets its kernel map.
func (all *pasts) setAside(p *past) {
	p.release()
	all.put(*p.Entries+" aside", p)
}

// drop forgets a past, if it is kept under that name.
func (all *pasts) drop(name string, p *past) {
	if all.byName[name] == p {
		delete(all.byName, name)
	}
}

// ofKernelMap returns the latest past that had this kernel map, or nil.
func (all *pasts) ofKernelMap(boot string, id uint32) (latest *past) {
	for _, p := range all.byName {
		if p.hadKernelMap(boot, id) && (latest == nil || p.ClosedAt > latest.ClosedAt) {
			latest = p
		}
	}
	return latest
}

// configured describes the pasts of the maps that have not left the configuration.
func (all *pasts) configured() map[string]mapMeta {
	described := make(map[string]mapMeta)
	for name, p := range all.byName {
		if !p.Released {
			described[name] = p.mapMeta
		}
	}
	return described
}

// expire releases the pasts of maps that are not configured, and forgets those that are too old.
// While a roll-out is held, all stay as they are, so that a rollback is an ordinary restart.
func (all *pasts) expire() {
	now := all.clock.time().UnixNano()
	maps.DeleteFunc(all.byName, func(name string, p *past) bool {
		_, wanted := all.maps.target(name)
		isParked := all.held() && !p.Released
		if isParked || all.maps.byName[name] != nil || all.maps.holdOf(name) != nil || p.awaitsDump() {
			return false
		}
		if !wanted {
			p.release()
		}
		if !wanted && p.Owners { // Connections keep their age only across a change of the fields.
			p.entries = restore.Past{}
		}
		return time.Duration(now-p.ClosedAt) > all.keep
	})
}
