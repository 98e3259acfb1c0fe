// Package inspect shows an operator the state of a member: the entries of a map, how they differ
// from those of another member, the changes as they happen, and why a member is not in sync. It
// changes nothing.
//
// The event loop must never wait for a reader. So each function copies a bounded amount on the
// event loop, through a Source. The caller's goroutine then formats the copies, and calls the
// reader's function. Memory does not grow with the map. No result is a snapshot of one moment.
//
// The results are types of package status. Start at Source in entry.go. Entries, Diff and Feed each have a file.
package inspect
