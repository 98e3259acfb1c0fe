package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"

	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/operator/edit"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// LoadOptions are the options of a load.
type LoadOptions struct {
	Value    string            // Value is the value for each key of a list, as for Put. A dump takes none.
	Replace  bool              // Replace first deletes the entries that the file lacks.
	Force    bool              // Force lets Replace delete most entries, or all of them.
	DryRun   bool              // DryRun checks and counts, and writes nothing.
	Progress func(WriteReport) // Progress receives the counts so far, on the caller's goroutine. It may be nil.
	Except   string            // Except has the addresses and prefixes to cut out of a list, between commas. The word "members" stands for all members.
	Column   string            // Column is the number, from 1, or the heading of the table's column that has the keys.
	Counters bool              // Counters also sets the count fields, as PutCounters does. A map with such fields takes a dump of Entries only with Counters.
	Typed    bool              // Typed means that the file has JSON objects whose key and value are JSON values, as docs/http.md describes. Without Typed, such a file is recognized unless it is also a dump in hex.
	Delete   bool              // Delete deletes the keys of a list or a typed file. It excludes Value, Replace, Force and Counters.
	Allow    string            // Allow answers single doubts, between commas: members, columns, cpus, hex, text or untyped. A refusal names its word.
}

// WriteReport counts what Put, Delete or Load did. See [status.WriteReport].
type WriteReport = status.WriteReport

// ErrInput means that the input of Put, Delete or Load is malformed, has two likely meanings, or does
// not fit the map. No content has changed.
var ErrInput = edit.ErrInput

// Lenient returns a context in which Put, PutCounters, Delete and Load take input with two likely
// meanings literally, and say so in WriteReport.Warnings. It is the commands' --strict=false, and also
// holds for the methods of api.Client. As part of the context, it passes through wrappers of a Node.
func Lenient(ctx context.Context) context.Context { return edit.Lenient(ctx) }

// Put gives a key a new version with that value, even if the value is unchanged. The write counts
// on every host, and makes this member the entry's owner. Both texts are in a form of ParseKey.
// The key must be complete and unambiguous; fields that the value omits are zero. Put refuses a value
// that would so zero a replicated field of an existing entry, or that has a number for its local
// bytes. A time field also takes now, +1h, "in 1h", "1h ago" and RFC 3339. An empty value
// stands for the default of the map's profile, and is an error without one. Put leaves count fields
// alone, and refuses a value that names one, or gives it another number than its sum.
//
// Put returns when the entry is in this host's kernel map, unless the host is on standby or
// WriteReport.Pending is set. It does not wait for other members. Members whose map has another
// layout do not get the write, and WriteReport.Warnings names them. Errors: ErrUnknownMap, ErrInput,
// ErrStopped, the cause of the end of ctx, or why the map takes no such write, such as one of its
// options.
func (n *Node) Put(ctx context.Context, mapName, key, value string) (WriteReport, error) {
	return n.put(ctx, mapName, key, value, edit.Options{})
}

// PutCounters is like Put, but also sets all count fields of the element, on every host. The numbers
// replace the cluster's sums, so a repeated call adds nothing. PutCounters fails for a map without
// count fields or with 'count since', and while this member's initial sync is not done.
func (n *Node) PutCounters(ctx context.Context, mapName, key, value string) (WriteReport, error) {
	return n.put(ctx, mapName, key, value, edit.Options{Counters: true})
}

func (n *Node) put(ctx context.Context, mapName, key, value string, o edit.Options) (WriteReport, error) {
	m, err := n.editable(ctx, mapName)
	if err != nil {
		return WriteReport{}, err
	}
	report, err := m.Put(ctx, key, value, o)
	return n.noteWrite(ctx, report, err)
}

