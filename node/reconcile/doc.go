// Package reconcile decides what one BPF map needs when the kernel and the store differ.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
//
// It is pure: it has no clock, socket, goroutine or system call. The owner of a Map passes
// events to it and carries out what Map.Ready returns. Once events stop and a scan has read
// the map, kernel and store are equal, but for keys that the kernel evicted or refuses. Of
// two writes that programs on this host make one after the other, the later one wins.
//
// The events are:
//
//	Record                the kernel reported a change
//	Receive               another member sent an entry
//	Operator.Write        an operator writes or deletes a key
//	Scanned, Unseen       a scan compared the kernel map with the store
//	Age, AgeUnseen        the same scan shows what is in use, and what is too old
//	Keep, Heard           elements of other maps refer to some here, and are in use
//	TimerRuns             a program has started the timer of another member's element
//	LookedUp, Confirm     a lookup read one key in the kernel
//	Overwrites            a write is about to replace an element
//	Written               the kernel took or refused writes
//	ClocksMoved           times in the kernel map mean others
//	Renumbered            a number in an element means something else
//	Maintain              the entries of an LRU map have other ranks
//	Settle                Record has every change from before some moment
//
// Start reading at Map.Record and Map.Receive in map.go.
//
// # Parts
//
// Map takes the events, makes versions and merges them. Each of its parts owns some of the state and
// knows nothing of the Map:
//
//	Values      which values are the same
//	Unsettled   the keys to look up in the kernel, and when
//	Backlog     the entries that the kernel map lacks, and which to write next
//	Room        whether an LRU map can have evicted a key
//	Cache       which entries an LRU map should have, and which are dropped from the store
//	Uses        what programs of this host use, and what that keeps
//	Signs       whether elements may be connections that show no use
//	Found       whose the elements are that hosts had before their agents ran; it merges through the Map
//	Leftovers   which entries stay out of the kernel map, because their connections may have ended
//	Deadlines   which entries are not restored, because their connections have expired; a Restorer decides for all maps
//	Owners      which owners are absent, and which tombstones were made without the owner
//	Remnants    which entries implied expiry ends
//	Undone      whether the agent keeps undoing the same deletes
//	Young       which keys are new, and what reads between two scans show of them
//	Endings     which elements wait for a last lookup before the agent deletes them
//	Removed     which kept elements come back, because a connection began just before the agent deleted them
//	Standby     whether this host only waits to take over
//	Stamps      the times of local changes
//	Lags        how long programs of this host wait for the writes of others
//	restored    what an earlier run left, for the first scan and for the records from before this run (replay.go)
//
// # Unsettled keys
//
// Events do not always arrive in the order of the writes that caused them. A key is
// unsettled while that order is in doubt. The owner looks the key up in the kernel. When
// Record has every change from before the lookup, the Map settles the key: it compares what the
// kernel holds with the entry, and judge, in judge.go, says what the key needs.
//
// The kernel may hold something older than the entry. Three kinds of content are known to
// be older: applied, what this member last wrote there; prior, what was there before an
// entry that still waits to be written; crossed, what programs wrote at the same time as
// each other.
//
// In a per-CPU map, the CPUs may hold different contents for a moment: see percpu.go.
//
// TestExplore tries every interleaving of a few writes, entries, lookups and scans.
package reconcile
