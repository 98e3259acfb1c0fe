package rehearsal

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sched/fanout"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// run is the state of one call of Run.
type run struct {
	view    View
	host    Host
	order   option.Set        // order has the maps as linkOrder sorts them.
	tallies map[string]*tally // tallies is keyed by node ID.
	audited *audit.Result
	entries bool // entries is true if any store has an entry.

	carriers map[string]gossip.Carriers // carriers says, for each map, which member handles an entry's traffic.

	unused   map[string]bool     // unused marks the maps that no program uses.
	overflow map[string]int      // overflow counts, for each map on standby, the entries that would not fit at a takeover.
	counted  map[string][]uint64 // counted has, for each map, a bitmap of the slots that belong to a counted connection.
	dangling map[linkID]int      // dangling counts how often each link led to no element, or is -1 once it has led to an element.
	begins   map[string]int      // begins counts, for each map, the elements that no link has led to.

	postponed []postponed // postponed has the connections that awaitPostponed checks again.

	// The following fields are valid during one iteration of the event loop.
	lookup  func(name string) *Map
	maps    map[string]*Map // maps caches the results of lookup.
	lookups int             // lookups counts the lookups in kernel maps.
	path    []element       // path has the elements of the connection that is being counted.
}

// tally accumulates the Rehearsal of one member.
type tally struct {
	status.Rehearsal
	member    gossip.Member
	summaries []gossip.MapView
	findings  status.Findings
	ends      map[cause]int // ends counts the connections that each cause would break.
	// moot counts the connections that are ignored because they refer to a table row that no
	// failover needs, such as a removed backend.
	moot    int
	late    map[string]*lateEntries // late is keyed by map name.
	behind  map[string]int          // behind counts, for each map, the keys that the member's agent is still processing.
	idle    map[string]idleness     // idle is keyed by map name.
	unknown map[string]int          // unknown counts the member's entries in each map that this host has never had.
}

// Select returns the members to rehearse for, sorted by node ID: the member with the given name or,
// if name is empty, all other members that are alive, suspect or absent. It fails only if no other
// member has the name.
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
		// If a member has restarted and is listed several times, the live instance counts.
		isWanted := name == m.Node || (name == "" && counts)
		if isWanted && selected[m.Node].State != gossip.StateAlive {
			selected[m.Node] = m
		}
	}
	slices.Sort(others)
	others = slices.Compact(others)
	switch {
	case len(selected) > 0 || name == "":
		return slices.SortedFunc(maps.Values(selected), func(a, b gossip.Member) int { return strings.Compare(a.Node, b.Node) }), nil
	case name == self && len(others) > 0:
		return nil, fmt.Errorf("%s is this host: run 'mapgossip rehearse %s' on the one that is to take over, such as %s. Here, 'mapgossip rehearse' says what this host would do if another one died", name, name, others[0])
	case name == self:
		return nil, fmt.Errorf("%s is this host, and there is no other member that could take over", name)
	case len(others) == 0:
		return nil, fmt.Errorf("no member is named %q, and this host is alone: start the other host's agent and check 'join'", name)
	}
	return nil, fmt.Errorf("no member is named %q: name one of %s", name, phrase.List(others, ", "))
}

