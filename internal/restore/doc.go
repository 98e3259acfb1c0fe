// Package restore decides what the past of a map says about its kernel map. A past comes from the disk,
// or from the map that a reload has closed. Start at Begin.
//
//	past.go        Past, Opening: the one way in which a map begins and ends
//	restored.go    which elements are older than their saved entries
//	standing.go    Standing: what the disk says about an entry and the kernel map
//	replay.go      records from before this run
//	undated.go     the versions of changes that nobody has seen happen
//	first_read.go  FirstRead: what becomes of the elements that a loader has written
//	loader.go      LoaderKeys: when a loader has changed its mind, or omits a key
//	converted.go   entries that stem from an earlier layout
//
// A run is one process of the agent. An element is pre-existing if it was in the kernel map before an
// agent watched it, so that its age is unknown. Like the engine, the package has no clock, socket or
// goroutine, and uses the engine's terms.
package restore
