// Package state keeps on disk what a member must know after a restart: the
// entries of its maps, tombstones included, and some data of the caller
// ([Dir.Meta]). Of two entries of a key, the greater one counts
// ([crdt.Entry.Compare]). But a tombstone does not count against an entry that
// was appended after it: a store that has collected a tombstone can accept an
// older entry, and the kernel map then holds that entry.
//
// Programs outside this module can rely only on what docs/embedding.md offers. That is [FS], the
// type of Config.StateFS: implement it to keep the state elsewhere than in a directory.
//
// This is what [Open] returns of the entries that were appended before a
// successful [Dir.Flush], while the Dir was not [Dir.Broken]:
//
//	the process is killed          all of them
//	the host loses power           all up to some point, not before the last Sync or Commit
//	a file is damaged otherwise    all up to some point, or none; a log line says so
//	the disk is full or fails      none, until a Commit succeeds
//
// [Dir.Stash] is a Flush into a [Tail], which needs no system call. Stashed entries survive a kill
// if the next process passes that Tail to [Tail.Open]. They reach the disk with the next Flush.
//
// Start reading at [Open] and [Dir.Append].
//
// # Files
//
// The state is a series of generations, numbered from 1. Generation N has a
// journal, N.journal, and may have a snapshot, N.snapshot, of what there was
// when the journal began. An entry goes to the journal or its Tail before it goes
// to the kernel, so kill -9 loses nothing that the kernel has. [Dir.Begin] starts a
// new generation while entries keep changing. [Snapshot.Commit] completes its
// snapshot and removes the older generations. [Open] reads the newest complete
// snapshot and all journals from there on. It then starts a new journal: no
// file is written to again.
//
// A file is a sequence of frames, each with a checksum. The header of a journal
// names the journal before it, and how many bytes of that one count. So the
// files form a chain, which Open follows from the newest journal back to a
// snapshot; it ignores all other files. A snapshot is complete if its last
// frame has the right number of entries and its journal exists. Open renames
// unusable files to *.bad, in place of older ones.
//
// # Hazards
//
// HAZARD: a directory or its disk is restored from a backup. It then describes
// a past state, and what the map received since then counts as changes made
// while the agent was down.
//
// HAZARD: the disk fails, and the files cannot be removed either. They are
// outdated, as above; [Dir.Broken] says so and asks the user to remove them.
//
// HAZARD: the last frame of a journal is damaged after it was written. That
// looks like a write that a power cut interrupted, so Open drops the frame and
// everything after it with a warning instead of an error.
//
// HAZARD: after a power cut, the file system has a later create, rename or
// remove but not an earlier one. ext4, XFS and btrfs keep the order.
//
// HAZARD: flock(2) does nothing on some network file systems. Two agents can
// then use one directory, which holds the state of neither.
package state
