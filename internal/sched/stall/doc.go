// Package stall limits how long the agent waits for something that can block indefinitely, such as
// a pipe that nobody reads, or a file on a dead disk.
//
// Such a system call cannot be cancelled, so it runs on another goroutine, and the caller stops
// waiting. A Writer queues output that needs no answer. A Gate runs calls whose result the caller
// needs. Each has at most one goroutine, and none while it is idle.
//
// HAZARD: an abandoned call goes on when the stall ends. It must not use memory that its caller
// uses afterwards.
package stall
