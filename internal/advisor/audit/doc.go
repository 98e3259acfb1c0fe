// Package audit compares the configuration with what the loaded programs do, and returns the differences as
// findings: fields that are missing or wrong, maps with state that are not replicated, port allocators that no
// map names, and replicated maps that no program uses.
//
// It is the only such comparison. agent --check prints its findings, a running agent keeps them for the
// status, and a rehearsal takes them for obstacles. So these three cannot disagree about one program.
//
// An audit only reads, and does not use the event loop. Most findings need the code of the programs, which
// takes privileges that an agent usually gives up. A command that has them audits for the agent, see OfAgent.
//
// Start at Run in audit.go. reach.go finds the other maps of the programs, and account.go decides about each. For
// those that may be equal, Result.Compare asks another member, which answers in survey.go with a Digest.
//
// HAZARD: the code cannot be read. Then a finding says so, and the absence of other findings proves nothing.
//
// HAZARD: a number differs between two hosts just as the indexes of one interface do. Then the maps count as equal.
package audit
