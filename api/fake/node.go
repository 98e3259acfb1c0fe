// Package fake has a Node for tests of what package api answers: it reports a fixed
// status, and knows one map, flows, with one entry. A test that needs other answers embeds the Node,
// and overrides a method.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
package fake

import (
	"context"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/node"
)

// Node is an api.Node that reports what it was given. Nothing changes its answers.
type Node struct {
	State node.Status // State is the source of the status, the members, the maps and the verdicts.
	Err   error       // Err, if set, is the error of queries and commands.
}

func (f Node) Members() []node.Member { return f.State.Members }
func (f Node) Maps(context.Context) ([]node.MapStatus, error) {
	return f.State.Maps, f.Err
}
func (f Node) Ready(context.Context) (bool, []string) { return f.State.Ready, f.State.NotReady }
func (f Node) Healthy(context.Context) (bool, []string) {
	return f.State.Healthy, f.State.Unhealthy
}
func (f Node) Remove(_ context.Context, member string) error {
	if member == "lb-1" {
		return fmt.Errorf("remove member lb-1: %w", node.ErrMemberAlive)
	}
	return f.Err
}
func (f Node) Status(context.Context) (node.Status, error) { return Judged(f.State), f.Err }
func (f Node) Sync(context.Context) error                  { return f.Err }
func (f Node) Observe(context.Context) node.Observation    { return node.Observation{Now: Now()} }

// ReadyForRollout answers as Ready, but also says no while State has a RolloutHold.
func (f Node) ReadyForRollout(ctx context.Context) (bool, []string) {
	if f.State.RolloutHold != "" {
		return false, []string{f.State.RolloutHold}
	}
	return f.Ready(ctx)
}

// StatusWithin returns State as if its evidence had at most that age.
func (f Node) StatusWithin(_ context.Context, age time.Duration) (node.Status, error) {
	s := Judged(f.State)
	s.Within = age.Seconds()
	return s, f.Err
}

// Flush has no kernel map to read, and returns Err.
func (f Node) Flush(context.Context) error { return f.Err }

// Unfilled reports every map as filled.
func (f Node) Unfilled(context.Context, string) (string, error) { return "", nil }

// known returns an error for any map other than flows.
func (f Node) known(mapName string) error {
	if f.Err == nil && mapName != "flows" {
		return fmt.Errorf("map %s: %w", mapName, node.ErrUnknownMap)
	}
	return f.Err
}
func (f Node) Layouts(_ context.Context, mapName string) (key, value layout.Layout, err error) {
	key = layout.Layout{Kind: "struct", Type: "struct flow_key", Bytes: 4, Fields: []layout.Field{
		{Name: "port", Layout: layout.Layout{Kind: "int", Type: "__be16", Bytes: 2, Reversed: true}},
	}}
	return key, value, f.known(mapName)
}
func (f Node) ParseKey(_ context.Context, mapName, text string) ([]byte, error) {
	if err := f.known(mapName); err != nil {
		return nil, err
	}
	if text == "port=443,proto=6/tcp" {
		text = "01bb0600"
	}
	key, err := hex.DecodeString(text)
	if err != nil || len(key) != 4 {
		return nil, fmt.Errorf("key %q of map %s: %w: want 4 bytes in hex", text, mapName, node.ErrKey)
	}
	return key, nil
}
func (f Node) Entry(_ context.Context, mapName string, key []byte) (node.Entry, error) {
	if hex.EncodeToString(key) != Entry().Key {
		return node.Entry{}, fmt.Errorf("key %x of map %s: %w", key, mapName, node.ErrUnknownKey)
	}
	return Entry(), f.known(mapName)
}
func (f Node) Follow(_ context.Context, mapName string, fn func(node.Change) error) error {
	if err := f.known(mapName); err != nil {
		return err
	}
	local := node.Change{Entry: Entry(), Origin: node.OriginLocal,
		Writer: &node.Writer{Source: "syscall", PID: 4711, Process: "bpftool", CPU: 3}}
	local.Kernel = nil
	remote := local
	remote.Origin, remote.From, remote.LagMS, remote.Writer, remote.Lost = node.OriginRemote, "lb-3", 1.5, nil, 7
	for _, c := range []node.Change{local, remote} {
		if err := fn(c); err != nil {
			return err
		}
	}
	return node.ErrStopped
}

// FollowAfter calls first, and then Follow.
func (f Node) FollowAfter(ctx context.Context, mapName string, first func() error, fn func(node.Change) error) error {
	if err := f.known(mapName); err != nil {
		return err
	}
	if err := first(); err != nil {
		return err
	}
	return f.Follow(ctx, mapName, fn)
}

func (f Node) SetRole(_ context.Context, role node.Role, maps ...string) ([]node.RoleReport, error) {
	for _, name := range maps {
		if err := f.known(name); err != nil {
			return nil, err
		}
	}
	return []node.RoleReport{{Map: "flows", Role: role, Written: 10000, DurationMS: 41.5}}, nil
}

