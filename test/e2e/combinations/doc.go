// Package combinations tries each type of map with each kind of field and each option, on real
// kernel maps:
//
//	make soak-combinations          # by scan, on this machine
//	make soak-combinations HOOKS=1  # with hooks, in a guest
//
// A cell is one combination. It works, or the agent refuses it at the start with the reason. A BPF
// program takes one key of each working cell through a story, and a model of the manual judges the
// kernel maps after each step. Where the agent cannot recognize one kind of write, it must warn of
// that write at its start. At the end, the cell's struct changes, and the agent converts the entries
// or saves them. A control is a cell without its declaration, and must fail.
//
// The flag -agent tests another binary, such as a release, and -cells selects cells by name.
//
// Start with the axes in cell_test.go, and then read story_test.go. The same axes generate
// docs/reference/combinations.md.
package combinations
