// Package clock keeps a member from issuing timestamps that lie in the future for the other members.
//
// A Timekeeper compares this host's wall clock with the clocks of the other members, and converts
// times of the boot clock to the wall time that timestamps carry. If this host's clock is ahead of
// the majority by more than the allowed skew, timestamps follow the majority. Futures is the
// receiving side: it remembers the members whose entries a map refused because their timestamps
// were too far ahead. Members converts the timestamps of other members to this host's boot clock.
//
// Timekeeper and Futures describe a disagreement for the operator. The types read no clock, never
// block, and are not safe for concurrent use. Times are nanoseconds, of the boot clock or since 1970.
// Start reading at Timekeeper. The hybrid logical clock, which orders versions, is crdt.Clock.
//
// HAZARD: a member that has just started knows only its own clock, until three others (or all, if
// there are fewer) have answered a probe. If its clock is ahead, the others accept its changes only
// once their own clocks have caught up.
package clock
