// Package rehearsal answers what would become of another host's connections if that host died now:
// whether the programs of this host would find them.
//
// A rehearsal walks through the stores, looks each entry of the other host up in this host's kernel
// map, and follows the entry's links to other maps (the option keeps), so that a connection counts
// once. It queries the other member for entries that have not arrived yet. Then it adds the
// findings of package audit, so that it never says yes if agent --check finds a fault that would
// break connections.
//
// A rehearsal sees the replicator only through a View, and changes nothing. It reads in short
// iterations of the event loop, so its result is not a snapshot: an entry that changes meanwhile
// may or may not be counted.
//
// Start at Run in rehearsal.go. walk.go counts connections, and its function obstacleTo checks one
// element. late.go finds entries that have not arrived from the other member, and lasting.go waits
// for missing entries and elements. obstacle.go has the texts of the obstacles, and verdict.go
// decides between yes, no and cannot tell.
package rehearsal
