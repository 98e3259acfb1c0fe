package node

import (
	"maps"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/outline"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/state"
)

// droppedMaps keeps the entries of the maps that were taken out of the configuration, for
// Config.ForgetAfter. If such a map returns, its unchanged elements get their old versions, and the
// keys that the cluster has deleted meanwhile stay deleted. See reconcile.FirstRead.Remember. After
// New, only the event loop uses it.
type droppedMaps struct {
	clock  *clocks
	maps   *table
	boot   func() string // boot returns the kernel's boot ID.
	keep   time.Duration
	byName map[string]droppedMap
}

// droppedMap is one map that is no longer replicated.
type droppedMap struct {
	At         int64  `json:"at"`      // At is the wall time at which the map was dropped.
	Entries    string `json:"entries"` // Entries is the name of the entries in the state directory.
	Layout     string `json:"layout"`  // Layout is the result of layoutOf.
	Boot       string `json:"boot"`    // Boot and ID identify the kernel map.
	ID         uint32 `json:"id"`
	Outline    string `json:"outline,omitempty"`
	KeyBytes   int    `json:"key_bytes"`
	ValueBytes int    `json:"value_bytes"`

	store *crdt.Store
}

// add keeps the store of a map that a reload has taken out.
func (d *droppedMaps) add(b *binding) {
	if !b.State.HasOwners() {
		d.byName[b.Name] = droppedMap{At: d.clock.time().UnixNano(), Entries: b.entries, Layout: layoutOf(b.Shape, b.fields),
			Boot: d.boot(), ID: b.Shape.ID, Outline: b.outline, KeyBytes: b.Shape.KeyBytes, ValueBytes: b.Shape.ValueBytes, store: b.State.Store}
	}
}

// resume takes over the maps that the earlier run had dropped, and those that the configuration of
// this run lacks.
func (d *droppedMaps) resume(kept stateMeta, saved *state.Saved) {
	maps.Copy(d.byName, kept.Dropped)
	for name, was := range kept.Maps {
		entries, known := kept.entriesOf(name)
		if _, configured := d.maps.target(name); configured || !known || entries == "" || strings.HasSuffix(name, option.CountsSuffix) {
			continue
		}
		shape := mapwatch.Shape{Type: was.Type, KeyBytes: was.KeyBytes, ValueBytes: was.ValueBytes}
		d.byName[name] = droppedMap{At: d.clock.time().UnixNano(), Entries: entries, Layout: layoutOf(shape, was.Fields),
			Boot: was.Boot, ID: was.ID, Outline: was.Outline, KeyBytes: was.KeyBytes, ValueBytes: was.ValueBytes}
	}
	d.expire()
	for name, m := range d.byName {
		m.store = crdt.NewStore(m.KeyBytes, m.ValueBytes)
		for e := range saved.Entries(m.Entries) {
			_, _, _ = m.store.Merge(e.Entry) // An entry that does not fit only loses its version.
		}
		d.byName[name] = m
	}
	for _, b := range d.maps.all {
		d.recall(b)
	}
}

// recall passes the earlier entries of a map to its first read, unless the layout has changed.
func (d *droppedMaps) recall(b *binding) {
	if m, had := d.byName[b.Name]; had && m.Layout == layoutOf(b.Shape, b.fields) && outline.Moved(m.Outline, b.outline) == "" {
		b.State.FirstRead.Remember(m.store, m.Boot != d.boot() || m.ID != b.Shape.ID)
	}
}

// expire forgets the maps that are replicated again, or were dropped too long ago.
func (d *droppedMaps) expire() {
	now := d.clock.time().UnixNano()
	maps.DeleteFunc(d.byName, func(name string, m droppedMap) bool {
		b := d.maps.byName[name]
		return b != nil && b.Stage == feature.Live || time.Duration(now-m.At) > d.keep
	})
}
