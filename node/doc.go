// Package node keeps eBPF maps the same on any number of hosts.
//
// A Node owns the replication of this host's maps. It captures each successful change, gives
// it a version, writes it to disk, sends it to the other members and writes their changes
// into the kernel. Members that can reach each other end with equal maps once writes stop,
// whatever was lost, delayed, repeated or restarted. The same version wins on all members,
// and no map gets a value that no program wrote for that key. Memory depends on entries,
// members and configured queues, not on the rate of changes. A Node does not promise that
// you read your write on another member at once, nor transactions, nor an order between
// keys. Of two concurrent values of a key, one wins.
//
// To change the Node, start reading at run and carryOut in replicator.go. To embed one, read
// docs/embedding.md.
//
// # Words
//
//   - A member is one Node of the cluster.
//   - A kernel map is the BPF map on this host. A store has the entries of a map in memory.
//   - An entry is the winning version of a key. A tombstone is an entry that says "deleted".
//   - Capture reports what programs change in the kernel map, as records.
//   - To apply an entry is to write it into the kernel map.
//   - A scan reads a whole kernel map and compares it with the store.
//   - A key is unsettled while the order of its writes is unknown, see package engine.
//   - In anti-entropy, two members compare digests and exchange the entries that differ.
//
// # Types
//
// Node answers what programs and people ask: status, entries, differences, changes, metrics. Its parts do
// the work, and assemble.go connects them. Each part has its own state, and reaches the others through
// small interfaces or functions. All of them read the table of maps and the clocks.
//
//   - replicator is what the event loop (package loop) runs: it merges, and writes to kernel maps.
//   - binder opens kernel maps and follows their targets. matcher expands patterns for it.
//   - proofs analyzes the programs of each map, and tells the binder which maps to hold back (hold.go).
//   - capturer receives the records of what programs change.
//   - detect.Scanner reads whole kernel maps, for the store and for features.
//   - progress tracks what all members have, and collects tombstones.
//   - stateDir saves and restores.
//   - hostDrift corrects fields when interfaces or clocks of this host move.
//   - health says what is wrong with a map.
//
// A binding is one map: its options, its reconcile.Map and its kernel map. Whether the kernel map has fields,
// copies or a value for each CPU, only package hostmap knows.
//
// # Features
//
// Everything else is a feature, which subscribes to the hooks of the event loop. features.go lists all
// features, and the replicator names none of them. Most features are in the packages below node/internal:
//
//	feature   the hooks, and the part of a binding that a feature sees
//	detect    scans, polls and rereads, which find the changes that no kernel hook reports
//	lifetime  connections: links, owners, timers, expiry and pre-existing elements
//	lru       the bound on the store of an LRU map, and its fallback maps
//
// The other features are in this package. They need the binder, the table or the Node itself, or only connect
// another package to the event loop:
//
//   - Counts (counts*.go) have a second store, which the binder adds to the table as a binding.
//   - Roles and handovers (takeover.go, handover*.go) are methods of the Node, and change the table's roles.
//   - Followers (follow.go) serve Node.Follow, and make the capturer record the names of writers.
//   - Ports (ports.go) connect package ports. A takeover waits for the ports of each binding.
//   - The advisor's glue (sampling.go, audit.go, stale_pins.go)
//     compares the table with the loaded programs.
//   - Warnings about lists (lists.go) take the results of Node.Load.
//
// # One iteration of the event loop
//
// The event loop makes every merge and every apply, one iteration at a time. Its goroutine waits for
// events, and other goroutines reach it through loop.Loop.Call. While its lock is free, a goroutine that
// brings a change runs the iteration itself (loop.Loop.TryIterate). In each iteration but a read (loop.Loop.Visit):
//
//  1. Something arrives: records, entries of another member, a chunk of a scan, or a tick.
//  2. The reconcile.Map of that map takes it.
//  3. replicator.carryOut does what reconcile.Map.Ready returns. It writes entries to disk, then
//     sends them to the members, then writes to the kernel. Hooks run between these steps and after them.
//
// An iteration ends with a visit of all maps, unless its event has confined it to some (scope.go). In a map without options, the
// next entries of another member are merged while the kernel takes the previous ones (merge.go).
//
// # Stages of a map
//
// The table at feature.Stage has them. The binder checks each second where the
// configured targets lead, because loaders pin a new map at each start. A new kernel map is
// filled from the store. Where the cluster knows a key, its entry wins over what the loader
// wrote; other keys are new.
//
// Members exchange a map only if its name, type and sizes are equal. A kernel map of another
// type or size thus takes the place of the earlier map as a new one. Each layout goes on among
// the members that have it, and an old one ends with its last kernel map.
//
// A target can be a pattern, which takes maps with state and leaves out the rest, see pattern.go.
// Node.Reload changes the configured maps.
//
// Members may have maps of different max_entries. Entries that do not fit stay in the store
// until there is room; Member.Room counts them.
// Then they follow as fast as the kernel takes them, see policy.Backlog.Retry.
//
// # Deletes
//
// A member remembers a delete as a tombstone until every member has it and
// Config.TombstoneMinAge has passed. Then all members forget it, unless it is one of the newest
// deletes of a list (reconcile.List.Lasting).
//
// A member that crashed or cannot be reached blocks tombstones. That ends when
// Config.ForgetAfter has passed, when Node.Remove is called, or when a map has too many
// tombstones: twice its max_entries, and at least 65536. A member that left in order, or no
// longer replicates the map, blocks nothing. When an absent member comes back after that, it takes the cluster's state for
// every key that it did not change while it was away. It keeps its own new writes and
// deletes.
//
// A member that cannot save its state will not know which keys it changed. In maps without owners that are no LRU maps,
// it therefore blocks tombstones after an orderly stop, too, unless Node.Retire was called.
//
// # Evictions
//
// A BPF_MAP_TYPE_LRU_HASH map evicts keys to make room. With EvictDelete, that deletes the
// key on all members. With EvictLocal, the entry stays in the store and on the other
// members. If all members evicted an entry, no program would ever delete it. So members drop
// the oldest entries, which deletes no element, and a store has fewer than twice max_entries
// of the largest map. See package lru, and lru_cache.go and lru_drop.go in package policy.
//
// # Active and standby
//
// With ApplyTakeover, a host has a role for a map, see Node.SetRole. On standby, entries of
// other members wait in the store, and what leaves the kernel map is not deleted. Package
// reconcile has the rules, in standby.go. Node.Handover is a planned move, see handover.go.
//
// HAZARD: after a takeover, and until a scan is over, a program deletes a key without a record.
// The Node takes that for a removal on standby and writes the entry again.
//
// # Fields
//
// With MapOptions.Fields, the store, the disk and the other members have keys and values in a
// form that all hosts share, see package schema. Only package hostmap knows of it: it wraps the kernel
// map.
//
// A per-CPU map has one value a key there, too, see MapOptions.PerCPU.
//
// Counters (the kind count) have a second store, because all hosts add to them at the same time:
// what each host has added, see counter.Counts and counts.go. Programs that count in windows (count
// since) set them to zero again and again: see counter.Window and hostmap.Windows.
//
// # Several kernel maps
//
// A target such as OUTER/* and MapOptions.Into make several kernel maps one for the Node, see
// hostmap.Copies. A key can have a copy in each.
//
// # Restarts
//
// In Config.StateDir, entries, tombstones and the addresses of members survive a restart.
// An entry is on disk before the kernel map or another member gets it, so kill -9 loses
// none. See the hazards below for changes that are no entries yet. The Node does not wait for a disk
// that stalls or fails: see package internal/disk, and disk_behind.go for the next start.
//
// With Config.CapturePins, a record stays in the kernel's ring until its change is on disk. The
// next run reads the ring before its first scan, see replay.go in package restore.
//
// Each map begins from a past, see begin.go. If that past proves what the kernel map had, programs
// have made all differences since, and these changes get their versions in the first scan. Any other
// kernel map, as after a reboot or from a new loader, is filled from the entries. If the state is lost,
// the contents of the kernel map lose to everything that the cluster knows.
//
// # Time
//
// Threads, hooks, disks and whole processes can stand still between any two instructions,
// for any time. So constants decide how soon something is tried or tried again. They do not
// decide who wins:
//
//   - No delay makes a record count as late. A record is of a later write than another event
//     only if mapwatch.Batch.Upto had passed that event, or if one thread made both.
//     Otherwise the key is unsettled.
//   - After minRetention or plainRetention, a Map forgets when a quiet key was written. It waits longer if Upto
//     has not passed the key's last write, or if the key is unsettled.
//   - After a restart, no time tells whether the kernel or the entry is newer. The state
//     directory has what the kernel held that was older (state.Outlived).
//   - Config.MaxClockSkew limits how far ahead an entry's time may be. An entry from further
//     ahead waits until its time has come.
//   - After Config.ForgetAfter, an absent member no longer blocks tombstones. When it comes
//     back, it keeps its own changes, see Deletes.
//
// # Hazards
//
// HAZARD: on an LRU map with EvictLocal, the record of a delete is lost (a full ring, a
// skipped hook, capture by scan, a restart). If the map had so many elements that the kernel can have
// evicted one (mapwatch.Shape.EvictsFrom), the delete counts as an eviction and stays local.
//
// HAZARD: between two scans and without records, or while the Node is down, programs fill an LRU map
// and empty it again. What the kernel evicted in that time counts as deleted.
//
// HAZARD: programs write to a new kernel map in the second or so before the Node binds it.
// These writes count as the loader's and lose to what the cluster knows of the key.
//
// HAZARD: programs go on changing the old kernel map after its last read (last_read.go), and these
// changes are lost. Deletes that the Node has seen before it notices the new map reach all members.
//
// HAZARD: a member comes back after the others had given it up. It can bring back keys that
// it wrote in the last half minute before it was lost and that others have deleted since,
// because they look like writes that never reached another member.
//
// HAZARD: if its state is lost, such a member cannot tell what it changed. Keys that
// only its map has are deleted, and a delete that a frozen map refused is lost.
//
// HAZARD: a program writes a key, a remote entry overwrites it, and the program writes the
// same value again without a record. This looks as if the remote entry had never been
// applied, so the entry wins.
//
// HAZARD: kill -9 while two programs on this host write the same key. The next run cannot tell
// which write was the last, believes the kernel, and gives that write a new version.
//
// HAZARD: kill -9 after the Node has written over a program's later write, and before it has the
// record of that. Unless a pinned ring has the record, nothing is left of the write. See catchUp.
//
// HAZARD: kill -9 between a write of the Node and its note on disk, and a program puts back what was there
// before. Unless a pinned ring has the record, the entry seems never to have been applied, so it wins.
//
// HAZARD: the next run replays a record from just before a kill, and an entry of that key has a time from
// a clock that is ahead. The clocks can then decide, although the change followed the entry's write.
//
// HAZARD: after such a record, a program puts back what was there before, without a record. This looks as
// if the killed Node had written over the recorded change, so that change wins.
//
// HAZARD: wall clocks order concurrent writes of different members. A member whose clock is
// behind loses conflicts, and entries of a member whose clock is ahead by more than
// Config.MaxClockSkew wait.
package node
