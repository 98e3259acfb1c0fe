// Package bpftrace runs the recipe for bpftrace in docs/programs.md on three emulated hosts.
// Namespaces would not do, because probes and the names of maps belong to the whole kernel.
// 'make soak PARTS=bpftrace' installs what the test needs.
package bpftrace
