// Package history keeps what the changes of a list have replaced, so that an operator can undo them.
//
// A [Recorder] collects the changes of one map on the event loop. The [Archive] writes them to files
// beside the state, in the background, and holds all maps within one cap. [Files] reads them, and says
// whether this member may have missed some. [Purges] notices that most of a list was lost at once.
//
// No start depends on the files, and earlier releases ignore them. All times are nanoseconds since
// the Unix epoch, by the clock that stamps versions.
//
// HAZARD: this member misses a write because it is out of touch for less than maxAbsence, and another
// write then replaces that one. An undo of the second write restores the value from before the first.
package history
