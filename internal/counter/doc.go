// Package counter adds up what the programs of all hosts count. Like the engine, it has no clock, socket
// or goroutine. Start at Counts.
//
// Programs of all hosts add to a counter, and each host's kernel map has the sum. The sum cannot be
// replicated as one entry: hosts add at the same time, and the last writer would erase the additions
// of the others. The amount that one host has added can be an entry, because no other host writes it.
//
// So a map with counters has a second store, in a Counts. It has an entry for each element and
// author, the author's share: the totals that it has added to the element's counters. An author is
// one kernel map on one host (mapwatch.Tally.Author), and its share is the kernel's number minus
// what came from others. So an author needs no memory of its own:
//
//   - A process that was killed, or lost its entries, reads its share again.
//   - After a reboot, or in a new kernel map, a new author begins with 0. The share of the author
//     before is an entry like those of other hosts, and stays.
//   - A member that leaves for good leaves its shares. So an element has an entry for each kernel
//     map that programs have counted in, until it is reset or deleted.
//
// A counter is the sum of its element's entries, modulo 2^64, or 2^32 for counters of 4 bytes. A
// share can go down: a program that subtracts, or writes 0, takes that much away from its own share.
// Whether the element exists is decided by its ordinary entry, in the store of the other fields.
//
//	reset.go       resets and deletes, which end all shares of an element
//	exchange.go    how the sums reach the kernel map, and what its numbers mean
//	backlog.go     exchanges that are spread over many iterations of the event loop
//	provenance.go  numbers that a kernel map had before the agent counted in it
//	seed.go        a counter that is declared beside others
//	lru.go         sums in a map that evicts elements
//	window.go      counters that programs reset all the time
//	table.go       the tables that hold the state of each element
package counter
