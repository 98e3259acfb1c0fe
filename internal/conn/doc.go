// Package conn decides which host owns an element, and how long the element lives. It is a policy of
// package engine, with its own state for each key. Start at policy.go.
//
// A connection is one to three elements. Packets change one of them, the parent, and a link leads
// from a parent to each of its dependents. The owner is the host that last wrote or used an element.
//
//	age.go                 refreshes an element in use, and expires an old one
//	use.go                 which elements this host uses; activity.go: whether any use shows
//	use_untimed.go         the uses of elements without a time field
//	links.go               a parent in use keeps its dependents alive
//	owners.go              absent owners, and deletes by proxy
//	implied_expiry.go      deletes the entries that no program will delete
//	last_lookup.go         the lookup that precedes the delete of an element
//	deleted_dependents.go  restores a dependent that a new connection needs
//	timers.go              on which host a bpf_timer runs
//	deadlines*.go          expired connections are not restored
//	preexisting*.go        elements from before the agents ran, in any kind of map
//	overrides.go           counts how the agent changes the elements that it found in a kernel map
//	stale.go               connections that may have ended stay out of the kernel map
//	undone.go              reports deletes that the agent keeps undoing
//	stamp.go               the versions of uses and tombstones
//	takeover.go            a standby becomes active; handover*.go: the planned move of the traffic
//	numbers.go             elements whose interface index or table row has lost its meaning
//
// Like the engine, the package has no clock, socket or goroutine, and uses the engine's terms.
package conn
