// Command kernels runs suites of tests on Debian's kernels, in one guest for each kernel and each kind of
// preemption that the kernel offers; the suite "gate" takes two. suite.go lists the suites.
//
// The suite "table" finds out what becomes of each kind of change to a map, and writes the tables in
// docs/contributing/kernel-matrix.md and in package ways. With -check it writes nothing, and fails if the results differ from
// the tables. With -sample it runs a part of each suite, and notes in the tables which commit has passed.
//
// The command has the requirements of package lab, and the working directory must be the module's root.
package main
