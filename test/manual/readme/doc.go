// Package readme runs the commands of README.md as they stand there, on hosts in namespaces:
//
//	make test-readme
//
// The console block is the output of make cluster. The sh blocks run three agents on one machine.
// The package also follows docs/quickstart.md and docs/http.md.
package readme
