package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Member is one member of the cluster as this one sees it. The JSON names are a contract.
type Member struct {
	Node          string     `json:"node"`
	Name          string     `json:"name"` // node ID and boot ID: unique to one run of an agent
	Addr          string     `json:"addr"`
	State         string     `json:"state"` // alive, suspect, dead or left
	Self          bool       `json:"self"`
	BootID        string     `json:"boot_id"`
	Version       string     `json:"version"`
	Zone          string     `json:"zone"`
	InSync        bool       `json:"in_sync"`   // another member could carry all of its traffic, and it that of the others: see docs/guarantees.md
	LastSync      time.Time  `json:"last_sync"` // zero: never
	ClockOffsetMS float64    `json:"clock_offset_ms"`
	RTTMS         float64    `json:"rtt_ms"`
	WhyNot        []string   `json:"why_not"`  // in sync, in words that follow the member's name; empty if it is, or if it left for good
	Differ        []string   `json:"differ"`   // maps whose entries are not those of this member
	Lacks         []string   `json:"lacks"`    // maps that it is to have and lacks: there is no map at its target, one of another shape, or no target
	Alone         []string   `json:"alone"`    // maps that no other living member is to have, probably because of a misspelled name
	Without       []string   `json:"without"`  // of lacks: the maps that its configuration does not name, or that no pin under its patterns has
	Unbacked      []Unbacked `json:"unbacked"` // maps of which no other member could take over from it; by map name
	Absent        bool       `json:"absent"`   // it is gone and missed, until it is back or removed
	Missing       []Missing  `json:"missing"`  // of its kernel maps that do not hold all entries, how many they lack; by map name
	Room          []Room     `json:"room"`     // of its kernel maps that this member has, too, as it last reported; by map name
}

// Room says what the kernel map of one member can hold. Members may have maps of different
// sizes. Entries that do not fit wait until there is room. The JSON names are a contract.
type Room struct {
	Map        string `json:"map"`
	MaxEntries int    `json:"max_entries"`
	Waiting    int    `json:"waiting"` // entries for which the kernel map had no room
}

// If tombstones are older than necessary by this many rounds of anti-entropy,
// MapStatus.HeldBackBy names the member that blocks them.
const heldBackRounds = 3

// MapStatus is the state of one map on this member. The JSON names are a contract.
type MapStatus struct {
	Name          string    `json:"name"`
	Members       int       `json:"members"`          // living members that have the map and take part, this one included
	MembersAlive  int       `json:"members_alive"`    // all living members
	Expected      int       `json:"members_expected"` // of these, the ones that are to have the map, by its option members
	Similar       string    `json:"similar"`          // if this member is alone with the map: a name that others have and that was probably meant
	Target        string    `json:"target"`
	ID            uint32    `json:"id"`
	Type          string    `json:"type"`
	KeyBytes      int       `json:"key_bytes"`
	ValueBytes    int       `json:"value_bytes"`
	MaxEntries    int       `json:"max_entries"`
	Fields        string    `json:"fields"`       // what does not mean the same on every host, by its place; empty: nothing
	NeedsFields   string    `json:"needs_fields"` // fields that the map seems to need and does not have; 'mapgossip suggest' has the reasons
	LocalReason   string    `json:"local_reason"` // why a program can lose changes of local fields while the agent writes their element; empty: it cannot
	Capture       string    `json:"capture"`
	CaptureReason string    `json:"capture_reason"` // why the map is not captured in a better way
	Direction     Direction `json:"direction"`
	Events        Events    `json:"events"`
	Evict         Evict     `json:"evict"` // of lru_hash; empty for other types
	Role          Role      `json:"role"`  // active or standby; empty: entries of other members are always applied
	Held          int       `json:"held"`  // on standby: entries that a takeover would write to the kernel map
	Entries       int       `json:"entries"`
	Tombstones    int       `json:"tombstones"`
	Floor         time.Time `json:"floor"`        // deletes up to this time are forgotten, because all members have them; zero: none yet
	HeldBackBy    string    `json:"held_back_by"` // the member that blocks the next tombstones, or a seed that never answered; empty: they are only too young
	Digest        string    `json:"digest"`       // equal digests mean equal entries
	PendingApply  int       `json:"pending_apply"`
	Evicted       int       `json:"evicted"` // entries that the kernel evicted; they are not written here again
	Bound         bool      `json:"bound"`
	Error         string    `json:"error"`
	Layouts       string    `json:"layouts"` // which members have which layout, in words; empty: all that have the map have the same
	LastScan      time.Time `json:"last_scan"`
	Unsettled     int       `json:"unsettled"`
	Doubt         float64   `json:"doubt_seconds"` // for how long unsettled keys have waited for the kernel or for their lookup
	Counters      Counters  `json:"counters"`
}

