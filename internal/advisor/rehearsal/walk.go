package rehearsal

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/private"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	// One iteration of the event loop reads at most chunkSlots slots, and looks up about chunkKeys
	// keys.
	chunkSlots = 4096
	chunkKeys  = 1024

	// maxElements limits how far a chain of links is followed. A real connection has one to three
	// elements.
	maxElements = 8
)

// element is one map entry of a connection.
type element struct {
	in    *Map
	slot  crdt.Slot
	entry crdt.Entry
	late  bool // late is true if the entry has not arrived yet, and so has no slot.
}

func (e element) same(o element) bool {
	if e.in != o.in || e.late != o.late {
		return false
	}
	if e.late { // A late entry has no slot in the store.
		return bytes.Equal(e.entry.Key, o.entry.Key)
	}
	return e.slot == o.slot
}

// linkID identifies a line of the option keeps by its map and its index in Map.Compiled.
type linkID struct {
	mapName string
	index   int
}

// measureOverflow finds out how many entries do not fit into each map on standby. Entries that this
// host could not write in any case need no capacity.
func (r *run) measureOverflow(ctx context.Context) error {
	for _, c := range r.order {
		needed := 0
		for next, more := crdt.Slot(0), true; more; {
			more = false
			if err := r.readMap(ctx, c.Name, func(m *Map) {
				if entries, _ := m.Store.Len(); !m.Standby || m.Elements == nil || entries <= m.limit() {
					return
				}
				for end := min(m.Store.Slots(), next+chunkSlots); next < end; next++ {
					if e, known := m.Store.At(next); known && !e.Deleted && !m.Store.IsOver(next) {
						if _, why := missingName(m, e); why == "" && !m.Elements.IsTaken(e) {
							needed++
						}
					}
				}
				more = next < m.Store.Slots()
				// An LRU map needs only the most recent entries, and m.Capacity says how many those
				// are.
				if m.Shape.Evicts() {
					needed = min(needed, m.Capacity)
				}
				r.overflow[c.Name] = max(0, needed-m.limit())
			}); err != nil {
				return err
			}
		}
	}
	return nil
}

// walk counts the connections that begin in each map.
func (r *run) walk(ctx context.Context) error {
	for _, c := range r.order {
		var next, end crdt.Slot
		for begun := false; !begun || next < end; begun = true {
			if err := r.read(ctx, func() {
				m := r.mapNamed(c.Name)
				if m.Store == nil { // This host has never had the map, or a reload has removed it meanwhile.
					end = 0
					return
				}
				if !begun && !r.countedElsewhere(c.Name) {
					end = m.Store.Slots()
				}
				next = r.walkChunk(m, next, end)
			}); err != nil {
				return err
			}
		}
		if err := r.walkLate(ctx, c.Name); err != nil {
			return err
		}
	}
	return nil
}

// countedElsewhere reports whether the connections of a map are already counted with an earlier map
// that refers to it. This applies only if this host lacks one of the two maps. Otherwise, count
// follows the links of each element.
func (r *run) countedElsewhere(name string) bool {
	for _, from := range r.order {
		if from.Name == name {
			break
		}
		if from.KeepsMap(name) && (r.mapNamed(from.Name).Elements == nil || r.mapNamed(name).Store == nil) {
			return true
		}
	}
	return false
}

// walkChunk is one iteration of walk. It returns the slot at which to continue.
func (r *run) walkChunk(m *Map, next, end crdt.Slot) crdt.Slot {
	carriers := r.carriers[m.Name]
	for end = min(end, next+chunkSlots); next < end && r.lookups < chunkKeys; next++ {
		e, known := m.Store.At(next)
		if !known || e.Deleted || m.Store.IsOld(next, e) {
			continue
		}
		r.entries = true
		t := r.tallies[carriers.Of(e.Version.Member)]
		isCurrent := func() bool { return !m.Store.IsOver(next) || t.passedOnlyHere(m, e) }
		if t != nil && !r.isCounted(m, next) && isCurrent() {
			r.count(t, element{in: m, slot: next, entry: e})
		}
	}
	return next
}

func (r *run) isCounted(m *Map, slot crdt.Slot) bool {
	bits := r.counted[m.Name]
	return int(slot/64) < len(bits) && bits[slot/64]&(1<<(slot%64)) != 0
}

// setCounted notes that an element is part of a counted connection.
func (r *run) setCounted(t *tally, e element) {
	if e.late {
		t.late[e.in.Name].missing[string(e.entry.Key)] = crdt.Entry{}
		return
	}
	bits := r.counted[e.in.Name]
	for int(e.slot/64) >= len(bits) {
		bits = append(bits, 0)
	}
	bits[e.slot/64] |= 1 << (e.slot % 64)
	r.counted[e.in.Name] = bits
}

// trace sets r.path to the connection that begins with an element, and returns the first cause that
// would end it.
func (r *run) trace(t *tally, first element) (why cause) {
	r.path = append(r.path[:0], first)
	for i := 0; i < len(r.path); i++ {
		r.setCounted(t, r.path[i])
		if why.kind == "" {
			why = r.obstacleTo(t, r.path[i])
		}
		if broken := r.follow(t, r.path[i]); why.kind == "" {
			why = broken
		}
	}
	return why
}

