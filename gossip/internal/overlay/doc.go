// Package overlay lets each member of a large cluster know about all members while it talks to only
// a few.
//
// ring.go chooses these few neighbours. table.go holds the latest summary of every member, and
// computes what a neighbour is missing. chain.go derives evidence about distant members from the
// comparisons that the summaries list.
//
// The package has no clock, socket or goroutine. Times are nanoseconds of the local monotonic
// clock. They travel as ages, so wrong wall clocks do not matter, and a delay can only make
// evidence look older.
package overlay
