// Package test checks the repository as a whole: its imports, its docs, its suites, and the
// programs of the last release. docs/contributing/testing.md says how to run the suites below it.
//
// Suites:
//
//   - e2e runs real agents on three kernels, and the packages below it on one.
//   - manual runs the commands of the README and the guides as they stand there.
//   - upgrade runs agents beside those of the last release.
//   - deploy and kubernetes test the files that we ship.
//   - sim and chaos run clusters in virtual time.
//   - ways finds out what becomes of each kind of change to a map. cmd/kernels writes the results to
//     docs/contributing/kernel-matrix.md.
//   - cmd/programs tries public programs, through which cmd/replay puts packets.
//
// Rigs:
//
//   - agenttest runs real agents, and nodetest runs Nodes on fake kernels.
//   - hosts gives real agents namespaces, uptimes and disks of their own on this machine.
//   - lab makes hosts whose kernels allow hooks. stage puts the agent and the programs of cmd on them.
//   - drive captures changes where hosts refuse trampolines.
//   - need decides whether a test may be skipped, seed fixes its seeds, and poll waits for a condition.
//   - overdue recognises an agent that ran out of time while it stopped.
package test
