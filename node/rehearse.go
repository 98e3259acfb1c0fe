package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// A rehearsal walks through the stores, looks each entry of the other host up in the kernel map here, and
// follows what it refers to (MapOptions.Keeps). It asks the other member which entries are still to come.
// Like Diff, it does so in many short turns of the owner, and writes nothing.

// Rehearsal says what would become of the connections of another host if that died now: whether programs of
// this host would find them. The JSON names are a contract.
type Rehearsal struct {
	Host      string     `json:"host"`      // node ID
	State     string     `json:"state"`     // of the member: alive, suspect, dead or left
	Counted   string     `json:"counted"`   // what the numbers count: connections; entries, if no map has the option keeps; or connections and other entries
	Total     int        `json:"total"`     // that the other host has
	GoOn      int        `json:"go_on"`     // of these, the ones that would go on here
	Takeover  bool       `json:"takeover"`  // they would once this host has taken over: some maps are on standby
	OK        bool       `json:"ok"`        // all would go on, and there are no obstacles
	Obstacles []Obstacle `json:"obstacles"` // those that end most connections first
}

// Obstacle is a reason why connections would not go on. The JSON names are a contract.
type Obstacle struct {
	Map  string `json:"map"`  // empty: it is about the whole host
	Kind string `json:"kind"` // one of the Obstacle constants
	Ends int    `json:"ends"` // connections that would end because of this. Each counts once. 0: not known, or it harms them later
	Text string `json:"text"` // the cause, and the way out
}

// Kinds of obstacles. More may come.
const (
	ObstacleMap       = "map"       // this host lacks the map, or it has another layout
	ObstacleProgram   = "program"   // no program on this host uses the map
	ObstacleDirection = "direction" // the map never gets entries of other hosts
	ObstacleFrozen    = "frozen"    // likewise, because its loader has frozen it
	ObstacleStandby   = "standby"   // nothing would make this host take over
	ObstacleInterface = "interface" // this host lacks a network interface
	ObstacleRoom      = "room"      // the map is too small
	ObstacleRefused   = "refused"   // the kernel does not take the entries
	ObstacleRemoved   = "removed"   // something on this host has removed them
	ObstacleLate      = "late"      // they are not here yet
	ObstacleTime      = "time"      // the clocks of the two hosts differ, so times in the entries are over here
	ObstacleFields    = "fields"    // bytes of the map mean something else here
	ObstacleFree      = "free"      // new connections would get ports or the like that are in use
	ObstacleBehind    = "behind"    // the other host's latest changes may be missing
	ObstacleKeeps     = "keeps"     // the option keeps of the map leads nowhere
)

// cause is an Obstacle without its number.
type cause struct{ name, kind, detail string }

// tally is one Rehearsal in the making.
type tally struct {
	Rehearsal
	member gossip.Member
	ends   map[cause]int
	late   map[string]*lateEntries // by map

	unknown map[string]int // maps that this host has never had: how many entries the other one has
}

// piece is an element that a connection consists of. absent means that it is not here yet.
type piece struct {
	b      *binding
	slot   crdt.Slot
	entry  crdt.Entry
	absent bool
}

// A connection has one to three elements. Chains of references that are longer end here.
const mostElements = 8

type rehearsal struct {
	n       *Node
	tallies map[string]*tally
	order   []MapConfig            // those whose elements refer to others come first
	counted map[string][]uint64    // by map: a bit for each slot that is part of a counted connection
	rooms   map[string]int         // by map on standby: how many entries it could not take
	links   map[string]map[int]int // by map and link of Keeps: how many references led nowhere; -1: one did not
	programs
	idle   map[string]bool   // maps that no program uses
	unsaid map[string]string // by map: times that it has no field for
	looked int               // lookups in this turn
	path   []piece           // of the present connection
}

