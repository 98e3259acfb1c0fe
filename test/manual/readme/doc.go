// Package readme runs the commands of README.md as they stand there, on hosts in namespaces:
//
//	make test-readme
//
// The console block is the output of make cluster. The sh blocks run three agents on one machine.
package readme
