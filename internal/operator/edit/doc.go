// Package edit carries out an operator's writes to a replicated map: put, delete and load.
//
// Each operation first turns its whole input into a list of distinct entries in shared form, outside
// the event loop. If the input is bad, does not fit, or is forbidden by an option, no content changes;
// a refused list only renews the listed entries that would otherwise expire. The operation then writes
// the list in short iterations of the event loop, so replication continues meanwhile. Memory is linear
// in the distinct keys, which the map's capacity bounds. Start reading at Map.Load.
//
// HAZARD: a load is not a transaction, and programs may fill the map after the capacity check. The
// entries that the kernel then refuses are still replicated, and Report.Pending counts them.
package edit
