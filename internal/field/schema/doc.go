// Package schema translates the keys and values of a map between hosts.
//
// Programs store values in their maps that are valid on one host only: times of its
// monotonic clock, interface indexes, counters. A [Schema] says which bytes these are. It
// translates between two forms:
//
//   - host form: what the kernel map of this host holds
//   - shared form: what the store, the disk and the other members have
//
// The kinds of fields are:
//
//	                 shared form                host form
//	Time             wall time                  monotonic time of this host, in the unit of the field
//	Interface        the name                   the index of the interface with that name here
//	HardwareAddress  the name of its interface  the address of that interface here; other addresses are copied
//	Number           the content of its row     the number of the row with that content in this host's table
//	Local            what the writer had        whatever this host's programs wrote
//	Count            what the writer had        the sum of what the programs of all hosts have added
//
// All other bytes are the same in both forms. A field of kind Same only declares that, so a Schema omits it.
// It also omits forms, such as port, which only say how people type a member (forms.go).
//
// For this package, a Count is like a Local. The Node keeps the sums (node/counts.go).
//
// The package is pure: it has no clock, file or socket. A [Host] holds the facts about
// this host. Start reading at Part in translate.go.
//
// # Equality
//
// A host cannot hold every time exactly: its unit may be seconds, and no moment before its
// boot has a monotonic time. So two values in shared form are equal for a host if
// [Part.Normal] returns the same bytes for both. Local and Count fields are ignored. What this host reads
// back after it wrote an entry is equal to that entry, and never looks like a change.
//
// # Sizes
//
// A value in shared form begins with the bytes of the host form. A time of 8 bytes stays in
// its place; names (names.go) and shorter times are appended at the end, and their original bytes are zeroed.
// So every value of a map has the same size, and a field with a condition (Field.When) leaves the
// bytes alone where the condition does not hold.
//
// # Clock jumps
//
// The offset between wall clock and monotonic clock belongs to [Host]. It jumps when a host is
// suspended or paused, or its clock is set. [Part.Reread] computes how the times of an element read afterwards.
//
// HAZARD: the wall clock is wrong when a host boots, and is set while the agent runs. Times that this
// host wrote before it booted then move with those of this boot, and are wrong by as much.
//
// HAZARD: the wall clock was ahead, and is set back. With the option refresh, other hosts keep the
// later times until these have passed.
//
// HAZARD: the owner removes one of two rows to which a value refers. Its element keeps both numbers
// unchanged, so it follows another row if the other number is reused meanwhile.
package schema
