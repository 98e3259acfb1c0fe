// Package inspect shows an operator what a member has: the entries of a map, how they differ from those of
// another member, the changes as they happen, and why a member is not in sync. It changes nothing.
//
// The event loop must never wait for a reader. So each function copies a bounded amount on the event loop,
// through a Source, and formats the copies and calls the reader's function on the caller's goroutine.
// Memory does not grow with the map. No result is a snapshot of one moment.
//
// Package node offers the types under the same names, so their JSON names are a contract.
//
// Start at Source and Entry in entry.go. Entries, Diff and Feed each have a file.
package inspect
