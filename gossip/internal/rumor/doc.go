// Package rumor pushes changed entries to other members as soon as they change.
//
// Rumors make replication fast, but not certain: whatever they drop is reported to a [Repairer], which is
// anti-entropy. A slow member delays no other member, and memory is bounded by the number of keys.
//
// Start at [Route.Spread]. route.go chooses the receivers, sender.go sends to one receiver, queue.go holds what
// waits, and flight.go holds what is unacknowledged. transfer.go lends the same flow control to anti-entropy.
//
// # Sending
//
// A few local changes leave at once, in one UDP packet, if the member has acknowledged all earlier frames. A single
// change thus waits for no other goroutine.
//
// All other changes are queued for each receiver. A queue holds the key's slot in the store, and the entry is read
// when it is sent. So the newest version is sent, and a waiting key takes 5 to 20 bytes at any rate of changes.
// Maps take turns. Local changes go before forwarded ones, except in one frame of 8.
//
// An idle queue is flushed at once, a busy one every 1 or 2 ms. What fits one packet goes by UDP, and again by
// TCP unless it is acknowledged within 300 ms. Larger batches go by TCP, with at most 2 MiB unacknowledged.
// The receiver acknowledges a frame after merging it. A member that acknowledges nothing for 15 s is stalled:
// its queue is dropped, and stays empty until the member sends something.
//
// # Routing
//
// Members are in zones, by default all in one. In a zone of up to 32 members, the origin of a change sends it
// to all others. In a larger zone, the members that replicate the map form a ring by name. Each member to which the
// change is new forwards it to its successors at a few fixed distances: among 100 members, at 1, 5 and 22. A rumor
// reaches 100 members in 10 hops, and survives the loss of some copies.
//
// The origin also sends the change to one relay in each other zone, which acts as the origin there. If the relay
// fails first, anti-entropy brings the change to some member of that zone, which then forwards it.
package rumor
