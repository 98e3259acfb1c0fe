// Command bench compares this project with yardsticks on the same machine and
// prints one table: what was measured, the result, the yardstick from the same
// run, the ratio of the two, and the goal.
//
// It needs root. It works in its own network namespace, whose loopback
// interface counts the bytes. XDP programs write the maps by BPF_PROG_RUN
// (drive.Host, Linux 6.16), so no trampoline is needed. Row crash instead sends
// TCP connections through firewalls in further namespaces: see rows_crash.go.
//
// # Terms
//
// The bare pipe is the least that replication can cost: the driven program, its
// ring, a plain reader, TCP on loopback, and batch updates of a second map. It
// has no clock, no merge and no membership. Like the two agents that it is
// compared with, its two ends are two processes.
//
// Every agent has a keyring and keeps state, as a user's agent does.
//
// An entry has 16 bytes of key and 64 of value. CPU is the user and system time
// of both ends, including the writing program. Bytes are everything that
// loopback carried: also headers, acknowledgements and probes of other members.
//
// # Hazards
//
// HAZARD: with few cores, the writer, two agents and the observers share them.
// A rate then describes the whole, not what one agent can do.
package main
