package node

import (
	"math"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/state"
)

// The state directory has the keys of a map's loader (reconcile.LoaderKeys) as entries without values,
// under a name of their own. A tombstone takes a key out. Releases up to 0.8.0 ignore that name, and
// drop its entries with their next snapshot.

const loaderSuffix = " loader"

// loaderKeysLimit is how many keys of a map's loader one iteration saves. If the agent is killed before
// it has saved the others, the next run only fails to report that the loader omits them.
const loaderKeysLimit = 64 << 10

// loaderEntries returns the name under which the keys of the map's loader are saved.
func (b *binding) loaderEntries() string { return b.entries + loaderSuffix }

// loaderEntry returns the entry that says whether the key in a slot is the loader's.
func (d *stateDir) loaderEntry(b *binding, slot crdt.Slot) (_ crdt.Entry, known bool) {
	e, known := b.State.Store.At(slot)
	version := crdt.Version{Time: crdt.Timestamp{Wall: d.loaderTime}, Member: d.self}
	return crdt.Entry{Key: e.Key, Deleted: !b.State.Loader.Has(slot), Version: version}, known
}

// appendLoaderKeys adds the changes of the loader's keys to the journal.
func (d *stateDir) appendLoaderKeys(b *binding) {
	d.loaderTime = max(d.loaderTime+1, d.clock.time().UnixNano())
	limit := loaderKeysLimit
	select {
	case <-d.loop.Done(): // No later call follows, and nothing waits for the event loop.
		limit = math.MaxInt
	default:
	}
	name := b.loaderEntries()
	for _, slot := range b.State.Loader.TakeUnsaved(limit) {
		if e, known := d.loaderEntry(b, slot); known {
			d.dir.Append(name, e, state.Applied)
		}
	}
}

// readLoaderKeys gives a past that has its entries the keys that its loader had written.
func (d *stateDir) readLoaderKeys(p *past, saved *state.Saved) {
	for e := range saved.Drain(*p.Entries + loaderSuffix) {
		d.loaderTime = max(d.loaderTime, e.Version.Time.Wall)
		if e.Deleted {
			continue
		}
		slot, known := p.entries.Store.Find(e.Key)
		if entry, _ := p.entries.Store.At(slot); known && !entry.Deleted {
			p.entries.AddLoaderKey(slot, true)
		}
	}
}