// Run returns a Rehearsal for each of the members, in their order. It takes some seconds for a million
// entries, and waits for temporary obstacles to clear. It fails only if the view fails or ctx is done.
func Run(ctx context.Context, view View, members []gossip.Member) (list []status.Rehearsal, err error) {
	r := run{view: view, tallies: make(map[string]*tally), unused: make(map[string]bool), overflow: make(map[string]int),
		counted: make(map[string][]uint64), dangling: make(map[linkID]int), begins: make(map[string]int), maps: make(map[string]*Map)}
	r.host, err = view.Host(ctx)
	if err != nil {
		return nil, err
	}
	r.order, r.carriers = linkOrder(r.host.Maps), view.Carriers()
	r.audited, err = view.Audit(ctx)
	if err != nil {
		return nil, err
	}
	for _, f := range r.audited.Findings.OfCode(status.CodeUnusedMap).With(finding.Harmful) {
		r.unused[f.Map] = true
	}
	// This member also reports the maps that its programs have replaced by another kernel map. The
	// audit misses such a map if its replicated entries have other sizes than its elements.
	for _, m := range view.Members() {
		for name, why := range m.Unbacked {
			if m.Self && why == gossip.UnbackedStale {
				r.unused[name] = true
			}
		}
	}
	for _, m := range members {
		r.tallies[m.Node] = &tally{Rehearsal: status.Rehearsal{Host: m.Node, State: m.State, Counted: unit(r.order), Questions: []status.Question{}, ReadCode: r.audited.ReadCode}, member: m,
			ends: make(map[cause]int), late: make(map[string]*lateEntries), behind: make(map[string]int), idle: make(map[string]idleness), unknown: make(map[string]int)}
	}
	for _, step := range []func(context.Context) error{r.queryMaps, r.compare, r.queryLate, r.awaitLate, r.countUnknown, view.Sweep, r.measureOverflow, r.walk, r.awaitPostponed, r.awaitBehind, r.awaitHealthy} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	list = make([]status.Rehearsal, len(members))
	for i, m := range members {
		if err := r.read(ctx, func() { list[i] = r.conclude(r.tallies[m.Node]) }); err != nil {
			return nil, err
		}
	}
	return list, ctx.Err()
}

// compare completes the audit by comparing this host's maps with those of each member.
func (r *run) compare(ctx context.Context) error {
	return r.eachMember(ctx, func(t *tally) {
		t.findings = Compare(ctx, r.audited, t.Rehearsal, func(ctx context.Context, pin, name string) (status.Survey, error) {
			return r.view.Survey(ctx, t.Host, pin, name)
		})
	})
}

// eachMember calls query for one member after the other, and reports the progress. It fails if ctx
// has ended.
func (r *run) eachMember(ctx context.Context, query func(*tally)) error {
	fanout.Each(ctx, slices.Collect(maps.Values(r.tallies)), 1, func(_ int, t *tally) {
		if ctx.Err() == nil {
			query(t)
		}
	})
	return context.Cause(ctx)
}

// read runs f in one iteration of the event loop. Only f may call mapNamed.
func (r *run) read(ctx context.Context, f func()) error {
	if ctx.Err() != nil { // View.Read may succeed even though ctx is done.
		return context.Cause(ctx)
	}
	return r.view.Read(ctx, func(lookup func(string) *Map) {
		clear(r.maps)
		r.lookup = lookup
		r.lookups = 0
		f()
	})
}

// readMap is like read, but passes one map to f. It skips f if this host has never had the map.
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

// linkOrder sorts the maps so that each comes before the maps that it refers to. The walk then
// meets each connection at its first element.
func linkOrder(configs option.Set) (order option.Set) {
	rest := slices.Clone(configs)
	for len(rest) > 0 {
		first := max(0, slices.IndexFunc(rest, func(c option.Parsed) bool { // If the remaining maps form a cycle, the first is taken.
			return !slices.ContainsFunc(rest, func(o option.Parsed) bool { return o.Name != c.Name && o.KeepsMap(c.Name) })
		}))
		order = append(order, rest[first])
		rest = slices.Delete(rest, first, first+1)
	}
	return order
}

// unit returns the value of Rehearsal.Counted. Elements of several maps form one connection only if
// the option keeps links them.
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

// add adds connections to the total. They count as surviving if the cause is zero, and as lost
// otherwise.
func (t *tally) add(why cause, connections int) {
	t.Total += connections
	if why.kind == "" {
		t.GoOn += connections
	} else if connections > 0 {
		t.ends[why] += connections
	}
}

// note records an obstacle without a count, because it breaks no connection at once or an unknown
// number of them.
func (t *tally) note(why cause) { t.ends[why] += 0 }
