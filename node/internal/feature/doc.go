// Package feature is all that a feature sees of a Node: the hooks of the event loop, and a narrow
// view of each map.
//
// A feature is whatever the event loop does besides replicating plain changes, such as following
// links between maps or bounding the store of an LRU map. A feature subscribes to Hooks, keeps its
// own state for each Map, and takes a Lease for work in the background. The event loop names no
// feature; node/features.go lists them in the order of their effects.
//
// Only the event loop may use a Map, and hooks run there unless their comment says otherwise. Keys
// and values have two forms: this host's programs see the host form, and the store has the shared
// form. Times of type int64 are nanoseconds on the boot clock, unless they are named wall. Start
// reading at Hooks.
//
// # Terms
//
//   - A kernel hook is a BPF program that reports changes of a kernel map to the agent, each as a
//     record. It is unrelated to Hooks, which are Go callbacks of the event loop.
//   - A target says where a kernel map is found: a pin, an ID or a name. It leads to another kernel
//     map once a loader has replaced the map. To bind a Map is to open the kernel map to which its
//     target leads.
//   - A map's meaning is how the agent interprets its bytes. Options such as fields, types and only
//     define it.
//   - A key is unsettled while the agent is unsure of its value, because records and scans do not
//     always arrive in the order of the writes. A lookup in the kernel map settles the key, once
//     all records from before the lookup have arrived.
//   - The watermark is the boot time before which all records have arrived.
//   - A barrier asks for all records up to the present. It advances the watermark even if no map
//     has changed.
//   - A regular scan is the periodic comparison of a kernel map with its store, see package detect.
package feature
