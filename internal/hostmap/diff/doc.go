// Package diff finds the elements of a kernel map that have changed since its previous read.
//
// A Reader remembers the key of each element and a mark, which has hashes of the value that the
// Reader last passed on. That takes 12 bytes and the key for each element. A read passes the
// elements that no longer match their marks, and lists the keys that are gone. It gets the elements
// in one of two ways:
//
//	batches.go  by the kernel's batch reads, which work for every map
//	pages.go    from the memory of a preallocated hash map, with a lookup for each change
//
// A batch read of a trie reads each element twice. So a quiet trie is first skimmed (skim.go): if one
// reading and the kernel's count both match the previous read, nothing has changed.
//
// Parts names the bits of a value whose changes never matter, and those whose changes a read may
// hide. Neither kind of change costs a lookup.
//
// The package knows nothing of the store. A value that changes and returns between two reads looks
// unchanged, so a caller that has learned of the first change in another way calls Reader.Forget.
//
// HAZARD: a change keeps a hash of about 32 bits, or a key is written during a read of the memory and
// deleted or inserted again right after that, in a way that leaves its marked element as it was. The
// change is then missed, so the caller must compare the whole map now and then.
//
// HAZARD: during a read of the memory, an update moves a new key to an element that the read has
// passed. A later read finds the key.
package diff