// Delete is like Put, but deletes the key, whoever wrote it. An absent key is no error. A
// connection that packets still use may come back.
func (n *Node) Delete(ctx context.Context, mapName, key string) (WriteReport, error) {
	m, err := n.editable(ctx, mapName)
	if err != nil {
		return WriteReport{}, err
	}
	report, err := m.Delete(ctx, key)
	return n.noteWrite(ctx, report, err)
}

// Load is Put for each entry of a file: a list with one key a line, the JSON of Entries, or typed JSON.
// 'mapgossip load --help' describes the formats and their limits. Load checks the whole file before
// the first write. Replication continues during a load, and an interrupted load can be repeated. In
// a map with Expire and without owners, a list that gets ErrInput still renews the entries that it
// lists unchanged.
func (n *Node) Load(ctx context.Context, mapName string, file io.Reader, o LoadOptions) (WriteReport, error) {
	m, err := n.editable(ctx, mapName)
	if err != nil {
		return WriteReport{}, err
	}
	if err := n.endRest(ctx, mapName); err != nil {
		return WriteReport{}, err
	}
	report, err := m.Load(ctx, file, edit.Options(o))
	refused := errors.Is(err, ErrInput)
	if refused && !o.DryRun {
		n.log.Warn("load refused", "error", err)
	}
	if !o.DryRun && !o.Delete && (refused || err == nil) { // Deletes do not say whether the list is current.
		_ = n.maps.withMap(ctx, mapName, func(b *binding) error { // The map may be gone by now.
			n.lists.noteLoad(&b.Map, n.clock.time(), refused)
			hasFilled := !refused && b.Stage == feature.Live
			if hasFilled && b.noteLoad(m.LoadedFormerLayout) {
				n.disk.writeMeta()
			}
			return nil
		})
	}
	return n.noteWrite(ctx, report, err)
}

// noteWrite logs the warnings about the input of a write, and returns its arguments. It adds a
// warning if members with another layout do not get the write. The log has named these members
// already.
func (n *Node) noteWrite(ctx context.Context, r WriteReport, err error) (WriteReport, error) {
	if r.Warnings != "" && !r.DryRun {
		for warning := range strings.SplitSeq(r.Warnings, "\n") {
			n.log.Warn("a write has a warning", "map", r.Map, "warning", warning)
		}
	}
	if others := n.cluster.OtherSide(r.Map); len(others) > 0 {
		converts := false
		_ = n.maps.withMap(ctx, r.Map, func(b *binding) error { // After an error, the stricter advice is given.
			converts = b.sides.convertible && b.sides.types != ""
			return nil
		})
		r.Warnings = strings.TrimPrefix(r.Warnings+"\n"+finding.LayoutWarning(r.Map, others, converts), "\n")
	}
	return r, err
}

// memberAddrs returns the addresses of all members, and of those that the earlier run knew, because
// these may be about to return.
func (n *Node) memberAddrs() (members []edit.Member) {
	add := func(name, text string) {
		if addr, err := netip.ParseAddrPort(text); err == nil {
			members = append(members, edit.Member{Name: name, Addr: addr.Addr().Unmap().WithZone("")})
		}
	}
	for _, m := range n.cluster.Members() {
		add(m.Node, m.Addr)
	}
	for _, addr := range n.cluster.Known() {
		add("", addr)
	}
	return members
}

