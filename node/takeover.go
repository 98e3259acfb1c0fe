package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/internal/text/private"
	"github.com/mapgossip/mapgossip/node/internal/detect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// ErrNoTakeover: SetRole has no map to give a role to.
var ErrNoTakeover = errors.New("apply=takeover is not set")

// After each fillStep entries of a takeover, the event loop does what else is due.
const fillStep = 64 << 10

// RoleReport says what became of one map in SetRole. The JSON names are a contract.
type RoleReport struct {
	Map        string  `json:"map"`
	Role       Role    `json:"role"`
	Written    int     `json:"written"` // entries that had waited for the takeover and are in the kernel map now
	DurationMS float64 `json:"duration_ms"`
	Error      string  `json:"error"` // what is missing; the map has the role anyway
}

// roles are those that the last calls of SetRole gave. Maps that come later have one, too.
type roles struct {
	Boot   string   `json:"boot"` // the kernel's boot ID; after a reboot, every map is on standby
	Active bool     `json:"active"`
	Except []string `json:"except,omitempty"` // these maps have the other role

	// During a handover, all maps have one role.
	To   string `json:"handover_to,omitempty"`   // on standby: this host hands over to that member
	From string `json:"handover_from,omitempty"` // active: that member hands over to this host
}

// hostRole returns RoleActive if any map is active. Without maps, it returns the role of those to come.
func (tb *table) hostRole() Role {
	role := tb.roles.of("")
	for _, c := range tb.targets {
		if its := tb.role(c.MapConfig); its == RoleActive {
			return its
		} else if its != "" {
			role = its
		}
	}
	return role
}

// setHandover notifies a map that has just got its role whether this host is the outgoing or the incoming side of a handover.
func (bd *binder) setHandover(b *binding) {
	r := bd.maps.roles
	if b.Apply != ApplyTakeover || r.of(b.Name) != r.of("") {
		r = roles{}
	}
	b.State.Conns.SetHandover(r.To, r.From != "")
	b.State.SetOptions(bd.rules(&b.Parsed))
}

func (r roles) of(name string) Role {
	if r.Active != slices.Contains(r.Except, name) {
		return RoleActive
	}
	return RoleStandby
}

// give returns the roles after a map got one.
func (r roles) give(name string, role Role) roles {
	r.Except = slices.DeleteFunc(slices.Clone(r.Except), func(other string) bool { return other == name })
	if r.of(name) != role {
		r.Except = append(r.Except, name)
	}
	return r
}

// assignRole gives a binding that begins its role.
func (bd *binder) assignRole(b *binding) {
	if bd.maps.role(b.MapConfig) == RoleStandby {
		b.State.StandBy(bd.clock.now(), bd.clock.time().UnixNano())
	}
	bd.setHandover(b)
}

// SetRole gives maps with ApplyTakeover a role. Without names, all of them get it, those that
// come later included. A map that has the role keeps it.
//
// With RoleActive, SetRole returns when the kernel maps have all entries that waited. With
// RoleStandby, it first merges and sends the last changes of programs. Both need no other
// member. If ctx ends before the role has changed, SetRole returns early. A takeover that has
// begun goes on to its end.
//
// During a handover (see Handover), all maps get the role, whatever the names. RoleActive completes the
// handover on the incoming member. On the outgoing member it undoes the handover, and waits some seconds at
// most until the other member is on standby.
//
// Roles survive a restart of the Node if there is a state directory, but no reboot.
//
// Errors: ErrUnknownMap, ErrNoTakeover, ErrStopped, or the cause of the end of ctx. Then no
// role has changed. What went wrong later is in the reports.
func (n *Node) SetRole(ctx context.Context, role Role, names ...string) ([]RoleReport, error) {
	var undone string
	reports, err := n.changeRoles(ctx, roleChange{role: role, names: names, successor: &undone})
	if err == nil && role == RoleActive && undone != "" {
		if err := n.handover.recall(undone); err != nil {
			n.log.Warn("the handover is undone here, and the other member may still be active", "member", undone, "error", err)
		}
	}
	if err == nil {
		n.handover.notifyAll()
	}
	return reports, err
}

