// Package lru bounds the stores of LRU maps, and keeps their fallback maps clean.
//
// An LRU map evicts elements by itself, and by default an eviction is no delete. No program would ever delete an entry that
// all hosts have evicted, so the members drop the oldest entries from their stores. Dropping an entry never deletes an element
// that a program wrote. Package reconcile decides which entries stay, in the files lru_*.go.
//
// Cache gives those rules what they must know about the other members, and queries members of earlier releases, which take a drop
// for a delete. With the option into, the agent writes remote entries into fallback maps, which may be unable to evict. Cache
// deletes dropped entries from those maps, and NewSweeper deletes an earlier run's elements that lack a live entry.
// Start reading at Cache.Subscribe.
package lru
