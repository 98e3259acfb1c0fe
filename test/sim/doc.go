// Package sim has the tests of whole clusters that concern no single part of a Node: restarts,
// failovers, membership, verdicts (such as ready and in sync) and scale. They run in virtual time
// on package nodetest, and need no privilege.
package sim