// roleChange is what changeRoles does.
type roleChange struct {
	role      Role
	names     []string // none: all maps
	to, from  string   // the member to which this host hands over, or from which it takes over
	since     *uint64  // unless nil: fail if handover.changes is no longer this
	successor *string  // unless nil: gets roles.To as it was before
}

var errRolesChanged = errors.New("another command has set the roles meanwhile")

// changeRoles is SetRole without other members.
func (n *Node) changeRoles(ctx context.Context, c roleChange) ([]RoleReport, error) {
	select { // calls take turns, so that the last one counts
	case n.giving <- struct{}{}:
		defer func() { <-n.giving }()
	case <-n.loop.Done():
		return nil, ErrStopped
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	role, all := c.role, len(c.names) == 0
	var names []string
	var refused error
	handingOver, outgoing := false, false
	if err := n.loop.Call(ctx, func() {
		outgoing = n.maps.roles.To != ""
		handingOver = outgoing || n.maps.roles.From != ""
		if names, refused = n.withRoles(c.names); refused == nil && handingOver {
			all = true
			names, refused = n.withRoles(nil)
		}
		if c.since != nil && *c.since != n.handover.changes {
			refused = errRolesChanged
		}
	}); err != nil || refused != nil {
		return nil, errors.Join(err, refused)
	}
	if handingOver || role == RoleStandby && c.to == "" { // what programs did so far counts by the role that ends
		if err := n.lastChanges(ctx, names); err != nil {
			n.log.Warn("the last changes may not be handed over", "error", err)
		}
	}
	if handingOver {
		_ = n.handover.transfer(ctx, conn.Prune, names...) // the next call fails, too
	}
	if outgoing && role == RoleActive {
		n.handover.undo(ctx, names, c.from != "")
	}
	began := n.clock.now()
	if refills := handingOver && c.from != ""; role == RoleActive && !refills {
		_ = n.handover.transfer(ctx, conn.RestartTimers, names...) // After an error, the call below fails and reports it.
	}
	maps, held := make([]*binding, len(names)), make([][]crdt.Slot, len(names))
	if err := n.loop.Call(ctx, func() {
		n.clock.read()
		n.handover.changes++
		if c.successor != nil {
			*c.successor = n.maps.roles.To
		}
		if all {
			n.maps.roles = roles{Active: role == RoleActive, To: c.to, From: c.from}
		}
		n.maps.roles.Boot = n.kernel.Boot()
		for i, name := range names {
			n.maps.roles = n.maps.roles.give(name, role)
			if maps[i] = n.maps.byName[name]; maps[i] == nil {
				continue
			}
			if now := n.clock.now(); role == RoleActive {
				held[i] = maps[i].State.TakeOver(now, n.clock.wall(now))
				n.binder.setHandover(maps[i])
				for _, f := range n.on.TakenOver { // at first what new connections need
					f(&maps[i].Map)
				}
			} else {
				maps[i].State.StandBy(now, n.clock.wall(now))
				n.binder.setHandover(maps[i])
			}
		}
		n.disk.writeMeta()
		n.binder.reportLacking()
	}); err != nil {
		return nil, err
	}
	n.log.Info("the role of maps is set", "role", role, "maps", names)
	if role == RoleActive {
		if err := n.awaitPorts(maps...); err != nil {
			return nil, err
		}
	}
	// Fill all maps before checking any of them. A check can take a whole scan, and a connection needs its elements in all maps.
	for i, b := range maps {
		if role == RoleActive && b != nil {
			if err := n.fill(b, held[i]); err != nil {
				return nil, err
			}
		}
	}
	reports := make([]RoleReport, len(names))
	for i, name := range names {
		reports[i] = RoleReport{Map: name, Role: role}
		if role == RoleActive {
			if err := n.reportFilled(maps[i], held[i], &reports[i]); err != nil {
				return nil, err
			}
		}
		reports[i].DurationMS = phrase.Milliseconds(time.Duration(n.clock.now() - began))
	}
	return reports, nil
}

// withRoles returns those of the maps that have a role. For no names, it returns all that do.
// They are in the order of the configuration, in which those of a group must be filled.
func (n *Node) withRoles(names []string) ([]string, error) {
	var have []string
	for _, c := range n.maps.targets {
		if c.Apply == ApplyTakeover {
			have = append(have, c.Name)
		}
	}
	for _, name := range names {
		if _, known := n.maps.target(name); !known {
			return nil, n.maps.unknownMap(name)
		} else if !slices.Contains(have, name) {
			return nil, fmt.Errorf("map %s has no role: %w, so entries of other hosts are always applied", name, ErrNoTakeover)
		}
	}
	if len(names) > 0 {
		return slices.DeleteFunc(have, func(name string) bool { return !slices.Contains(names, name) }), nil
	}
	if len(have) == 0 && !slices.ContainsFunc(n.maps.configured, func(c option.Parsed) bool { return c.Apply == ApplyTakeover }) {
		return nil, fmt.Errorf("no map has a role: %w, so entries of other hosts are always applied", ErrNoTakeover)
	}
	return have, nil
}

// lastChanges merges what programs have changed in active maps so far, also in place.
func (n *Node) lastChanges(ctx context.Context, names []string) error {
	var active []*detect.Map
	if err := n.loop.Call(ctx, func() {
		for _, name := range names {
			if b := n.maps.byName[name]; b != nil && b.Stage == feature.Live && !b.State.Standby.Idle() {
				active = append(active, b.scan)
			}
		}
	}); err != nil || len(active) == 0 {
		return err
	}
	return n.scanner.Flush(ctx, func(m *feature.Map) bool {
		return slices.ContainsFunc(active, func(b *detect.Map) bool { return b.Map == m })
	})
}

// awaitPorts waits until the ports that the maps' connections use are removed from the programs' pools of free ports.
func (n *Node) awaitPorts(maps ...*binding) error {
	return n.loop.WaitUntil(context.Background(), func() bool { return !slices.ContainsFunc(maps, sweepsPorts) })
}

// fill writes the entries that waited for a takeover to the kernel map.
func (n *Node) fill(b *binding, held []crdt.Slot) error {
	ctx := context.Background() // the call that began the takeover may end, the takeover must not
	for step := range slices.Chunk(held, fillStep) {
		if err := n.loop.Call(ctx, func() { b.State.Conns.Fill(step) }); err != nil {
			return err
		}
	}
	return n.loop.Call(ctx, func() { b.State.Standby.Filled(n.clock.now()) })
}

// reportFilled waits until all keys of a map are settled after fill, and reports what it has. b is nil
// if the map has never been there.
func (n *Node) reportFilled(b *binding, held []crdt.Slot, report *RoleReport) error {
	ctx := context.Background()
	if b != nil {
		// Programs may have removed keys a moment before the takeover.
		if err := n.scanner.CatchUp(ctx, func(o *feature.Map) bool { return o == &b.Map }); errors.Is(err, ErrStopped) {
			return err
		}
	}
	err := n.loop.Call(ctx, func() {
		if b == nil || b.Kernel == nil {
			report.Error = "the map is not there; its entries are written as soon as it is"
			return
		}
		for _, f := range n.on.TakenOver {
			f(&b.Map)
		}
		b.scan.Lost = true // programs may have removed keys on standby without a record
		for _, slot := range held {
			if pending, _ := b.State.Backlog.Lacks(slot); !pending {
				report.Written++
			}
		}
		report.Error = private.Reveal(n.health.problem(b))
		if o := b.survey.Obstacles(b.State); report.Error == "" && o.Excused.Entries > 0 {
			entries, row := o.Unresolved()
			report.Error = fmt.Sprintf("%s not in the kernel map: %s", phrase.Agree(entries, "entry is", "entries are"), private.Reveal(row))
		}
	})
	if err != nil {
		return err
	}
	if err := n.awaitPorts(b); err != nil {
		return err
	}
	return n.discountEvicted(b, held, report)
}
