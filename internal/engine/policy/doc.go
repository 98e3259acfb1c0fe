// Package policy has what makes a map differ from the plain one of package engine: its options, its
// type, and the role of its host. Each subject is one engine.Policy. Start at Map.Policies.
//
//	fate.go       the options events, deletes and direction: receive
//	send_only.go  the option direction: send
//	private.go    the option only
//	standby.go    the roles of two hosts
//	lru*.go       which entries an LRU map should hold, and which the store drops; capacity.go counts them
//	copies*.go    a key with several copies, or with a value for each CPU
//	initial.go    elements of an array that have only initial bytes
//	grants.go     uses that must not undo a delete
//	repeats.go    programs that write the same value again and again
//	names.go      numbers that are valid on one host only, such as interface indexes
//	clocks.go     a host whose clocks have moved
//
// Like the engine, the package has no clock, socket or goroutine, and uses the engine's terms.
package policy