// Counters of one map since the agent started. They never decrease.
type Counters struct {
	Captured uint64 `json:"captured"` // records of local changes
	Own      uint64 `json:"own"`      // this member's own writes, recognised in the kernel
	Failed   uint64 `json:"failed"`   // operations that failed and changed nothing
	Dropped  uint64 `json:"dropped"`  // records lost because the ring was full
	Missed   uint64 `json:"missed"`   // changes that no hook saw because the kernel skipped it, for all maps of the host
	Caught   uint64 `json:"caught"`   // of captured: seen by the second program of a hook, because the kernel skipped the first

	Collected uint64 `json:"collected"` // tombstones that all members had, and that were removed
	Deleted   uint64 `json:"deleted"`   // entries of others that were refused because the key had been deleted
	reconcile.Counters
}

// Status is the state of this member and its view of the cluster. The JSON names are a
// contract.
type Status struct {
	Node          string       `json:"node"`
	Cluster       string       `json:"cluster"`
	Version       string       `json:"version"`
	Address       string       `json:"address"`      // IP:port at which the other members dial this one
	AddressFrom   string       `json:"address_from"` // where that comes from, such as "the way to seed lb-1" or "--advertise"
	Ways          []Way        `json:"ways"`         // what is wrong between this member and others
	Started       time.Time    `json:"started"`
	Capture       string       `json:"capture"`
	CaptureReason string       `json:"capture_reason"` // why capture is not better
	Ready         bool         `json:"ready"`
	NotReady      []string     `json:"not_ready"`
	Healthy       bool         `json:"healthy"`
	Unhealthy     []string     `json:"unhealthy"`
	InSync        bool         `json:"in_sync"` // if any host died now, another one could carry all of its traffic: this member is ready, no member is missed, every living member is in sync (Member.InSync), and Splits is empty
	Conflicts     []string     `json:"conflicts"`
	Splits        []string     `json:"splits"`          // seeds that lead from this cluster to another one, or from another one to this one, with the remedy
	Skipped       []string     `json:"skipped"`         // pins that a pattern matches and that are not replicated, and why
	Unshared      []string     `json:"unshared"`        // what the programs of these maps need on another host, and the configuration lacks. Only agents that may read programs know it
	Refused       []string     `json:"refused"`         // hosts whose packets or streams were refused within the last minute, and why; senders can be forged
	StateError    string       `json:"state_error"`     // why the state directory does not keep the state
	Encrypted     bool         `json:"encrypted"`       // there is a keyring, so members encrypt what they send
	ClockOffsetMS float64      `json:"clock_offset_ms"` // of this host's clock to the median of the other living members'; above 0 it is ahead
	Members       []Member     `json:"members"`
	Maps          []MapStatus  `json:"maps"`
	Network       gossip.Stats `json:"network"`
}

// Members returns all known members: this one first, then the others by node ID.
func (n *Node) Members() []Member {
	known, census := n.cluster.Members(), n.cluster.Census()
	members := make([]Member, 0, len(known))
	for _, m := range known {
		m.Differ = withoutCounts(m.Differ, true)
		for _, names := range []*[]string{&m.Lacks, &m.Without, &m.Alone} {
			if plain := withoutCounts(*names, false); len(plain) > 0 {
				*names = plain // the map itself says it, too
			} else {
				*names = withoutCounts(*names, true)
			}
		}
		for name := range m.Unbacked {
			if strings.HasSuffix(name, countsSuffix) {
				delete(m.Unbacked, name)
			}
		}
		members = append(members, Member{
			Node: m.Node, Name: m.Name, Addr: m.Addr, State: m.State, Self: m.Self,
			BootID: m.BootID, Version: m.Version, Zone: m.Zone, InSync: m.InSync, LastSync: m.LastSync,
			ClockOffsetMS: milliseconds(m.ClockOffset), RTTMS: milliseconds(m.RTT),
			WhyNot: whyNot(m, census), Differ: append([]string{}, m.Differ...), Lacks: append([]string{}, m.Lacks...),
			Alone: append([]string{}, m.Alone...), Missing: missing(m.Missing), Room: rooms(m.Room),
			Without: append([]string{}, m.Without...), Unbacked: unbacked(m.Unbacked), Absent: m.Absent,
		})
	}
	slices.SortFunc(members, func(a, b Member) int {
		if a.Self != b.Self {
			if a.Self {
				return -1
			}
			return 1
		}
		return strings.Compare(a.Name, b.Name)
	})
	return members
}

