// Package transport owns the port of a member: one for TCP and one for UDP. It gives
// memberlist packets and streams, and knows nothing of members or entries.
//
// It also finds out at which address of this host others reach the port: address.go decides,
// host_linux.go asks the kernel. Listen and Suspend let the port follow the address of an interface.
//
// All streams to one member share one TCP connection, through yamux. memberlist dials for
// each message, and at some 470 a second to one address a host runs out of ports. Streams go
// only from the side that dialed to the side that accepted, because an accepted connection
// does not prove who is there.
//
// If the way to a member loses large packets, streams go on with smaller ones, see segment.go.
// path.go knows whether streams reach an address, and why not.
//
// It promises bounded memory, even if strangers reach the port: connections, streams and the
// bytes that they hold have limits. Messages that make memberlist panic never reach it.
//
// Start reading at Open. port.go has the packets; accept.go has the way in of streams, dial.go the
// way out.
//
// HAZARD: memberlist decompresses a message to up to 40 MiB, and that cannot be turned
// off. Compressed streams in the clear are cut, and of encrypted ones 4 are decoded at a time,
// so that anyone with the key can make some hundred MiB grow for a while, and no more.
package transport
