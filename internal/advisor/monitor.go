package advisor

import (
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// TypedMap is the part of mapwatch.Map that describes the sizes and types of a map's keys and values.
type TypedMap interface {
	Shape() mapwatch.Shape
	Layouts() (key, value layout.Layout)
}

// newSamples returns an empty set of samples for a map. types is the path of an object file with
// BTF, or "". If that file does not describe the map, newSamples returns an error together with
// samples that use the map's own types.
func newSamples(m TypedMap, types string) (_ *sample.Watched, err error) {
	shape := m.Shape()
	key, value := m.Layouts()
	if types != "" {
		var k, v layout.Layout
		if k, v, err = option.FileTypes(types, shape); err == nil {
			key, value = k, v
		}
	}
	if !option.HasPlainKeys(shape) {
		key = layout.Layout{Kind: layout.Bytes, Bytes: shape.KeyBytes}
	}
	return &sample.Watched{CPUs: shape.CPUs, NoCounts: shape.Type == mapwatch.TypeLPMTrie,
		Key: schema.Type{Bytes: shape.KeyBytes, Layout: key}, Value: schema.Type{Bytes: shape.ValueBytes, Layout: value}}, err
}

// Sampler collects samples of a map that an agent replicates. It is not safe for concurrent use.
type Sampler struct {
	ID uint32 // ID identifies the kernel map, as in code.Use.

	samples *sample.Watched
	view    *host.View
	fields  []schema.Field // fields are the configured fields.
	scans   int            // scans counts the scans that found enough elements.
	missing string         // missing lists the fields that these scans suggest and the configuration lacks.
}

// NewSampler returns a Sampler without samples. The Sampler owns view.
func NewSampler(m TypedMap, id uint32, types string, fields []schema.Field, view *host.View) *Sampler {
	samples, _ := newSamples(m, types) // The agent reports a wrong types file when it binds the map.
	return &Sampler{ID: id, samples: samples, view: view, fields: fields}
}

// add records n elements. ago is the time since the read of these elements began.
func (s *Sampler) add(keys, values []byte, n int, ago time.Duration) error {
	if err := s.view.Begin(false); err != nil {
		return err
	}
	s.view.ReadInterfaces()
	s.view.TakeMoved()
	now, err := s.view.Monotonic()
	if err == nil {
		s.samples.Add(keys, values, n, now-ago, now, s.view.Host())
	}
	return err
}

// Compare checks the configured fields against the samples and against uses, which says what
// programs do with this map and others. missing has the bytes that may be host-specific and have no
// field, or a doubtful one. wrong names the fields that are declared as times although programs use
// them as durations.
func (s *Sampler) Compare(uses []code.Use) (missing []sample.Advised, wrong []string) {
	if s.samples.Uses = sample.UsesOf(uses, s.ID); s.add(nil, nil, 0, 0) != nil {
		return nil, nil
	}
	return s.samples.Compare(s.fields)
}

// SurelyMissing returns the fields that Compare is sure the configuration lacks, in the format of
// FieldsText.
func (s *Sampler) SurelyMissing(uses []code.Use) string {
	missing, _ := s.Compare(uses)
	return FieldsText(slices.DeleteFunc(missing, func(f sample.Advised) bool { return !f.Sure }))
}

// FieldsText returns fields in one line, such as "value.last_seen: time, key.ifindex: interface".
func FieldsText(fields []sample.Advised) string { return fieldsText(fields, ", ") }

const (
	sampledElements = 64 // sampledElements is how many elements are sampled from each scan.
	// SampledScans is the number of scans that an agent samples before it concludes that a map
	// lacks no field.
	SampledScans = 5
)

// AddScan samples the first chunk of a scan. ago is the time since the read began. If SampledScans
// scans have shown no missing field, AddScan analyzes the programs, which blocks for up to half a
// second.
func (s *Sampler) AddScan(ctx context.Context, kernel mapwatch.Kernel, c scan.Chunk, ago time.Duration) {
	if c.Len < sample.FewElements || s.add(c.Keys, c.Values, min(c.Len, sampledElements), ago) != nil {
		return
	}
	// Ending the read lets the next scan recognize new elements, and test whether their numbers are
	// timestamps of the insert.
	s.samples.EndRead(c.Len <= sampledElements)
	s.scans, s.missing = s.scans+1, ""
	if len(s.fields) == 0 {
		s.missing = FieldsText(s.samples.Advise().Fields)
	}
	if s.scans == SampledScans && s.missing == "" {
		uses, err := kernel.Uses(ctx, []uint32{s.ID})
		if err != nil { // Reading programs needs privileges that most agents lack.
			uses = nil
		}
		s.missing = s.SurelyMissing(uses)
	}
}

// Monitor decides once whether a replicated map needs more fields, from its first scans or from its
// programs. The zero Monitor is pending. It belongs to the event loop, and lends its Sampler to one
// scan at a time.
type Monitor struct {
	idle    *Sampler // idle is nil before the first scan, during a scan, and after the decision.
	decided bool
	missing string
}

// Pending reports whether the decision is still open.
func (m *Monitor) Pending() bool { return !m.decided }

// Missing returns the fields that the map seems to lack, in the format of FieldsText.
func (m *Monitor) Missing() string { return m.missing }

// Lend returns the Sampler of the earlier scans, or nil if the scan needs a new one.
func (m *Monitor) Lend() *Sampler {
	s := m.idle
	m.idle = nil
	return s
}

// Return takes the Sampler back after a complete scan. It reports whether this call has found that
// fields are missing.
func (m *Monitor) Return(s *Sampler) (found bool) {
	if s.missing != "" || s.scans == SampledScans {
		return m.Decide(s.missing)
	}
	if !m.decided {
		m.idle = s
	}
	return false
}

// Decide ends the sampling with the given result, and reports whether fields are missing. After the
// first decision it does nothing and returns false.
func (m *Monitor) Decide(missing string) (found bool) {
	if m.decided {
		return false
	}
	*m = Monitor{decided: true, missing: missing}
	return missing != ""
}
