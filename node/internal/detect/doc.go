// Package detect decides when the agent reads a kernel map for changes that no hook reports, and measures how long such
// changes stay unnoticed. A crash loses the connections that began within that delay.
//
// Rereads schedules lookups of young keys, whose state a program changes through a pointer during a handshake. Pace spaces the
// quick scans that find new keys on a host without hooks. Peak and Gaps measure the result.
//
// The package has no clock, goroutine or system call. Times are nanoseconds on the boot clock, and no type is safe for
// concurrent use. Start reading at Rereads.
package detect
