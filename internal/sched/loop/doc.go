// Package loop runs an event loop, and a watchdog that notices when the event loop hangs.
//
// An iteration handles one event while it holds the lock, so state that only iterations touch
// needs no mutex. "On the event loop" means within an iteration. Most iterations run on the
// goroutine of Loop.Run. While the lock is free, another goroutine can run an iteration itself
// (Loop.TryIterate), so that a single event wakes no second goroutine.
//
// Other goroutines reach the state through Loop.Call, which either runs its function to the end
// or never. Loop.Go starts background work, for which Run waits.
//
// The package knows nothing of what the events are. Start reading at Loop.Run, then Loop.Guard.
package loop
