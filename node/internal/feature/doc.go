// Package feature is all that a feature sees of a Node: the hooks of the event loop, and a narrow view of each map.
//
// A feature is whatever the event loop does besides replicating plain changes, such as following links between maps or
// bounding the store of an LRU map. A feature subscribes to Hooks, keeps its own state for each Map, and takes a Lease
// for work in the background. The event loop names no feature; node/features.go lists them in the order of their effects.
//
// Only the event loop may use a Map, and hooks run there unless their comment says otherwise. Keys and values have two
// forms: this host's programs see the host form, and the store has the shared form. Times of type int64 are nanoseconds on
// the boot clock, unless they are named wall. Start reading at Hooks.
package feature
