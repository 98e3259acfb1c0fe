// Package rpc carries queries and their answers between members.
//
// A query has a kind and an opaque body. A [Service] runs the handler that is registered for the
// kind, and answers "unknown" if there is none; so members of different releases can query each
// other. A [Peer] holds the state for one other member. Every call ends within wire.AskTimeout, and
// at most four queries from one member to another run at once. A call goes by TCP, and a poll may go
// by UDP. An answer takes the protocol of its query, unless it is too large for a packet.
//
// # Commands
//
// A command is a query that changes something, and must run at most once. Encryption proves that a
// member wrote a command, but not when or for whom. So the sender first requests a ticket, a random
// number, and uses the ticket as the command's nonce. The receiver accepts a ticket once, and only
// while the sender still waits. That needs no common clock and nothing on disk: another member, or
// another run of the receiver, has never issued the ticket.
//
// Start at rpc.go. command.go has the tickets.
package rpc
