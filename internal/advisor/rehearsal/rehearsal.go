package rehearsal

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/option"
)

// Rehearsal says what would become of the connections of another host if that died now: whether programs of
// this host would find them. The JSON names are a contract.
type Rehearsal struct {
	Host      string     `json:"host"`      // node ID
	State     string     `json:"state"`     // of the member: alive, suspect, dead or left
	Counted   string     `json:"counted"`   // what the numbers count: connections; entries, if no map has the option keeps; or connections and other entries
	Total     int        `json:"total"`     // that the other host has
	GoOn      int        `json:"go_on"`     // of these, the ones that would go on here
	Takeover  bool       `json:"takeover"`  // they would once this host has taken over: some maps are on standby
	OK        bool       `json:"ok"`        // the verdict is yes
	Obstacles []Obstacle `json:"obstacles"` // those that end most connections first

	Verdict   string     `json:"verdict"` // no if there are obstacles, else cannot tell if there are questions, else yes
	Questions []Question `json:"questions"`
	ReadCode  bool       `json:"read_code"` // the code of the programs was read

	// NoticeDelay is how long the other host takes to notice a new connection, or 0 if unknown. A crash would lose younger
	// connections, whatever the verdict. MapDelays has that delay for each map.
	NoticeDelay float64            `json:"notice_delay_seconds,omitempty"`
	MapDelays   map[string]float64 `json:"map_notice_delay_seconds,omitempty"`
}

// run is the state of one call of Run.
type run struct {
	view    View
	host    Host
	order   option.Set        // see linkOrder
	tallies map[string]*tally // by node ID
	audited *audit.Result
	entries bool // some store has one

	unused   map[string]bool     // maps that no program uses
	overflow map[string]int      // by map on standby: how many entries a takeover could not write
	counted  map[string][]uint64 // by map: a bit for each slot that is part of a counted connection
	dangling map[linkID]int      // how often a link led to no element; -1: once it led to one
	begins   map[string]int      // by map: how many of its elements no link has led to

	postponed []postponed // see postpone

	// These are valid during one iteration of the event loop.
	lookup  func(name string) *Map
	maps    map[string]*Map // what lookup has returned
	lookups int             // in kernel maps
	path    []element       // of the connection that is being counted
}

// tally is the Rehearsal of one member while it is being counted.
type tally struct {
	Rehearsal
	member    gossip.Member
	summaries []gossip.MapView
	findings  finding.List
	ends      map[cause]int           // how many connections each cause ends
	moot      int                     // connections that are not counted, see isMoot
	late      map[string]*lateEntries // by map
	behind    map[string]int          // by map: how many keys the member's agent has not finished
	idle      map[string]idleness     // by map
	unknown   map[string]int          // by map that this host has never had: how many entries the member has
}

// Select returns the member of that name or, without a name, all other members that live or are missed, by
// node ID. It fails only if no other member has the name.
func Select(members []gossip.Member, self, name string) ([]gossip.Member, error) {
	selected := make(map[string]gossip.Member)
	var others []string
	for _, m := range members {
		if m.Self {
			continue
		}
		counts := m.State != gossip.StateLeft && m.State != gossip.StateDead || m.Absent
		if counts {
			others = append(others, m.Node)
		}
		// Of several runs of one member, the living one counts.
		if (name == m.Node || name == "" && counts) && selected[m.Node].State != gossip.StateAlive {
			selected[m.Node] = m
		}
	}
	slices.Sort(others)
	switch others = slices.Compact(others); {
	case len(selected) > 0 || name == "":
		return slices.SortedFunc(maps.Values(selected), func(a, b gossip.Member) int { return strings.Compare(a.Node, b.Node) }), nil
	case name == self && len(others) > 0:
		return nil, fmt.Errorf("%s is this host: run 'mapgossip rehearse %s' on the one that is to take over, such as %s. Here, 'mapgossip rehearse' says what this host would do if another one died", name, name, others[0])
	case name == self:
		return nil, fmt.Errorf("%s is this host, and there is no other member that could take over", name)
	case len(others) == 0:
		return nil, fmt.Errorf("no member is named %q, and this host is alone: start the other host's agent and check 'join'", name)
	}
	return nil, fmt.Errorf("no member is named %q: name one of %s", name, strings.Join(others, ", "))
}

