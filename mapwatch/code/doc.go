// Package code finds out what programs do with the elements of their maps, from their instructions:
// where they store the clock, the index of an interface or what another map has, and what they count.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
//
// A [Reader] follows each path through a program, with what registers and stack slots hold: the
// clock and constants, members of elements, pointers. It keeps no other numbers, so it needs some
// milliseconds for a large program. It takes instructions as a compiler writes them or as the kernel
// shows them, where look-ups are inlined and functions have addresses.
//
// The package is pure: it opens no program and no map. Start reading at Reader.Read.
//
// HAZARD: what user space stores is not in the programs. A member that programs only read may be
// anything.
//
// HAZARD: a program puts the clock into the packet itself, and a later one stores those bytes. Only
// samples then show the time.
package code