func (f Node) Scan(_ context.Context, mapName string) (node.ScanReport, error) {
	return node.ScanReport{Map: mapName, Elements: 10000, Differed: 3, Stamped: 1, Written: 2, DurationMS: 41.5}, f.known(mapName)
}
func (f Node) Views(context.Context) ([]node.View, error) {
	return []node.View{
		{Node: "lb-1", Self: true,
			Maps:    []node.MapView{{Name: "flows", Digest: "00112233445566778899aabbccddeeff", Entries: 10000, Tombstones: 12, PendingApply: 1}},
			Members: []node.MemberView{{Node: "lb-2", State: "alive", InSync: true, LastSync: Now().Add(-3 * time.Second)}}},
		{Node: "lb-2", Error: "no answer within 3 s", Maps: []node.MapView{}, Members: []node.MemberView{}},
	}, f.Err
}

// ViewsOf returns all Views, whatever the limits.
func (f Node) ViewsOf(ctx context.Context, _ int, _ ...string) ([]node.View, error) {
	return f.Views(ctx)
}

func (f Node) Copies(_ context.Context, mapName string, _ []byte) ([]node.Copy, error) {
	e := Entry()
	return []node.Copy{{Node: "lb-1", Self: true, Entry: &e}, {Node: "lb-2"}, {Node: "lb-3", Error: "no answer within 3 s"}}, f.known(mapName)
}
func (f Node) History(_ context.Context, mapName string, key []byte) (node.History, error) {
	written := Entry()
	written.Kernel, written.Pending, written.Evicted = nil, false, false
	deleted := node.Entry{Map: mapName, Key: written.Key, KeyText: written.KeyText, Deleted: true, Node: "lb-3", Time: Now()}
	return node.History{Key: hex.EncodeToString(key), Begins: Now().Add(-time.Hour), Entries: []node.Entry{written, deleted}}, f.known(mapName)
}
func (f Node) Undo(_ context.Context, mapName string, o node.UndoOptions) (node.UndoReport, error) {
	r := node.UndoReport{WriteReport: node.WriteReport{Map: mapName, Keys: 3, Added: 2, DryRun: o.DryRun}, Authors: map[string]int{"lb-3": 3}, Later: 1}
	if !o.DryRun {
		r.Revert = "mapgossip undo " + mapName + " --since 2030-01-31T12:00:00Z --by lb-1 --until 2030-01-31T12:00:00.001Z"
	}
	return r, f.known(mapName)
}
func (f Node) Diff(_ context.Context, mapName, member string, fn func(node.Difference) error) error {
	if err := f.known(mapName); err != nil {
		return err
	}
	if member != "lb-3" {
		return fmt.Errorf("compare with member %s: %w", member, node.ErrUnknownMember)
	}
	here := Entry()
	here.Kernel = nil
	return fn(node.Difference{Key: here.Key, KeyText: here.KeyText, Here: &here, Newer: "here"})
}
func (f Node) Keys(context.Context) ([]node.MemberKeys, error) {
	return []node.MemberKeys{
		f.OwnKeys(),
		{Node: "lb-2", Error: "no answer within 3 s", Keys: []string{}},
	}, f.Err
}

// OwnKeys returns the keys of lb-1.
func (f Node) OwnKeys() node.MemberKeys {
	return node.MemberKeys{Node: "lb-1", Self: true, Keys: []string{"0011223344556677", "8899aabbccddeeff"}, Kept: true}
}

func (f Node) InstallKey(ctx context.Context, _ []byte) ([]node.MemberKeys, error) {
	return f.Keys(ctx)
}
func (f Node) UseKey(ctx context.Context, fingerprint string) ([]node.MemberKeys, error) {
	if f.Err == nil && fingerprint != "8899aabbccddeeff" {
		return nil, fmt.Errorf("use key %s: members lb-2 lack it: install it first", fingerprint)
	}
	return f.Keys(ctx)
}
func (f Node) RemoveKey(ctx context.Context, fingerprint string) ([]node.MemberKeys, error) {
	return f.UseKey(ctx, fingerprint)
}

// Entry returns an entry with every field set.
func Entry() node.Entry {
	return node.Entry{Map: "flows", Key: "01bb0600", KeyText: "{port: 443, proto: tcp}", Value: "0a000001", ValueText: "{addr: 10.0.0.1 <b>}", Node: "lb-3",
		Time: Now().Add(-time.Second), Logical: 2, Pending: true, Evicted: true,
		Kernel: &node.KernelValue{Present: true, Value: "0a000002", ValueText: "{addr: 10.0.0.2}"}}
}

// Now returns the time of the agent in all golden files.
func Now() time.Time { return time.Date(2031, 5, 6, 12, 0, 0, 0, time.UTC) }