func rooms(known map[string]gossip.Room) []Room {
	list := make([]Room, 0, len(known))
	for name, r := range known {
		list = append(list, Room{name, r.MaxEntries, r.Waiting})
	}
	slices.SortFunc(list, func(a, b Room) int { return strings.Compare(a.Map, b.Map) })
	return list
}

// room returns what the other members get to know of the kernel map's size.
func (b *binding) room() gossip.Room {
	r := gossip.Room{MaxEntries: b.shape.MaxEntries}
	if _, reason := b.Backlog.Pending(); errors.Is(reason, mapwatch.ErrFull) {
		r.Waiting = b.Backlog.Refused()
	}
	return r
}

func milliseconds(d time.Duration) float64 {
	return float64(d.Round(time.Microsecond)) / float64(time.Millisecond)
}

// Maps returns the state of each map, in the order of the configuration. It returns
// ErrStopped after Run has ended, or the cause of the end of ctx.
func (n *Node) Maps(ctx context.Context) ([]MapStatus, error) {
	var maps []MapStatus
	err := n.call(ctx, func() {
		for _, c := range n.targets {
			if n.patterns.ended[c.Name] {
				continue
			}
			if b := n.byName[c.Name]; b != nil {
				maps = append(maps, n.mapStatus(b))
			}
			for _, absent := range n.absent {
				if absent.Name == c.Name {
					s := absent.status()
					s.Role = n.role(c)
					maps = append(maps, s)
				}
			}
		}
	})
	census := n.cluster.Census()
	for i := range maps {
		m := &maps[i]
		m.Members, m.MembersAlive, m.Expected = census.Have[m.Name], census.Members, census.Expected[m.Name]
		if census.Should[m.Name] < m.Expected {
			m.Similar = similarMap(m.Name, census)
		}
	}
	return maps, err
}

// status returns the state of a map of which only the configuration is known.
func (a absentMap) status() MapStatus {
	return MapStatus{Name: a.Name, Target: a.Target, Error: a.why.Error(),
		Direction: cmp.Or(a.Direction, DirectionBoth), Events: cmp.Or(a.Events, EventsAll)}
}

func (n *Node) mapStatus(b *binding) MapStatus {
	shape := b.hostShape()
	s := MapStatus{
		Name: b.Name, Target: b.Target, ID: shape.ID, Type: shape.Type,
		Fields: b.fields, NeedsFields: b.needsFields, LocalReason: b.localReason(),
		KeyBytes: shape.KeyBytes, ValueBytes: shape.ValueBytes, MaxEntries: shape.MaxEntries,
		Direction: cmp.Or(b.Direction, DirectionBoth), Events: cmp.Or(b.Events, EventsAll),
		Digest: b.Store.Digest().String(), Bound: b.gone == nil && b.stage == live,
		Role: n.role(b.MapConfig), Held: b.Backlog.Held(), LastScan: b.lastScan, Unsettled: b.Unsettled.Len(), Doubt: b.Unsettled.Doubt(n.kernel.Now()).Seconds(), Evicted: b.Backlog.Evicted(),
	}
	s.Layouts = layoutsSentence(n.cluster.Layouts(b.Name))
	mode, why := n.captureOf(b)
	s.Capture, s.CaptureReason = string(mode), why
	if b.shape.Evicts() {
		s.Evict = cmp.Or(b.Evict, EvictLocal)
	}
	s.Entries, s.Tombstones = b.Store.Len()
	s.Entries += b.countedOnly
	wall, p := n.wall(n.kernel.Now()), b.Store.Progress()
	if floor := p.Floor(); floor > 0 {
		s.Floor = time.Unix(0, floor).UTC()
	}
	s.HeldBackBy = n.heldBackBy(b, wall)
	c := n.counts(b)
	s.Counters = Counters{c.Captured, c.Own, c.Failed, c.Dropped, c.Missed, c.Caught, b.Store.Collected(), b.Store.Refused(), b.Counters}
	s.PendingApply, _ = b.Backlog.Pending()
	s.Error = n.problem(b)
	return s
}

