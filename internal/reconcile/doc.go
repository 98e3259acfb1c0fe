// Package reconcile decides what one BPF map needs when the kernel and the store differ.
//
// The package is pure: it has no clock, socket, goroutine or system call. The caller passes
// events to a Map, and carries out what Map.Ready returns. Once events stop and a scan has read
// the map, kernel and store are equal, except for keys that the kernel evicts or refuses. Of
// two writes that programs on this host make one after the other, the later one wins.
//
// An element is in the kernel map, and an entry is in the store. A slot is the place of a key in the store. A record is the
// kernel's report of one change. An entry waits while the kernel map lacks it. A run is one process of the agent. To stamp a
// change is to give it a version. An element is pre-existing if it was in the kernel map before an agent watched it, so that
// its age is unknown.
//
// # The path of a plain change
//
// Read these files in this order. They cover a map without options, once its first scan is over. The calls of Conns, LRU and
// Standby mostly serve connections, LRU maps and standby hosts. In conn.go and lru.go, a method's comment says if it also
// matters in other maps.
//
//	map.go      the Map and its parts; options.go has its Options
//	record.go   Map.Record: the kernel has reported a change; record_repeats.go ignores repeated writes
//	receive.go  Map.Receive: another member has sent an entry; late.go protects newer writes from an old one
//	scan.go     Map.Scanned, Map.Unseen: a scan compares the kernel map with the store
//	settle.go   Map.Settle, Map.Confirm: a lookup shows what an unsettled key needs
//	decide.go   the one function that turns the facts of all these events into an action
//	ready.go    Map.Ready, Map.Written: what the caller must do, and how the writes went
//
// plain.go has shortcuts for batches of keys that are in no doubt, and plain_found.go for what scans find on a host without hooks.
// Both end in the same state as the files above.
//
// Their state is in unsettled.go (keys to look up), backlog.go (entries to write), stamp.go
// (versions of local changes), values.go (which values are the same), capacity.go (how full the
// kernel map is) and keytable.go (the history of each key).
//
// # Unsettled keys
//
// Events do not always arrive in the order of the writes that caused them. A key is unsettled
// while that order is unknown. The caller looks the key up in the kernel. Once Record has every
// change from before the lookup, the Map settles the key: it compares what the kernel holds with
// the entry, and decide says what the key needs.
//
// The kernel may hold something older than the entry. Three kinds of content are known to be older. The code calls them applied
// (what the agent last wrote there), prior (what was there before an entry that still waits to be written) and crossed (what
// programs wrote concurrently).
//
// TestExplore tries every interleaving of a few writes, entries, lookups and scans.
//
// # The other subjects
//
// Each subject has a prefix. Start at the file without a suffix, where there is one.
//
//	conn*.go     Conns: who owns a connection, and when it is refreshed, expires or is deleted
//	lru*.go      LRU: which entries an LRU map should hold, and which the store drops
//	standby*.go  Standby: the roles of two hosts, takeovers and handovers
//	past.go      Open, Map.Close: the one way in which a Map begins and ends
//	restart*.go  what the first scan concludes from the Past
//	standing.go  Standing: what the disk says about an entry and the kernel map
//	first_read.go  FirstRead: what becomes of the elements that a loader has written
//	first_read_loader.go  LoaderKeys: when a loader has changed its mind, or omits a key
//	scan_*.go    change scans, the pace of a scan, and reads of recently inserted keys
//	copies*.go   a key with several copies, or with a value for each CPU
//	host_*.go    times and numbers that are valid on one host only
//	count*.go    Counts and Window: counters that all hosts add to, and their resets
//	operator.go  Map.Edit: an operator writes or deletes a key
//	initial.go   elements of an array that have only initial bytes
//	private.go   elements that are replicated only while an entry refers to them
//	list.go      List: how long deletes last, and warnings for blocklists
//	list_use.go  uses that must not undo a delete
//	fight.go     Fights: hosts that keep undoing each other
//	lag.go       Lags: how long a remote write takes to reach this kernel map
//
// The plain path reaches connections only through the methods in conn.go, and LRU maps only
// through those in lru.go. Both files say which of their methods also act in a map without options.
// The subjects share the state of a key: keyTable, unsettledKey and Ready have fields for both, and
// Backlog reads some of their flags.
//
// # Connections
//
// A connection is one to three elements. Packets change one of them, the parent, and a link leads
// from a parent to each of its dependents. The owner is the host that last wrote or used an element.
//
//	conn_age.go                 refreshes an element in use, and expires an old one
//	conn_use.go                 which elements this host uses; conn_activity.go: whether any use shows
//	conn_use_untimed.go         the uses of elements without a time field
//	conn_links.go               a parent in use keeps its dependents alive
//	conn_owners.go              absent owners, and deletes by proxy
//	conn_implied_expiry.go      deletes the entries that no program will delete
//	conn_last_lookup.go         the lookup that precedes the delete of an element
//	conn_deleted_dependents.go  restores a dependent that a new connection needs
//	conn_timers.go              on which host a bpf_timer runs
//	conn_deadlines*.go          expired connections are not restored
//	conn_preexisting*.go        elements from before the agents ran, in any kind of map
//	conn_overrides.go           counts how the agent changes the elements that it found in a kernel map
//	conn_stale.go               connections that may have ended stay out of the kernel map
//	conn_undone.go              reports deletes that the agent keeps undoing
//	conn_stamp.go               the versions of uses and tombstones; conn_options.go: what Options imply
//
// # Pointers back to the Map
//
// Most parts get only the other parts that they need. These hold the whole Map:
//
//   - Conns and LRU are the seams. They make versions, merge them and queue writes, as the Map does.
//   - Preexisting, Deadlines and Numbers merge entries through the Map, too.
//   - Stale weighs the state of most other parts, and schedules lookups and writes.
//
// Transfer, Restorer, Evidence and Counts are not parts of a Map. The caller creates them, and they
// work on one Map or on several. A link, too, leads to the whole Map of the dependent.
package reconcile