// Run returns a Rehearsal for each of the members, in their order. It takes some seconds for a million
// entries, and waits for obstacles that may pass. Errors are those of the view, and the cause of the end of ctx.
func Run(ctx context.Context, view View, members []gossip.Member) (list []Rehearsal, err error) {
	r := run{view: view, tallies: make(map[string]*tally), unused: make(map[string]bool), overflow: make(map[string]int),
		counted: make(map[string][]uint64), dangling: make(map[linkID]int), begins: make(map[string]int), maps: make(map[string]*Map)}
	if r.host, err = view.Host(ctx); err != nil {
		return nil, err
	}
	r.order = linkOrder(r.host.Maps)
	if r.audited, err = view.Audit(ctx); err != nil {
		return nil, err
	}
	for _, f := range r.audited.Findings.OfKind(finding.UnusedMap).With(finding.Harmful) {
		r.unused[f.Map] = true
	}
	for _, m := range view.Members() { // The audit cannot match a kernel map whose shared form has other sizes.
		for name, why := range m.Unbacked {
			if m.Self && why == gossip.UnbackedStale {
				r.unused[name] = true
			}
		}
	}
	for _, m := range members {
		r.tallies[m.Node] = &tally{Rehearsal: Rehearsal{Host: m.Node, State: m.State, Counted: unit(r.order), Questions: []Question{}, ReadCode: r.audited.ReadCode}, member: m,
			ends: make(map[cause]int), late: make(map[string]*lateEntries), behind: make(map[string]int), idle: make(map[string]idleness), unknown: make(map[string]int)}
	}
	for _, step := range []func(context.Context) error{r.queryMaps, r.compare, r.queryLate, r.awaitLate, r.countUnknown, view.Sweep, r.measureOverflow, r.walk, r.awaitPostponed, r.awaitBehind, r.awaitHealthy} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	list = make([]Rehearsal, len(members))
	for i, m := range members {
		if err := r.read(ctx, func() { list[i] = r.conclude(r.tallies[m.Node]) }); err != nil {
			return nil, err
		}
	}
	return list, ctx.Err()
}

// compare completes the audit with each member.
func (r *run) compare(ctx context.Context) error {
	for _, t := range r.tallies {
		t.findings = Compare(ctx, r.audited, t.Rehearsal, func(ctx context.Context, pin, name string) (audit.Survey, error) {
			return r.view.Survey(ctx, t.Host, pin, name)
		})
	}
	return nil
}

// read runs f in one iteration of the event loop. Only f may call mapNamed.
func (r *run) read(ctx context.Context, f func()) error {
	if ctx.Err() != nil { // Read may still succeed then
		return context.Cause(ctx)
	}
	return r.view.Read(ctx, func(lookup func(string) *Map) {
		clear(r.maps)
		r.lookup, r.lookups = lookup, 0
		f()
	})
}

// readMap is read for one map. It skips f if this host has never had the map.
func (r *run) readMap(ctx context.Context, name string, f func(*Map)) error {
	return r.read(ctx, func() {
		if m := r.mapNamed(name); m.Store != nil {
			f(m)
		}
	})
}

func (r *run) mapNamed(name string) *Map {
	m := r.maps[name]
	if m == nil {
		m = r.lookup(name)
		r.maps[name] = m
	}
	return m
}

// linkOrder returns the maps so that each comes before those that it refers to. The walk then meets each
// connection at its first element.
func linkOrder(configs option.Set) (order option.Set) {
	rest := slices.Clone(configs)
	for len(rest) > 0 {
		first := max(0, slices.IndexFunc(rest, func(c option.Parsed) bool { // 0: they refer to each other
			return !slices.ContainsFunc(rest, func(o option.Parsed) bool { return o.Name != c.Name && o.KeepsMap(c.Name) })
		}))
		order = append(order, rest[first])
		rest = slices.Delete(rest, first, first+1)
	}
	return order
}

// unit says what the numbers count. Elements of several maps are one connection only if keeps says so.
func unit(configs option.Set) string {
	linked := 0
	for _, c := range configs {
		if configs.IsLinked(&c) {
			linked++
		}
	}
	switch linked {
	case 0:
		return "entries"
	case len(configs):
		return "connections"
	}
	return "connections and other entries"
}

// countUnknown notes how many entries the members have in maps that this host has never had.
func (r *run) countUnknown(ctx context.Context) error {
	var names []string
	for _, m := range r.view.Members() {
		if m.Self {
			names = append(names, m.Lacks...)
		} else if r.tallies[m.Node] != nil {
			names = append(names, m.Alone...)
		}
	}
	if err := r.read(ctx, func() {
		names = slices.DeleteFunc(names, func(name string) bool { return r.mapNamed(name).Store != nil })
	}); err != nil || len(names) == 0 {
		return err
	}
	for _, t := range r.tallies {
		for _, name := range names {
			t.unknown[name] = 0
		}
		for _, m := range t.summaries {
			if slices.Contains(names, m.Name) {
				t.unknown[m.Name] = m.Entries
			}
		}
	}
	return nil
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

// note records a cause that ends no connection at once, or an unknown number of them.
func (t *tally) note(why cause) { t.ends[why] += 0 }
