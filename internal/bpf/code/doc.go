// Package code finds out what programs do with the elements of their maps, from their instructions:
// where they store the clock, the index of an interface or what another map has, and what they count.
//
// A [Reader] follows each path through a program, and notes for each byte of a register or stack
// where it comes from (origin.go). These flows of all programs are one graph (flow.go), from which
// counters (counter.go) and moments (moment.go) follow, whatever form the code has. Beside that, the
// Reader keeps exact values where it can, for pointers, timeouts and the ranges of ports (value.go).
// It takes instructions as a compiler writes them or as the kernel shows them, where look-ups are
// inlined. It refuses a program with an instruction that it does not know (opcode.go).
//
// The package is pure: it opens no program and no map. Start reading at Reader.Read.
//
// HAZARD: what user space stores is not in the programs. A member that programs only read may be
// anything.
//
// HAZARD: a tracing program reads an interface index from a struct of the kernel. That looks like any
// other number of the kernel.
//
// HAZARD: a program puts the clock into the packet itself, and a later one stores those bytes. Only
// samples then show the time.
package code
