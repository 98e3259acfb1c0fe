// Package rumor pushes changed entries to other members as soon as they change.
//
// Rumors make replication fast, but not certain: whatever they drop is reported to a [Repairer], which
// is anti-entropy. A slow member delays no other member, and memory is bounded by the number of keys.
//
// Start at [Route.Spread]. route.go chooses the receivers, sender.go sends to one receiver,
// queue.go holds what waits, flight.go holds what is unacknowledged, and pace.go adapts to a member
// that acknowledges late. transfer.go lends the same flow control to anti-entropy.
//
// # Sending
//
// A few local changes leave at once, in one UDP packet, if the member has acknowledged all earlier
// frames. With at most eight receivers, earlier packets may also be unacknowledged. A single change
// thus waits for no other goroutine.
//
// All other changes are queued for each receiver. A queue holds the key's slot in the store, and
// the entry is read when it is sent. So the newest version is sent, and a waiting key takes 5 to 20
// bytes at any rate of changes. Maps take turns. Local changes go before forwarded ones, except in
// one frame of 8.
//
// An idle queue is flushed at once, a busy one every 1 or 2 ms. With more than eight receivers or
// on a ring, that pause grows with the delay of the acknowledgements. Under steady writes, all
// successors on a ring but the nearest get ten frames a second. What fits one packet goes by UDP,
// and again by TCP unless it is acknowledged within 300 ms, or within twice the longest recent
// delay. Larger batches go by TCP, with at most 2 MiB unacknowledged.
//
// The receiver acknowledges a frame after merging it. Among up to nine members, packets that come
// less than 50 ms apart share an acknowledgement, which waits for up to 150 ms (acks.go). A member
// that acknowledges nothing for 15 s is stalled: its queue is dropped, and stays empty until the
// member sends something.
//
// # Routing
//
// Members are in zones, by default all in one. In a zone of up to 32 members, the origin of a
// change sends it to all others. In a larger zone, the members that replicate the map form a ring
// by name. Each member to which the change is new forwards it to its successors at a few fixed
// distances: among 100 members, at 1, 5 and 38. A rumor reaches 100 members in 10 hops. The last
// distance crosses a third of the ring, such as a rack with similar names.
//
// The origin also sends the change to one relay in each other zone, which acts as the origin there.
//
// A successor or relay that is silent for a packet's timeout gets a stand-in: the next member on
// its ring. So rumors go around dead members before failure detection has noticed them.
//
// HAZARD: a member dies after it has acknowledged a change, or with an unacknowledged TCP frame,
// and no other copy reaches its successors. Anti-entropy then brings the change to some member,
// which forwards it.
package rumor
