// Package disk stands between the event loop and the state directory, so that a disk that stalls
// or fails cannot hold up replication or a takeover. Other goroutines make all calls to the disk.
//
//	the disk works            [Writer.Flush] returns when the journal or the [Tail] has the records
//	the disk stalls           records wait in a bounded queue, and are written afterwards
//	the queue overflows       the files stay as they are, until a snapshot replaces them
//	the directory is unusable the same; but package state removes the files after a failed write
//
// In all rows but the first, the saved state is behind the kernel maps. After a restart, the agent
// would take the differences for new changes by programs, and roll the cluster back. So Flush sets
// a [Mark], which is not stored on the disk, before it returns. Start reading at [Open] and
// [Writer.Flush].
//
// A Tail is memory beside the Mark. It saves a Flush the system calls, and the journal gets its
// records with the next Post or Sync, or when it is full. A start that misses the Tail is behind.
// The Mark is therefore set as long as a Tail is in use, with a text that says so; see tailSuffix.
//
// HAZARD: the agent is killed, its BPF file system is lost while the kernel maps stay, and a release
// up to 0.9.0 starts next. That release finds no Mark and ignores what the metadata says of the Tail,
// so it gives new versions to the values of up to the last 5 s.
//
// HAZARD: the Mark cannot be set, the agent stops while its state is behind, and the disk works at the
// next start. The restarted agent then gives new versions to old values; [Writer.Err] warns beforehand.
//
// HAZARD: the disk is unmounted, and the state is rewritten into the empty mount point. If the disk
// returns while no agent runs, its state is an old backup without a Mark.
package disk
