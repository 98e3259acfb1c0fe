package mapwatch

// Watch is a running capture. Keep receiving from Batches until it is closed.
// Otherwise the queue fills, then the ring, and further records are dropped,
// counted and answered by Batch.Rescan.
type Watch interface {
	// Batches delivers the changes. Close closes the channel.
	Batches() <-chan Batch
	// Barrier requests a Batch whose Upto is not before this call, even if
	// there is no change. It does not wait. The Batch arrives after some
	// milliseconds, or when a writer that was stopped in the middle of its
	// write continues.
	Barrier()
	// Mode returns the mode in force, never ModeAuto. Reason says why it is not
	// a better one. Of several maps, both describe the one with the best mode.
	Mode() Mode
	Reason() Reason
	// Capture returns Mode and Reason of one map. With ModeAuto, maps whose
	// type this kernel cannot hook have ModeScan, and the others do not.
	Capture(mapIndex int) (Mode, Reason)
	// Stale says why another Watch should take the place of this one, or returns
	// "": the kernel no longer calls the hooks (kernel.ftrace_enabled=0), or it
	// calls them again. It makes a few calls for maps of its own and looks whether
	// the hooks saw them. Call it once a second: an idle Watch also looks for lost
	// records then, and otherwise every 10 s only.
	//
	// HAZARD: if hooks are silent between two calls of Stale, only a scan finds what
	// changed then.
	Stale() string
	// Replace watches m instead of the map that had this index, and requests a
	// rescan of m. Records of the old map that are still in the ring may arrive
	// or not. The error wraps ErrUnsupported if m has another type or other
	// sizes: start a new Watch for such a map.
	Replace(mapIndex int, m Map) error
	// NameWriters switches Change.Source and Change.Comm on or off for later
	// changes. They cost each write some 100 ns and are off at first.
	NameWriters(on bool)
	// Counts returns the counters of one map.
	Counts(mapIndex int) Counts
	Close() error
}

// Shortcut is a Watch that can deliver a Batch without waking another goroutine.
type Shortcut interface {
	// TakeAtOnce makes the Watch offer a Batch to take, on its own goroutine, if
	// records come one by one and all earlier batches were released. If take
	// returns false, the Batch goes to Batches. take may call all methods of the
	// Watch but Close, which waits for it.
	//
	// HAZARD: the Watch reads no records while take runs. If take stands still
	// until the ring is full, records are dropped and a rescan follows.
	TakeAtOnce(take func(Batch) bool)
}