// editable returns the handle through which Put, Delete and Load write to a map. It waits for the
// first scan of a new kernel map.
func (n *Node) editable(ctx context.Context, mapName string) (*edit.Map, error) {
	if err := n.loop.WaitUntil(ctx, func() bool {
		b := n.maps.byName[mapName]
		if b == nil {
			return true
		}
		importing := b.Stage == feature.Bound || b.Stage == feature.Importing
		return !importing && b.conversion == nil
	}); err != nil {
		return nil, err
	}
	rp := n.replicator
	m := &edit.Map{Name: mapName}
	var leased feature.Lease
	var config MapConfig
	var sums *counter.Counts
	if err := n.maps.withMap(ctx, mapName, func(b *binding) error {
		switch {
		case b.Kernel == nil || b.Stage != feature.Live:
			return fmt.Errorf("map %s has no usable kernel map on this host: see 'mapgossip status', or run the command on another host", mapName)
		case b.frozen:
			return fmt.Errorf("map %s is frozen, or the agent may only read it: 'mapgossip agent --check' has the remedy", mapName)
		}
		rp.binder.measure(b) // The kernel map may be newer than the last measurement.
		capacity := b.capacity
		if !b.Shape.Evicts() {
			capacity = capacity.Without(b.Translation().Subset())
		}
		m.Format = edit.Format{Shape: b.HostShape(), Declared: b.DeclaredKey(), Fields: b.Translation(), Capacity: capacity.Writable}
		if common := n.cluster.CommonCapacity(mapName, capacity.Writable); common < capacity.Writable && !b.Shape.Evicts() {
			m.Format.Capacity = common
			m.Format.CapacityOfOthers = true
		}
		for _, other := range n.maps.byName {
			if other.Kernel == nil || !other.DeclaredKey().TakesAddresses(new(other.HostShape())) {
				continue
			}
			takesIPv4 := other.DeclaredKey().TakesIPv4(new(other.HostShape()))
			m.Format.HasIPv4Map = m.Format.HasIPv4Map || takesIPv4
			m.Format.HasIPv6Map = m.Format.HasIPv6Map || !takesIPv4
		}
		config = b.MapConfig
		m.Renews = b.State.List.ExpiresUnowned()
		m.Options = b.MapOptions
		m.DeletesCount = b.State.EditDeletesCount()
		if filled, why := n.cluster.Filled(mapName); !filled {
			m.Unfilled = why
		}
		if b.counts != nil {
			sums = b.counts.sums
			if filled, why := n.cluster.Filled(b.counts.name()); !filled {
				m.CountsUnfilled = why
			}
		}
		leased = b.Lease(func(ctx context.Context, f func()) error { return n.loop.CallSoon(ctx, rp.catchUp, f) })
		return nil
	}); err != nil {
		return nil, err
	}
	m.Format.Key, m.Format.Value = hostmap.DeclaredLayouts(leased.Kernel)
	m.Format.DumpKey, m.Format.DumpValue = leased.Kernel.Layouts()
	put := profilePut(config)
	m.Format.DefaultValue = put.Default[m.Format.Shape.ValueBytes]
	m.Format.ValueExample = put.Example
	if m.Format.Declared.TakesAddresses(&m.Format.Shape) {
		m.Format.Members = n.memberAddrs()
	}
	m.Call = func(ctx context.Context, f func(edit.Iteration)) error { return rp.edit(ctx, leased, sums, f) }
	return m, nil
}

// profilePut returns what the map's profile says about a write without a value. The result is zero
// without a profile.
func profilePut(c MapConfig) profile.Put {
	if c.Profile == "" {
		return profile.Put{}
	}
	p, err := option.ProfileOf(c.MapOptions)
	if err != nil {
		return profile.Put{}
	}
	known, _ := option.Known(c, p) // Config.Validate has reported the errors.
	return known.Put
}

// edit runs f on the event loop, where f may write to the map. It fails with feature.ErrReplaced if
// the map is no longer live. It implements edit.Map.Call.
func (rp *replicator) edit(ctx context.Context, m feature.Lease, sums *counter.Counts, f func(edit.Iteration)) error {
	isLive := false
	err := m.Call(ctx, func() {
		isLive = m.Map.Stage == feature.Live
		if isLive {
			rp.clock.read()
			now := rp.clock.now()
			f(edit.Iteration{State: m.Map.State, Kernel: m.Kernel, Counts: sums, Wall: rp.clock.wall(now), Now: now, CarryOut: func() { rp.carryOut(applyLimit) }})
		}
	})
	if err == nil && !isLive {
		return feature.ErrReplaced
	}
	return err
}
