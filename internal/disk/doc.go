// Package disk stands between the event loop and the state directory, so that a disk that stalls
// or fails cannot hold up replication or a takeover. Other goroutines make all calls to the disk.
//
//	the disk works            [Writer.Flush] returns when the journal has the records
//	the disk stalls           records wait in a bounded queue, and are written afterwards
//	the queue overflows       the files stay as they are, until a snapshot replaces them
//	the directory is unusable the same; but package state removes the files after a failed write
//
// In all rows but the first, the saved state is behind the kernel maps. After a restart, the agent
// would take the differences for new changes by programs, and roll the cluster back. So Flush sets
// a [Mark], which is not stored on the disk, before it returns. Start reading at [Open] and
// [Writer.Flush].
//
// HAZARD: the Mark cannot be set, the agent stops while its state is behind, and the disk works at the
// next start. The restarted agent then gives new versions to old values; [Writer.Err] warns beforehand.
//
// HAZARD: the disk is unmounted, and the state is rewritten into the empty mount point. If the disk
// returns while no agent runs, its state is an old backup without a Mark.
package disk
