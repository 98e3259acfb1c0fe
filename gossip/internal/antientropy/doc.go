// Package antientropy finds and repairs the differences between the maps of two members.
//
// It makes replication certain: members that reach each other end with equal entries, whatever
// rumors were lost. The package has three layers:
//
//   - The [Scheduler] (scheduler.go) decides when exchanges run, and holds all limits on concurrent
//     work.
//   - An exchange (exchange.go) compares the digests of all maps with one [Peer], and runs a
//     session for each map that differs, several at once while they are quick (pipeline.go).
//   - A session (session.go, chunk.go) makes one map equal. It is a state machine without goroutine,
//     clock or socket. driver.go feeds it messages, and carries out each [Ready] that it returns.
//
// The package sees membership, stores and the network only through the interfaces in host.go.
//
// # Exchanges
//
// An exchange runs with one random member in each interval, after a join or a reconnect, and after
// rumors were dropped. With equal digests it costs a few hundred bytes. Unequal digests are
// compared again a moment later, because rumors may have been in flight. Timeouts grow for a member
// that answers late (slack.go).
//
// # Sessions
//
// The initiator and the responder narrow the difference down from buckets to parts to single entries:
//
//	initiator  SyncStart   4096 bucket digests, or for a repair 256 or more sums of them (fold.go)
//	responder  SyncWant    the buckets that differ, and which of these are empty on the responder
//	both       batches     all entries of the buckets that are empty on the other side
//	then, for each chunk of the remaining buckets:
//	initiator  SyncParts   48-bit sums of the buckets' parts, of 8 to 16 entries each
//	responder  SyncPrints  48-bit fingerprints of its entries in the parts that differ
//	initiator  SyncLack    the fingerprints that it is missing, and the times of the entries that only it has
//	responder  batches     the missing entries, unless the initiator's are newer
//	responder  SyncChunk   these batches are merged
//	initiator  batches     the entries that the responder is missing
//	and finally:
//	both       SyncEnd     all batches of the sender are merged
//
// If both members start a session about one map, the session of the member with the smaller name
// continues. A start that arrives after that member's SyncEnd is no tie, and is served next. A failed
// session is not resumed: the next session finds fewer differences. Among a million entries, 100
// differences cost about 70 KB, mostly for bucket digests. The session ID salts sums and
// fingerprints, so that a collision does not last.
//
// HAZARD: a member can list up to a million fingerprints in one chunk, which costs about 50 MiB
// while the session lasts. The Scheduler runs at most 5 exchanges of MaxWidth sessions, and serves 32
// sessions; each direct call of Exchange or SyncMap adds to that.
package antientropy
