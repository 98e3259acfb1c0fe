// Package crdt decides which value of a key wins. Every member decides the
// same, whatever order, loss, duplication, partition or restart happened on the
// way. The package is pure: no clock of its own, no goroutine, no socket, no
// file.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
//
// Stores that merged the same entries are equal. An entry is never replaced by
// an older one. Each value in a store came from some Merge. Memory is a
// function of the number of entries. The package does not combine concurrent
// values (one wins, the other is gone), order writes of different keys, or
// offer transactions.
//
// Start reading at [Entry.Compare], which picks the winner, and [Store.Merge]. The table in
// meaning.go says what else a version tells. No other package interprets Timestamp.Logical.
//
// # Entries, clocks and digests
//
// A map is a set of entries, one for each key. An [Entry] is either a value or
// a tombstone, which says that the key was deleted. Its [Version] is a
// [Timestamp] and the ID of the member that captured the change. Merging keeps
// the greater entry: the later time, then the greater member ID, then a
// tombstone over a value, then the greater value bytes. This order is total, so
// merging is commutative, associative and idempotent (the last-writer-wins
// element map of Shapiro, Preguiça, Baquero, Zawirski: Conflict-free Replicated
// Data Types, 2011).
//
// A [Clock] makes timestamps. A [Store] holds the entries of one map. A
// [Digest] shows whether two stores are equal; the digests of their buckets
// show where they differ.
//
// # When a tombstone goes
//
// A store removes a tombstone when every member has it. Members report up to
// which time their stores are complete ([Progress]). The least of these times
// becomes the floor, and no tombstone exists at or below the floor. If an old
// entry of an unknown key arrives later, its version shows that the key was
// deleted ([ErrDeleted]). This is causal stability by time (Baquero, Almeida,
// Shoker: Making Operation-based CRDTs Operation-based, 2014). It relies on
// members, which promise not to stamp new changes below a time that they
// reported.
//
// # Hazards
//
// HAZARD: two members share an ID. They can give one version to two values of a
// key; members still converge, but the greater bytes win instead of the later
// write.
//
// HAZARD: a member's physical clock is ahead, so its writes win over later
// writes of others. Beyond the allowed skew, others refuse its entries
// ([ErrFuture]) until their time has caught up, and the caller must offer them
// again.
//
// HAZARD: a physical clock was ahead and is set back. [Clock.Now] counts on
// from the highest time that it returned, and others may refuse that until
// physical time has passed it; [Clock.Stamp] follows the clock at once, except
// for keys whose entry has the high time.
//
// HAZARD: a member's physical clock is behind, so its writes lose against
// concurrent and even earlier writes of others. They never lose against the
// entry that they overwrote, if the caller passes its version to [Clock.Stamp].
//
// HAZARD: a member restarts with a new Clock after its physical clock was set
// back, or after it lost its entries. It can return timestamps a second time;
// [Clock.Resume] from the highest persisted one prevents that where it can.
//
// HAZARD: only [Clock.Observe] checks the skew. [Store.Merge] takes any
// timestamp up to the year 2262, and nothing newer can replace an entry that
// has the greatest one: observe first, and merge what was not refused.
//
// HAZARD: two members start with different values of a key, both found in their
// maps ([Found]). The earlier start is the greater version, which means little: the
// caller must weigh the values, and give the better one the next version.
//
// HAZARD: a member stamps a change at or below a time that it promised
// (Mark.Has), because its clock was set back and its Progress was lost. If the
// floor has passed that time and the key is unknown, the write counts as
// deleted; to prevent this, pass the promise to [Clock.Stamp].
//
// HAZARD: two clusters that never met join, or a member returns after the
// others stopped waiting for it and after it lost its state. Its entries of
// keys that the others deleted look new, and are merged.
//
// HAZARD: digests collide. Different stores have equal digests with probability
// 2^-128, different buckets and parts of them with 2^-64; the members then do not
// exchange these until they change again.
//
// HAZARD: digests are sums of hashes with public keys, so anyone who can choose
// whole entries, timestamps included, can forge them and keep two members
// apart. They authenticate nothing: members must trust each other, and what
// their maps held at the first start.
//
// HAZARD: the encoding of an entry or one of the hashes changes between
// releases. Members of both releases never agree on a digest and exchange all
// entries in each round; testdata/wire.txt guards against that.
//
// HAZARD: the caller writes to a slice from [Store.Get], [Store.At] or
// [Store.All], or keeps it after the next Merge. It then shows another value,
// or the digest no longer matches the entries, and no exchange repairs that.
package crdt
