// Package bpfmap describes kernel maps and their changes as plain data: a [Shape], the [Options] of
// a watch, the [Batch] and [Change] that a watch delivers, and the sentinel errors. It makes no
// system calls.
//
// Package mapwatch has an alias for each type, constant and error. It also declares Kernel, Host, Map
// and Watch, to which the comments here refer.
package bpfmap
