// Package convert rewrites the entries of a map for another layout of its value, or for another type
// of map (option convert). It is pure.
//
// Compile matches the struct members of two layouts by name, and returns a Plan of copies. Enums are
// converted by the names of their values, and counters by the names of their members. New members
// are zero. Where a guess would be needed, Compile refuses the layouts, or Plan.Value refuses the
// value. A Plan is deterministic, so all hosts derive the same entry.
//
// Start reading at Compile in plan.go. members.go pairs the members, fields.go the declared fields,
// and maptype.go the types of maps.
//
// HAZARD: only its name identifies a member. A member that keeps its name and changes its meaning,
// such as its unit, is copied.
//
// HAZARD: the last host with one layout is down for longer than the tombstones are kept. Its last
// writes can then win over later deletes on the hosts with the other layout.
package convert
