// Package engine keeps one kernel map and one store equal. Each replicated change passes through it.
//
// An element is in the kernel map, and an entry is in the store. A record is a hook's report of one
// change. The engine has no clock, socket or goroutine: the caller reports events to a Map, and
// carries out what Map.Ready returns. Read these files in this order:
//
//	policy.go   what the engine concludes from an event, and how a Policy changes that
//	record.go   Map.Record: a program has changed a key
//	receive.go  Map.Receive: another member has sent an entry
//	settle.go   Map.Settle: a lookup shows what an unsettled key needs
//	write.go    Map.Ready, Map.Written: what the caller must do, and how the writes went
//
// scan.go finds the changes that have no record, and retry.go comes back to postponed entries. The other
// files hold state: keys.go that of each key, and unsettled.go that of the keys that need a lookup.
//
// For each key whose entry is not written yet, the engine remembers a base: what the kernel map held
// when the engine last knew. The rest is a three-way merge:
//
//	the kernel map has  so the engine
//	the entry           does nothing
//	the base            writes the entry
//	anything else       publishes that content as the next entry, unless a Policy objects
//
// Events do not always arrive in the order of the writes that caused them. A key is unsettled while
// that order is unknown, and the caller looks it up in the kernel. The watermark is the time before
// which all records have arrived. Once the watermark has passed the lookup, the merge decides.
//
// When events stop and a scan has read the map, kernel map and store are equal, except for entries that
// have a Reason to wait. Of two writes that programs make one after the other, the later one wins,
// if a record or a read has shown it in time (receive.go).
// TestExplore checks both promises over every interleaving of a few events.
//
// A time named wall counts nanoseconds since 1970. All other times are boot times, and now is the present.
package engine
