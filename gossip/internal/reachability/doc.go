// Package reachability finds out why two members do not fully reach each other.
//
// Failure detection alone cannot: a member whose UDP packets pass looks alive although TCP is
// blocked, and an idle cluster needs no TCP until its entries change. So a [Checker] tests both
// protocols on the paths to a few members in each round. It also sends these members a report of
// its own broken paths. Reports show in which direction traffic is lost, and whether a third member
// reaches a host that this member cannot reach.
//
// The package explains faults to the operator, and no diagnosis changes membership. While TCP is
// broken on a path, anti-entropy sends its digests by TCP, so that the fault shows in its failures.
//
// Start at checker.go, which collects the evidence from snapshots of the membership. diagnosis.go
// turns the evidence about one path into a [Diagnosis], without clock, socket or goroutine.
package reachability
