package inspect

import (
	"bytes"
	"encoding/hex"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/node/status"
)

// Former formats the entries of a layout whose kernel map is gone as those of a dump.
type Former struct {
	mapName     string
	key, value  layout.Layout
	fields      schema.Described
	fingerprint string
}

// NewFormer returns a Former. The types may be unknown. fields is the String of the map's translation.
func NewFormer(mapName string, key, value layout.Layout, fields string) *Former {
	return &Former{mapName: mapName, key: key, value: value, fields: schema.Describe(fields), fingerprint: hostmap.Fingerprint(fields)}
}

// SavedEntry is one line of the dump of a Former.
type SavedEntry struct {
	status.Entry
	// KeepsVersion asks a load to finish the conversion, so that later changes of the key win.
	KeepsVersion bool `json:"keeps_version"`
}

// Entry formats an entry that is no tombstone. sums has a number for each counter, or is nil.
func (f *Former) Entry(e crdt.Entry, sums []uint64) SavedEntry {
	shared := f.withSums(e.Value, sums)
	key := structOf(e.Key, f.key)
	value := f.withHostTimes(structOf(shared, f.value))
	out := status.Entry{Map: f.mapName, Key: hex.EncodeToString(key), KeyText: keytext.FormatPortable(f.key, key),
		Value: hex.EncodeToString(value), ValueText: keytext.FormatPortable(f.value, value)}
	setVersion(&out, e.Version)
	if f.fingerprint != "" {
		out.SharedKey = hex.EncodeToString(e.Key)
		out.SharedValue = hex.EncodeToString(shared)
		out.SharedFields = f.fingerprint
	}
	return SavedEntry{Entry: out, KeepsVersion: true}
}

// withSums returns a copy of a value with the sums in its counters.
func (f *Former) withSums(value []byte, sums []uint64) []byte {
	value = bytes.Clone(value)
	if len(sums) != len(f.fields.Counters) { // Counters with windows have more numbers, and no common sum.
		return value
	}
	for i, counter := range f.fields.Counters {
		counter.Store(value, sums[i])
	}
	return value
}

// withHostTimes returns a copy of a value in which each time is a little-endian number of Unix
// nanoseconds, because the old program's clock is unknown. A load finds the times by comparing that
// with the shared form, which is big-endian. Other translated fields are zero in the struct.
func (f *Former) withHostTimes(value []byte) []byte {
	value = bytes.Clone(value)
	for _, text := range f.fields.Translated {
		at, size := schema.BytesOf(text)
		if size == 8 && at+size <= len(value) {
			slices.Reverse(value[at:][:size])
		}
	}
	return value
}

// structOf returns the shared form of a key or value without the slots that follow its struct.
func structOf(shared []byte, of layout.Layout) []byte {
	if !of.Known() || of.Bytes > len(shared) {
		return shared
	}
	return shared[:of.Bytes]
}
