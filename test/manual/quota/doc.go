// Package quota runs examples/quota, and the commands of docs/your-program.md, docs/structs.md
// and docs/quotas.md as they stand there, on hosts in namespaces:
//
//	make test-guides
package quota
