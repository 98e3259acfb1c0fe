// Package hostmap presents the kernel maps behind one configured map as a single Map in shared form.
//
// The shared form is what the store, the disk and the other members have; the host form is what
// programs see (package schema). There are three kinds of Map, and Opener.Open chooses:
//
//   - A plain map has bytes that mean the same on all hosts.
//   - Translated has fields, a Subset, or a value for each CPU. It also holds what its fields need
//     in the kernel: counters, windows, timers and reference counts.
//   - Copies makes several kernel maps one: the inner maps of an outer map, and fallback maps
//     (option Into).
//
// An Opener also decides which of several maps of one name a name: target stands for (Lineage).
//
// A Map promises what mapwatch.Map does, and its writes keep local fields. Scans may run on any
// goroutine; everything that writes belongs to the caller's event loop. The package starts no
// goroutine and does not decide which version wins. Start reading at Map and Opener.Open.
//
// HAZARD: one inner map of Copies refuses an entry, as a full hash map does. Only a hook can then
// report a change of that key, so the entry can overwrite a change in place.
package hostmap