// Rehearse says for another member what would happen if its host died now; for all of them without a name.
// It changes nothing.
//
// This is no snapshot of one moment: what changes meanwhile may count or not.
//
// Errors: ErrUnknownMember, ErrStopped, or the cause of the end of ctx.
func (n *Node) Rehearse(ctx context.Context, member string) ([]Rehearsal, error) {
	r := rehearsal{n: n, tallies: make(map[string]*tally), counted: make(map[string][]uint64),
		rooms: make(map[string]int), idle: make(map[string]bool), links: make(map[string]map[int]int)}
	hosts, err := r.hosts(member)
	if err != nil {
		return nil, err
	}
	if err := n.call(ctx, r.begin); err != nil {
		return nil, err
	}
	if r.programs = (programReader{n.kernel, n.log}).read(ctx, r.order); r.programs.err != nil {
		n.log.Debug("a rehearsal does not know which maps programs use", "error", r.programs.err)
	}
	if err := n.call(ctx, func() {
		for b := range n.withKernel() {
			r.idle[b.Name] = !r.use(b) && !r.isOfDaemon(b, r.order)
		}
	}); err != nil {
		return nil, err
	}
	if r.unsaid, err = n.unsaidTimes(ctx); err != nil {
		return nil, err
	}
	for _, t := range hosts {
		if err := r.askLate(ctx, t); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(r.awaitLate(ctx), r.askUnknown(ctx)); err != nil {
		return nil, err
	}
	for _, c := range r.order {
		if err := r.measure(ctx, c); err != nil {
			return nil, err
		}
	}
	for _, c := range r.order {
		if err := r.walk(ctx, c); err != nil {
			return nil, err
		}
	}
	list := make([]Rehearsal, len(hosts))
	for i, t := range hosts {
		if err := n.call(ctx, func() { r.judge(t) }); err != nil {
			return nil, err
		}
		list[i] = t.Rehearsal
	}
	return list, ctx.Err()
}

// hosts returns a tally for the member of that name or, without a name, for all others that live or are
// missed.
func (r *rehearsal) hosts(name string) (hosts []*tally, err error) {
	var others []string
	for _, m := range r.n.cluster.Members() {
		if m.Self {
			continue
		}
		missed := m.State != gossip.StateLeft && m.State != gossip.StateDead || m.Absent
		if missed {
			others = append(others, m.Node)
		}
		if name == m.Node || name == "" && missed {
			t := &tally{member: m, ends: make(map[cause]int), late: make(map[string]*lateEntries), unknown: make(map[string]int)}
			t.Host, t.State = m.Node, m.State
			if was := r.tallies[m.Node]; was == nil {
				hosts = append(hosts, t)
			} else if was.State == gossip.StateAlive { // an earlier run of the same member
				continue
			} else {
				hosts[slices.Index(hosts, was)] = t
			}
			r.tallies[m.Node] = t
		}
	}
	slices.SortFunc(hosts, func(a, b *tally) int { return strings.Compare(a.Host, b.Host) })
	if len(hosts) > 0 || name == "" {
		return hosts, nil
	}
	slices.Sort(others)
	others = slices.Compact(others)
	switch self := name == r.n.config.Node; {
	case self && len(others) > 0:
		return nil, thisMemberError(fmt.Sprintf("rehearse the end of %q: that is this host: run 'mapgossip rehearse %s' on the one that is to take over, such as %s. Here, 'mapgossip rehearse' says what this host would do if another one died", name, name, others[0]))
	case self:
		return nil, thisMemberError(fmt.Sprintf("rehearse the end of %q: that is this host, and there is no other member that could take over", name))
	case len(others) == 0:
		return nil, fmt.Errorf("rehearse the end of %q: %w: there are no other members", name, ErrUnknownMember)
	}
	return nil, fmt.Errorf("rehearse the end of %q: %w: the others are %s", name, ErrUnknownMember, strings.Join(others, ", "))
}

// begin puts the maps in their order: before one whose elements others refer to come those others. So each
// connection is met at its beginning, and counted once.
func (r *rehearsal) begin() {
	rest := r.n.targets.Configs()
	for len(rest) > 0 {
		first := max(0, slices.IndexFunc(rest, func(c MapConfig) bool { // 0: they refer to each other
			return !slices.ContainsFunc(rest, func(o MapConfig) bool { return o.Name != c.Name && option.KeepsMap(o, c.Name) })
		}))
		r.order = append(r.order, rest[first])
		rest = slices.Delete(rest, first, first+1)
	}
}

// measure finds out for how many entries a map on standby has no room. Entries that this host could not write
// in any case take none.
func (r *rehearsal) measure(ctx context.Context, c MapConfig) error {
	taken := 0
	for next, more := crdt.Slot(0), true; more; {
		more = false
		if ctx.Err() != nil { // call may still succeed then
			return context.Cause(ctx)
		}
		if err := r.on(ctx, c.Name, func(b *binding) {
			if entries, _ := b.Store.Len(); !b.Standby.On() || b.kernel == nil || entries <= b.shape.MaxEntries {
				return
			}
			for end := min(b.Store.Slots(), next+chunkSlots); next < end; next++ {
				if e, known := b.Store.At(next); known && !e.Deleted && b.lacksInterface(e) == "" {
					taken++
				}
			}
			more = next < b.Store.Slots()
			if b.shape.Evicts() { // the others are old
				taken = min(taken, b.Cache.Capacity())
			}
			r.rooms[c.Name] = max(0, taken-b.shape.MaxEntries)
		}); err != nil {
			return err
		}
	}
	return nil
}

// on runs f with a map on the owner, if there is one.
func (r *rehearsal) on(ctx context.Context, name string, f func(*binding)) error {
	return r.n.call(ctx, func() {
		if b := r.n.byName[name]; b != nil {
			f(b)
		}
	})
}

// askUnknown finds out how many entries the others have of maps that this host has never had.
func (r *rehearsal) askUnknown(ctx context.Context) error {
	lacks := make(map[string]bool)
	for _, m := range r.n.Members() {
		t := r.tallies[m.Node]
		for _, name := range m.Lacks {
			lacks[name] = lacks[name] || m.Self
		}
		for _, name := range m.Alone {
			lacks[name] = lacks[name] || t != nil
		}
	}
	if err := r.n.call(ctx, func() {
		for name := range r.n.byName {
			delete(lacks, name)
		}
	}); err != nil || len(lacks) == 0 {
		return err
	}
	for _, view := range r.n.cluster.Views(ctx) {
		t := r.tallies[view.Node]
		if t == nil {
			continue
		}
		for _, m := range view.Value.Maps {
			if lacks[m.Name] {
				t.unknown[m.Name] = m.Entries
			}
		}
	}
	return nil
}

// walk counts the connections that begin in a map.
func (r *rehearsal) walk(ctx context.Context, c MapConfig) error {
	var next, end crdt.Slot
	for begun := false; !begun || next < end; begun = true {
		if ctx.Err() != nil { // call may still succeed then
			return context.Cause(ctx)
		}
		if err := r.on(ctx, c.Name, func(b *binding) {
			if !begun && !r.stoodFor(c) {
				end = b.Store.Slots()
			}
			next = r.turn(b, next, end)
		}); err != nil {
			return err
		}
	}
	return r.walkLate(ctx, c.Name)
}

// stoodFor reports whether the connections of a map are counted with those of another one that refers to it.
// If both are there, count finds out which of their elements belong together.
func (r *rehearsal) stoodFor(c MapConfig) bool {
	for _, keeper := range r.order {
		if keeper.Name == c.Name {
			break
		}
		from, to := r.n.byName[keeper.Name], r.n.byName[c.Name]
		if option.KeepsMap(keeper, c.Name) && (from == nil || from.kernel == nil || to == nil) {
			return true
		}
	}
	return false
}

// turn is one turn of the owner. It returns the slot at which to continue.
func (r *rehearsal) turn(b *binding, next, end crdt.Slot) crdt.Slot {
	r.looked = 0
	for end = min(end, next+chunkSlots); next < end && r.looked < diffKeys; next++ {
		e, known := b.Store.At(next)
		if !known || e.Deleted || b.Cache.IsOld(next, e) {
			continue
		}
		if t := r.tallies[e.Version.Member]; t != nil && !r.isCounted(b, next) {
			r.count(t, piece{b: b, slot: next, entry: e})
		}
	}
	return next
}

func (r *rehearsal) isCounted(b *binding, slot crdt.Slot) bool {
	bits := r.counted[b.Name]
	return int(slot/64) < len(bits) && bits[slot/64]&(1<<(slot%64)) != 0
}

// setCounted notes that an element is part of a counted connection.
func (r *rehearsal) setCounted(t *tally, of piece) {
	if of.absent {
		if late := t.late[of.b.Name]; late != nil {
			late.missing[string(of.entry.Key)] = crdt.Entry{}
		}
		return
	}
	bits := r.counted[of.b.Name]
	for int(of.slot/64) >= len(bits) {
		bits = append(bits, 0)
	}
	bits[of.slot/64] |= 1 << (of.slot % 64)
	r.counted[of.b.Name] = bits
}

// count counts a connection that begins with this element, with the first cause that would end it.
func (r *rehearsal) count(t *tally, first piece) {
	r.path = append(r.path[:0], first)
	var why cause
	for i := 0; i < len(r.path); i++ {
		r.setCounted(t, r.path[i])
		if why.kind == "" {
			why = r.wouldEnd(t, r.path[i])
		}
		if broken := r.follow(t, r.path[i]); why.kind == "" {
			why = broken
		}
	}
	t.add(why, 1)
}

// add counts connections. Without a cause, they would go on.
func (t *tally) add(why cause, connections int) {
	t.Total += connections
	if why.kind == "" {
		t.GoOn += connections
	} else if connections > 0 {
		t.ends[why] += connections
	}
}

// follow adds the elements to the path that one refers to.
func (r *rehearsal) follow(t *tally, from piece) (broken cause) {
	if from.b.Keeps == "" || from.b.kernel == nil {
		return cause{}
	}
	links := r.n.keeps.linksOf(from.b)
	for i := range links {
		to := r.n.byName[links[i].to]
		if to == nil || to.kernel == nil {
			return cause{links[i].to, ObstacleMap, ""}
		}
		key, fits := refer(links[i].key, from.b.kernel, from.entry, to.kernel)
		if !fits {
			continue // the status says it
		}
		next := piece{b: to}
		var known bool
		if next.slot, known = to.Store.Find(key); known {
			next.entry, _ = to.Store.At(next.slot)
		}
		if late := t.late[to.Name]; (!known || next.entry.Deleted) && late != nil {
			next.entry, next.absent = late.missing[string(key)]
			known = next.absent && next.entry.Key != nil
		}
		r.led(from.b.Name, i, known && !next.entry.Deleted)
		if known && !next.entry.Deleted && len(r.path) < mostElements && !slices.ContainsFunc(r.path, next.same) {
			r.path = append(r.path, next)
		}
	}
	return cause{}
}

func (e piece) same(o piece) bool {
	return e.b == o.b && e.absent == o.absent && (e.absent && bytes.Equal(e.entry.Key, o.entry.Key) || !e.absent && e.slot == o.slot)
}

// led notes whether a reference led to an element.
func (r *rehearsal) led(name string, link int, there bool) {
	if r.links[name] == nil {
		r.links[name] = make(map[int]int)
	}
	switch vain := r.links[name][link]; {
	case there:
		r.links[name][link] = -1
	case vain >= 0:
		r.links[name][link]++
	}
}

// wouldEnd returns why programs of this host would not find an element; a zero cause: they would.
func (r *rehearsal) wouldEnd(t *tally, of piece) cause {
	b := of.b
	if of.absent {
		return cause{b.Name, ObstacleLate, ""}
	}
	switch {
	case b.kernel == nil || b.gone != nil:
		return cause{b.Name, ObstacleMap, ""}
	case r.idle[b.Name]:
		return cause{b.Name, ObstacleProgram, ""}
	case b.Direction == DirectionSend:
		return cause{b.Name, ObstacleDirection, ""}
	case b.frozen:
		return cause{b.Name, ObstacleFrozen, ""}
	}
	if name := b.lacksInterface(of.entry); name != "" {
		return cause{b.Name, ObstacleInterface, name}
	}
	if r.isOver(t, of) {
		return cause{b.Name, ObstacleTime, ""}
	}
	r.looked++
	pending, evicted := b.Backlog.Lacks(of.slot)
	there := b.has(of.entry)
	if room := (cause{b.Name, ObstacleRoom, ""}); b.Standby.On() {
		switch {
		case !r.n.mayTakeOver():
			return cause{b.Name, ObstacleStandby, ""}
		case !there && t.ends[room] < r.rooms[b.Name]:
			return room
		}
		t.Takeover = t.Takeover || !there
		return cause{}
	}
	_, refusal := b.Backlog.Pending()
	switch {
	case there && !pending:
		return cause{}
	case evicted, pending && errors.Is(refusal, mapwatch.ErrFull):
		return cause{b.Name, ObstacleRoom, ""}
	case pending && refusal != nil:
		return cause{b.Name, ObstacleRefused, refusal.Error()}
	case pending:
		return cause{b.Name, ObstacleLate, ""}
	}
	return cause{b.Name, ObstacleRemoved, ""}
}

// has reports whether programs of this host find an entry.
func (b *binding) has(e crdt.Entry) bool {
	found, _ := b.kernel.contents(e.Key)
	return slices.ContainsFunc(found, func(c reconcile.Content) bool { return c.Present }) || b.kernel.unlisted(e.Key, e.Value).Present
}

// mayTakeOver reports whether something has given this host a role since it booted. Else nothing is likely to
// do so when the other host dies.
func (n *inventory) mayTakeOver() bool {
	boot := n.kernel.Boot()
	return boot == "" || n.roles.Boot == boot
}

// inKeys is added to what lacksInterface returns if second names of interfaces do not help.
const inKeys = ", which is in keys"

// lacksInterface says which interface an entry names that this host lacks; empty: none.
func (b *binding) lacksInterface(e crdt.Entry) string {
	if !b.hasInterfaces() {
		return ""
	}
	t := b.translation()
	host := t.view.Host()
	_, inKey := t.schema.Key.Host(nil, e.Key, nil, host)
	_, inValue := t.schema.Value.Host(nil, e.Value, nil, host)
	why, is := strings.CutSuffix(sentence(cmp.Or(inKey, inValue)), ": the entry waits for it")
	if is && inKey != nil {
		why += inKeys
	}
	return why
}

// isOver reports whether an entry has a time that is over by the clock of this host, and not by that of the
// other one.
func (r *rehearsal) isOver(t *tally, of piece) bool {
	v, is := of.b.timed()
	if !is || t.member.ClockOffset > -time.Second {
		return false
	}
	now := v.view.Now().UnixNano() // by the clock of this host, also if others disagree
	return v.schema.Value.HasTime(of.entry.Value, now+int64(t.member.ClockOffset), now)
}