// problem returns what is wrong with a map, or "". It is called each second, so it reads
// no counts from the kernel.
func (n *observer) problem(b *binding) string {
	pending, reason := b.Backlog.Pending()
	shape := b.hostShape()
	entries, _ := b.Store.Len()
	entries += b.countedOnly
	switch fault := n.fault(b); {
	case fault != "":
		return fault
	case len(b.futures) > 0:
		return b.futures.sentence(n.wall(n.kernel.Now()), n.config.MaxClockSkew)
	case b.Standby.On() && !shape.Evicts() && entries > shape.MaxEntries && b.kernel != nil:
		return fmt.Sprintf("on standby, and too small for a takeover: there are %d entries and room for %d; make the map larger", entries, shape.MaxEntries)
	case reason != nil:
		return fmt.Sprintf("%d entries are not in the kernel map: %v", pending, reason)
	}
	return n.expireProblem(b)
}

// fault returns why the agent cannot serve a map as it is configured, or "".
func (n *observer) fault(b *binding) string {
	switch {
	case b.gone != nil:
		return b.gone.Error()
	case b.refusal != nil:
		return b.refusal.Error()
	case n.captureError != nil && b.kernel != nil:
		return n.captureError.Error()
	}
	if err := n.on.firstFault(b); err != nil {
		return err.Error()
	}
	return ""
}

// Ready reports whether this member has what the cluster knows: every map is bound, captured, and
// filled from a member that was ready itself. If no member is ready, a seed has answered (or this member needs none),
// and this member has exchanged with every living member.
// If it is not ready, Ready returns the reasons. A map that no program has loaded since the start is not
// waited for: there is nothing to fill, and a roll-out must go on. Status.InSync is false.
func (n *Node) Ready(ctx context.Context) (bool, []string) {
	return n.readyUnless(ctx, func(*binding) bool { return false })
}

// readyUnless is Ready without the problem of each map that excused names. excused runs in the event loop.
func (n *Node) readyUnless(ctx context.Context, excused func(*binding) bool) (bool, []string) {
	joined, reasons := n.cluster.Ready()
	maps, err := n.Maps(ctx)
	if err != nil {
		return false, append(reasons, err.Error())
	}
	var filling []string
	skip := make(map[string]bool)       // maps that are not loaded, or excused
	harmless := make(map[string]string) // the problem of a map with which it lacks nothing
	if err := n.call(ctx, func() {
		if n.watch == nil && n.rewatching {
			reasons = append(reasons, "the kernel has not attached the capture yet")
		}
		for _, a := range n.absent {
			skip[a.Name] = errors.Is(a.why, mapwatch.ErrNotFound)
		}
		for _, b := range n.maps {
			if n.patterns.ended[b.Name] {
				continue
			}
			harmless[b.Name] = n.expireProblem(b)
			skip[b.Name] = b.stage == waiting && errors.Is(b.gone, mapwatch.ErrNotFound) || excused(b)
			switch {
			case b.stage != live || b.refusal != nil: // its status has the reason
			case b.announcement != knownFromStart && b.announcement != announcedLate:
				reasons = append(reasons, fmt.Sprintf("map %s: it came late: the cluster is yet to be told of it", b.Name))
			case joined:
				filling = append(filling, b.Name)
				if b.counts != nil {
					filling = append(filling, b.counts.Name)
				}
			}
		}
	}); err != nil {
		return false, append(reasons, err.Error())
	}
	for _, name := range filling {
		if filled, why := n.cluster.Filled(name); !filled {
			reasons = append(reasons, fmt.Sprintf("map %s: not filled: %s", strings.TrimSuffix(name, countsSuffix), why))
		}
	}
	reasons = slices.Compact(reasons) // a map and its counts
	for _, m := range maps {
		if skip[m.Name] {
			continue
		}
		if !m.Bound && m.Error == "" {
			reasons = append(reasons, fmt.Sprintf("map %s: not read yet", m.Name))
		} else if m.Error != "" && m.Error != harmless[m.Name] {
			reasons = append(reasons, fmt.Sprintf("map %s: %s", m.Name, m.Error))
		}
	}
	return len(reasons) == 0, reasons
}

