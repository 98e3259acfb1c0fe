// Package test has everything that needs more than one package: the rules for
// imports, end-to-end tests on real kernels (build tag e2e), the demo
// (cmd/demo) and the programs that tests put on hosts (cmd/labmap, cmd/labinit,
// cmd/gateway and cmd/balancer, which have the habits of programs that people
// run).
//
// cmd/programs tries programs of others, whose connections must outlive their
// host. cmd/replay puts the packets of these connections through them.
//
// Package test/lab makes the hosts. Package test/stage puts the agent on them.
// Package test/e2e/nat has end-to-end tests of a NAT: in namespaces of this machine (tag e2e), and in a guest (tag lab).
// Package test/need decides whether a test may be skipped on this machine.
// Package test/seed fixes the seeds of tests, unless MAPGOSSIP_SEED asks for fresh ones.
// Package test/overdue recognises an agent that ran out of time while it stopped.
// Package test/drive captures changes where hosts refuse trampolines.
// Package test/ways finds out what becomes of each kind of change to a map
// (cmd/ways, in a guest), and cmd/kernels writes the results to
// docs/contributing/kernel-matrix.md.
//
// Environment variables make some end-to-end tests longer than the soak needs:
// MAPGOSSIP_CHURN for TestChurn (see parseChurn), MAPGOSSIP_BANS for TestDnsdist
// and MAPGOSSIP_STANDBY for TestGateways.
package test