// Sick returns the status of a member with every trouble at once.
func Sick() node.Status {
	now := Now()
	return node.Status{
		Node: "lb-1", Cluster: "edge", Version: "v0.1.0", Started: now.Add(-(3*time.Hour + 2*time.Minute + 10*time.Second)),
		Address: "192.0.2.1:7946", AddressFrom: "--advertise",
		Capture: "scan", CaptureReason: "attach fexit: operation not permitted: this host refuses trampolines", CaptureCause: "this host refuses trampolines",
		NotReady:  []string{"map acl: 2 entries are not in the kernel map: map is full"},
		Unhealthy: []string{"2 members have the node ID lb-9", "map acl: 2 entries are not in the kernel map: map is full"},
		Conflicts: []string{"2 members have the node ID lb-9"},
		Members: []node.Member{
			{Node: "lb-1", Name: "lb-1-0a", Addr: "192.0.2.1:7946", State: "alive", Self: true, BootID: "0a", Version: "v0.1.0", WhyNot: []string{"lacks 2 of the entries in map acl"}, Missing: []node.Missing{{Map: "acl", Waiting: 2}}, Differ: []string{}, Room: []node.Room{}},
			{Node: "lb-2", Name: "lb-2-0b", Addr: "192.0.2.2:7946", State: "alive", BootID: "0b", Version: "v0.1.0", InSync: true, LastSync: now.Add(-3 * time.Second), ClockOffsetMS: -1.25, RTTMS: 0.85, Differ: []string{}, Room: []node.Room{}},
			{Node: "lb-3", Name: "lb-3-0c", Addr: "192.0.2.3:7946", State: "alive", BootID: "0c", Version: "v0.2.0", LastSync: now.Add(-12 * time.Second), ClockOffsetMS: 2500, RTTMS: 12.4, WhyNot: []string{"lacks 1808 of the entries in map flows", "differs in acl, flows"}, Differ: []string{"acl", "flows"},
				Missing: []node.Missing{{Map: "flows", Waiting: 1808}}, Room: []node.Room{{Map: "flows", MaxEntries: 8192, Waiting: 1808}}},
			{Node: "lb-4", Name: "lb-4-0d", Addr: "192.0.2.4:7946", State: "alive", BootID: "0d", Version: "v0.1.0", WhyNot: []string{"has not exchanged anything yet"}, Differ: []string{}, Room: []node.Room{}},
			{Node: "lb-5", Name: "lb-5-0e", Addr: "192.0.2.5:7946", State: "dead", BootID: "0e", Version: "v0.1.0", LastSync: now.Add(-time.Hour), ClockOffsetMS: 0.1, RTTMS: 1.5, WhyNot: []string{"is dead"}, Differ: []string{}, Room: []node.Room{}},
			{Node: "lb-6", Name: "lb-6-0f", Addr: "192.0.2.6:7946", State: "left", BootID: "0f", Version: "v0.1.0", LastSync: now.Add(-100 * time.Hour), Differ: []string{}, Room: []node.Room{}},
			{Node: "lb-7", Name: "lb-7-1a", Addr: "192.0.2.7:7946", State: "alive", BootID: "1a", Version: "v0.1.0", LastSync: now.Add(-10 * time.Minute), Lacks: []string{"acl"}, Alone: []string{"flow"},
				WhyNot: []string{"is alone with map flow (did you mean flows?)", "lacks acl"}, Differ: []string{}, Room: []node.Room{}},
		},
		Maps: []node.MapStatus{
			{Name: "flows", Members: 4, MembersAlive: 5, Expected: 5, Target: "/sys/fs/bpf/flows", ID: 42, Type: "hash", KeyBytes: 16, ValueBytes: 32, MaxEntries: 65536, Capture: "scan", Direction: "both", Events: "all",
				Entries: 10000, Tombstones: 12, HeldBackBy: "lb-5", Digest: "00112233445566778899aabbccddeeff", Bound: true, LastScan: now.Add(-900 * time.Millisecond), NoticeDelay: 0.012, PointerDelay: 1,
				Counters: node.Counters{Captured: 11, Own: 12, Failed: 13, Dropped: 14, Missed: 15, MissedFound: 15}},
			{Name: "acl", Members: 1, MembersAlive: 5, Expected: 5, Similar: "acls", Target: "name:acl", ID: 43, Type: "hash", KeyBytes: 4, ValueBytes: 1, MaxEntries: 8, Capture: "scan", Direction: "receive", Events: "update",
				Entries: 10, Digest: "ffeeddccbbaa99887766554433221100", PendingApply: 2, Bound: true, Error: "2 entries are not in the kernel map: map is full", LastScan: now.Add(-2 * time.Second), Unsettled: 3},
		},
	}
}

// Well returns the status of a member without any trouble.
func Well() node.Status {
	s := Sick()
	s.Capture, s.CaptureReason, s.CaptureCause, s.NotReady, s.Unhealthy, s.Conflicts = "fexit", "", "", nil, nil, nil
	s.Ready, s.Healthy, s.InSync = true, true, true
	s.Members, s.Maps = s.Members[:2], s.Maps[:1]
	s.Members[0].InSync, s.Members[0].WhyNot, s.Members[0].Missing = true, nil, nil
	s.Maps[0].Members, s.Maps[0].MembersAlive, s.Maps[0].Expected = 2, 2, 2
	s.Maps[0].Capture = "fexit"
	return s
}