// Healthy reports whether the agent works as it should. If not, it returns what a human
// must fix.
func (n *Node) Healthy(ctx context.Context) (bool, []string) {
	reasons := n.cluster.Conflicts()
	for _, split := range n.cluster.Splits() {
		if split.Seed != "" && !split.Merging { // the seed of another host is a fault of that host
			reasons = append(reasons, split.String())
		}
	}
	if broken := n.stateError(); broken != "" {
		reasons = append(reasons, broken)
	}
	maps, err := n.Maps(ctx)
	if err != nil {
		return false, append(reasons, err.Error())
	}
	if _, sentence, err := n.clock(ctx); err != nil {
		return false, append(reasons, err.Error())
	} else if sentence != "" {
		reasons = append(reasons, sentence)
	}
	for _, m := range maps {
		if m.Error != "" {
			reasons = append(reasons, fmt.Sprintf("map %s: %s", m.Name, m.Error))
		}
	}
	return len(reasons) == 0, reasons
}

// stateError returns why the state directory does not keep the state at present, or "".
func (n *Node) stateError() string {
	if n.disk == nil {
		return ""
	}
	if err := n.disk.dir.Broken(); err != nil {
		return err.Error()
	}
	return ""
}

// clock returns how far this host's clock is ahead of the other members' clocks.
// disagreement is not empty if it disagrees with most of them.
func (n *Node) clock(ctx context.Context) (offset time.Duration, disagreement string, err error) {
	err = n.call(ctx, func() {
		n.readClocks()
		offset, disagreement = n.time.offset(), n.time.sentence()
	})
	return offset, disagreement, err
}

// Status returns all of Maps, Members, Ready and Healthy, and more. It fails like Maps.
func (n *Node) Status(ctx context.Context) (Status, error) {
	maps, err := n.Maps(ctx)
	if err != nil {
		return Status{}, err
	}
	offset, _, err := n.clock(ctx)
	if err != nil {
		return Status{}, err
	}
	s := Status{
		Node: n.config.Node, Cluster: n.config.Cluster, Version: n.config.Version, Started: n.started,
		Conflicts:     append([]string{}, n.cluster.Conflicts()...),
		Refused:       n.cluster.RefusedSenders(),
		StateError:    n.stateError(),
		Encrypted:     len(n.config.Keyring) > 0,
		ClockOffsetMS: milliseconds(offset),
		Members:       n.Members(), Maps: maps, Network: n.cluster.Stats(),
	}
	address := n.cluster.Address()
	s.Address, s.AddressFrom = address.Addr, address.From
	for _, m := range maps { // also one that the cluster does not know yet
		s.Network.Differences[m.Name] += s.Network.Differences[m.Name+countsSuffix]
		delete(s.Network.Differences, m.Name+countsSuffix)
	}
	s.Skipped, s.Ways = n.Skipped(), n.Ways()
	s.Unshared = []string{}
	if unshared := n.unshared.Load(); unshared != nil {
		s.Unshared = append(s.Unshared, *unshared...)
	}
	if err := n.call(ctx, func() {
		if n.stale != "" {
			s.Capture, s.CaptureReason = string(mapwatch.ModeScan), n.stale
		} else if n.watch != nil {
			s.Capture, s.CaptureReason = string(n.watch.Mode()), n.watch.Reason()
		} else if n.captureError != nil {
			s.CaptureReason = n.captureError.Error()
		}
	}); err != nil {
		return Status{}, err
	}
	s.Ready, s.NotReady = n.Ready(ctx)
	s.NotReady = append([]string{}, s.NotReady...) // [] in JSON, not null
	s.Splits = []string{}
	for _, split := range n.cluster.Splits() {
		s.Splits = append(s.Splits, split.String())
	}
	s.InSync = s.Ready && len(s.Splits) == 0 && !slices.ContainsFunc(s.Members, func(m Member) bool { return !m.InSync && (m.Absent || m.State != gossip.StateLeft) })
	s.Healthy, s.Unhealthy = n.Healthy(ctx)
	s.Unhealthy = append([]string{}, s.Unhealthy...)
	return s, nil
}

// Address returns where the other members dial this one, IP:port, and where that comes from,
// such as "the way to seed lb-1". Before Run it resolves the names of the seeds, for a second at
// most.
func (n *Node) Address() (addr, from string) {
	a := n.cluster.Address()
	return a.Addr, a.From
}

// Sync starts a round of anti-entropy with the other members and waits for its end.
func (n *Node) Sync(ctx context.Context) error { return n.cluster.Sync(ctx) }
