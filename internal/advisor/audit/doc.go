// Package audit compares the configuration with what the loaded programs do, and returns the
// differences as findings: fields that are missing or wrong, maps with state that are not
// replicated, port allocators that no map names, and replicated maps that no program uses.
//
// All callers use this one comparison, so they cannot disagree about a program: agent --check prints
// the findings, a running agent shows them in its status, and a rehearsal reports them as obstacles.
//
// An audit only reads, and does not use the event loop. Some findings need maps that have no pin,
// and opening those needs CAP_SYS_ADMIN, which an agent usually drops. A privileged
// command can audit on the agent's behalf; see OfAgent.
//
// Start at Run in audit.go. reach.go finds the programs' unreplicated maps, and account.go decides
// whether each needs replication. For maps that may be equal on both hosts, Result.Compare queries
// another member, which answers with a Digest (survey.go).
//
// HAZARD: the code of the programs may be unreadable. Then a finding says so, and the absence of
// other findings proves nothing.
//
// HAZARD: an ordinary number may differ between two hosts in exactly the way that the index of one
// interface does. Then the two maps wrongly count as equal.
package audit
