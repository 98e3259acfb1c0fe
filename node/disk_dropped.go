package node

import (
	"cmp"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/option"
)

// droppedMap is how releases up to 0.9.0 saved a past that no binding continued.
type droppedMap struct {
	At int64 `json:"at"`
	kernelMapID
	droppedStore
	Counts *droppedStore `json:"counts,omitempty"`

	Layout     string               `json:"layout"` // Layout is the result of layoutOf.
	Outline    string               `json:"outline,omitempty"`
	KeyBytes   int                  `json:"key_bytes"`
	ValueBytes int                  `json:"value_bytes"`
	Fields     *string              `json:"fields,omitempty"` // Releases up to 0.7.0 have only their checksum in Layout.
	Counters   int                  `json:"counters,omitempty"`
	Provenance []counter.Provenance `json:"provenance,omitempty"`
	Counted    []string             `json:"counted,omitempty"`
	Owners     bool                 `json:"owners,omitempty"`
	Conversion savedConversion      `json:"conversion,omitzero"`
	Dump       savedDump            `json:"dump,omitzero"`

	// Either flag means that the map had stayed in the configuration. With Unfilled, the first scan
	// was not over, and MatchesKernel is wrong.
	Unfilled      bool `json:"unfilled,omitempty"`
	MatchesKernel bool `json:"matches_kernel,omitempty"`
}

// droppedStore names the entries of a droppedMap, or those of its counts.
type droppedStore struct {
	Entries  string      `json:"entries"`
	Progress crdt.Report `json:"progress,omitzero"`
	Marks    []byte      `json:"marks,omitempty"` // See mapMeta.Marks.
}

// migrate brings the descriptions that releases up to 0.9.0 have saved into today's form.
func (kept *stateMeta) migrate() {
	if kept.Maps == nil {
		kept.Maps = make(map[string]mapMeta)
	}
	for name, was := range kept.Maps {
		was.LastBoot = cmp.Or(was.LastBoot, was.Boot)
		if was.LastBoot == "" && kept.Host != nil {
			was.LastBoot = kept.Host.Boot
		}
		kept.Maps[name] = was
	}
	for name, dropped := range kept.Dropped {
		if dropped == nil {
			continue
		}
		was := dropped.describe()
		if successor, taken := kept.Maps[name]; taken {
			if successor.Entries != nil && *successor.Entries == dropped.Entries { // The map was saved in both forms.
				continue
			}
			name = dropped.Entries
			was.release()
		}
		kept.Maps[name] = was
		if c := dropped.Counts; c != nil {
			kept.Maps[name+option.CountsSuffix] = mapMeta{Entries: &c.Entries, Progress: c.Progress}
		}
	}
	kept.Dropped = nil
}

func (d *droppedMap) describe() mapMeta {
	was := mapMeta{Type: d.Conversion.MapType, KeyBytes: d.KeyBytes, ValueBytes: d.ValueBytes, Outline: d.Outline,
		Entries: &d.Entries, Progress: d.Progress, LastBoot: d.Boot, ID: d.ID, ClosedAt: d.At, Released: !d.MatchesKernel && !d.Unfilled, WasFilled: !d.Unfilled,
		Counters: d.Counters, Provenance: d.Provenance, Counted: d.Counted, Owners: d.Owners, Conversion: d.Conversion, Dump: d.Dump,
		Unstamped: d.Conversion.Unstamped, Horizon: d.Conversion.Horizon, EvictedNone: d.Conversion.EvictedNone, ShowedUse: unknownActivity}
	if d.MatchesKernel && !d.Unfilled {
		was.Boot = d.Boot
	}
	if d.Fields != nil {
		was.Fields = *d.Fields
	}
	if was.Type == "" || d.Fields == nil {
		was.Type, _, _ = strings.Cut(d.Layout, ",")
	}
	if d.Fields != nil {
		was.Type, _, _ = strings.Cut(was.Type, " with fields")
	}
	return was
}
