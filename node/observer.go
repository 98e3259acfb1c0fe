package node

import "github.com/mapgossip/mapgossip/mapwatch"

// observer finds out what programs do to the kernel maps: by capture, by scans and by lookups. It
// passes that to each reconcile.Map, and leaves it to the owner to carry out what follows.
//
// After New, only the owner uses its fields.
type observer struct {
	inventory

	watch        mapwatch.Watch        // nil: no kernel map is captured
	batches      <-chan mapwatch.Batch // of watch; nil once it is closed
	watched      []*binding            // the maps of watch, by mapwatch.Change.Map
	translation  []byte                // memory for the keys and values of one batch
	stale        string                // why else another Watch takes the place of watch; see mapwatch.Watch.Stale
	rewatching   bool                  // another Watch is being opened
	captureError error                 // why there is no Watch
	upto         int64                 // boot: every record from before it was processed
	imported     bool                  // every map that was there at the start has been read
	sampling     *sampling
	naming       bool // see nameWriters
}