// count counts the connection that begins with an element, or postpones it if its obstacle may be
// temporary.
func (r *run) count(t *tally, first element) {
	why := r.trace(t, first)
	r.begins[first.in.Name]++
	if why.kind != "" && isMoot(first) {
		t.moot++
		return
	}
	// A full LRU map under traffic has always evicted some old elements since its last scan. That
	// is normal, so these connections are not counted.
	if elements := first.in.Elements; why.kind == status.ObstacleRemoved && elements.MayEvict(first.slot, first.entry) && !elements.Has(first.entry) {
		return
	}
	r.noteIdle(t)
	if !r.postpone(t, why) {
		t.add(why, 1)
	}
}

// isMoot reports whether an element can be ignored because it refers to a table row that no
// failover needs, such as a backend that the element's owner has removed too.
func isMoot(e element) bool {
	var row *schema.MissingRow
	return e.in.Elements != nil && errors.As(cmp.Or(e.in.Elements.Translate(e.entry)), &row) && row.IsMoot()
}

// follow appends to r.path the elements that the given element refers to. It returns a cause if
// their map is missing.
func (r *run) follow(t *tally, from element) (broken cause) {
	for i, link := range from.in.Compiled {
		to := r.mapNamed(link.To)
		if to.Elements == nil {
			return cause{link.To, status.ObstacleMap, ""}
		}
		key, fits := from.in.Elements.Refer(i, from.entry)
		if !fits {
			continue // noteMap reports Link.Misfit.
		}
		next := element{in: to}
		var known bool
		next.slot, known = to.Store.Find(key)
		if known {
			next.entry, _ = to.Store.At(next.slot)
		}
		if late := t.late[to.Name]; (!known || next.entry.Deleted) && late != nil {
			next.entry, next.late = late.missing[string(key)]
			known = next.late && next.entry.Key != nil
		}
		switch id := (linkID{from.in.Name, i}); {
		case known && !next.entry.Deleted:
			r.dangling[id] = -1
			if len(r.path) < maxElements && !slices.ContainsFunc(r.path, next.same) {
				r.path = append(r.path, next)
			}
		case r.dangling[id] >= 0:
			r.dangling[id]++
		}
	}
	return cause{}
}

// obstacleTo returns why the programs of this host would not find an element, or a zero cause if
// they would.
func (r *run) obstacleTo(t *tally, e element) cause {
	m := e.in
	switch {
	case e.late:
		return cause{m.Name, status.ObstacleLate, ""}
	case m.Unusable != nil:
		return cause{m.Name, status.ObstacleMap, ""}
	case r.unused[m.Name]:
		return cause{m.Name, status.ObstacleProgram, ""}
	case m.Direction == option.DirectionSend:
		return cause{m.Name, status.ObstacleDirection, ""}
	case m.Frozen:
		return cause{m.Name, status.ObstacleFrozen, ""}
	case m.Elements.IsTaken(e.entry):
		return cause{m.Name, status.ObstacleRefused, "this host has its own elements with the same keys, which the option only leaves out"}
	}
	if kind, why := missingName(m, e.entry); why != "" {
		return cause{m.Name, kind, why}
	}
	if t.passedOnlyHere(m, e.entry) {
		return cause{m.Name, status.ObstacleTime, ""}
	}
	r.lookups++
	pending, evicted := m.Elements.Lacks(e.slot)
	present := m.Elements.Has(e.entry)
	full := cause{m.Name, status.ObstacleRoom, ""}
	switch {
	case m.Standby && !r.host.HasRole:
		return cause{m.Name, status.ObstacleStandby, ""}
	case m.Standby && !present && t.ends[full] < r.overflow[m.Name]:
		return full
	case m.Standby:
		t.Takeover = t.Takeover || !present
		return cause{}
	case present && !pending:
		return cause{}
	case evicted, m.Into != "" && m.WritableReason != "" && !pending, pending && errors.Is(m.Refusal, mapwatch.ErrFull):
		return full
	case pending && m.Refusal != nil:
		return cause{m.Name, status.ObstacleRefused, private.Reveal(m.Refusal)}
	case pending:
		return cause{m.Name, status.ObstacleLate, ""}
	}
	return cause{m.Name, status.ObstacleRemoved, ""}
}

// passedOnlyHere reports whether a time of an entry has passed by this host's clock, and not yet by
// the member's.
func (t *tally) passedOnlyHere(m *Map, e crdt.Entry) bool {
	ahead := -t.member.ClockOffset
	return ahead >= time.Second && m.Elements != nil && m.Elements.PassedWithin(e, ahead)
}

// missingName describes the interface or table row that an entry refers to and this host lacks,
// with the remedy. why is empty if nothing is missing.
func missingName(m *Map, e crdt.Entry) (kind, why string) {
	keyErr, valueErr := m.Elements.Translate(e)
	err := cmp.Or(keyErr, valueErr)
	if err == nil {
		return "", ""
	}
	if row, is := errors.AsType[*schema.MissingRow](err); is {
		if row.Content == nil || row.Removed {
			return status.ObstacleRow, row.Revealed()
		}
		return status.ObstacleRow, fmt.Sprintf("table %s has no row with %s=0x%x: add that row on this host", row.Table, row.By, row.Content)
	}
	missing, is := errors.AsType[*schema.MissingInterface](err)
	if !is || !missing.HasName() || missing.Of != "" {
		return status.ObstacleInterface, private.Reveal(err)
	}
	why = "this host has no interface " + missing.Name
	if keyErr != nil { // An interface in a key must match by its main name, not by an altname.
		why += ", which is in keys: create it, or rename the one in its place: ip link set dev NAME name " + missing.Name
	} else {
		why += ": create it, or give the one in its place this second name: ip link property add dev NAME altname " + missing.Name
	}
	return status.ObstacleInterface, why
}
