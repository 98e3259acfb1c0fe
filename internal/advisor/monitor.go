package advisor

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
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
		k, v, err = option.FileTypes(types, shape)
		if err == nil {
			key, value = k, v
		}
	}
	if !option.HasPlainKeys(shape) {
		key = layout.Layout{Kind: layout.Bytes, Bytes: shape.KeyBytes}
	}
	return &sample.Watched{CPUs: shape.CPUs, Array: shape.IsArray(), NoCounts: shape.Type == mapwatch.TypeLPMTrie,
		Key: schema.Type{Bytes: shape.KeyBytes, Layout: key}, Value: schema.Type{Bytes: shape.ValueBytes, Layout: value}}, err
}

// Sampler collects samples of a map that an agent replicates. It is not safe for concurrent use.
type Sampler struct {
	ID uint32 // ID identifies the kernel map, as in code.Use.

	samples *sample.Watched
	view    *host.View
	fields  []schema.Field // fields are the configured fields.
	scans   int            // scans counts the scans that found enough elements.
	missing []schema.Field // missing are the fields that these scans suggest and the configuration lacks.
}

// NewSampler returns a Sampler without samples. The Sampler owns view.
func NewSampler(m TypedMap, id uint32, c option.Parsed, view *host.View) *Sampler {
	samples, _ := newSamples(m, c.Types) // The agent reports a wrong types file when it binds the map.
	fields := c.FieldList
	isOfKey := func(f schema.Field) bool { return strings.HasPrefix(f.Name, "key") }
	if c.Key == keytext.Text && !slices.ContainsFunc(fields, isOfKey) { // A text means the same on all hosts.
		fields = append(slices.Clone(fields), schema.Field{Name: "key", Kind: schema.Same})
	}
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
	s.samples.SetUses(sample.UsesOf(uses, s.ID))
	if s.add(nil, nil, 0, 0) != nil {
		return nil, nil
	}
	return s.samples.Compare(s.fields)
}

const (
	sampledElements = 64 // sampledElements is how many elements are sampled from each scan.
	// SampledScans is the number of scans that an agent samples before it concludes that a map
	// lacks no field.
	SampledScans = 5
)

// AddScan samples the first chunk of a scan. ago is the time since the read began.
func (s *Sampler) AddScan(c scan.Chunk, ago time.Duration) {
	if c.Len < sample.FewElements || s.add(c.Keys, c.Values, min(c.Len, sampledElements), ago) != nil {
		return
	}
	// Ending the read lets the next scan recognize new elements, and test whether their numbers are
	// timestamps of the insert.
	s.samples.EndRead(c.Len <= sampledElements)
	s.scans++
	var missing []sample.Advised
	if len(s.fields) == 0 {
		missing = sample.AdviseReplicated(s.samples)
	}
	if s.scans == SampledScans && len(missing) == 0 {
		missing, _ = s.Compare(nil)
		missing = slices.DeleteFunc(missing, func(f sample.Advised) bool { return !f.Sure })
	}
	s.missing = nil
	for _, f := range missing {
		s.missing = append(s.missing, f.Field)
	}
}

// Monitor decides once, from a map's first scans, whether the map seems to need more fields. The zero
// Monitor is pending. It belongs to the event loop, and lends its Sampler to one scan at a time.
type Monitor struct {
	idle    *Sampler // idle is nil before the first scan, during a scan, and after the decision.
	decided bool
	missing []schema.Field
}

// Pending reports whether the decision is still open.
func (m *Monitor) Pending() bool { return !m.decided }

// Missing returns the fields that the map seems to lack in one line, such as
// "value.last_seen: time, key.ifindex: interface".
func (m *Monitor) Missing() string { return fieldsLine(m.missing) }

// MissingInPublic is Missing for the status. It leaves out the values in conditions, because these
// are samples of the map.
func (m *Monitor) MissingInPublic() string {
	fields := slices.Clone(m.missing)
	for i, f := range fields {
		fields[i] = withPlaceholders(f)
	}
	return fieldsLine(fields)
}

// withPlaceholders returns f with a placeholder for each value in its conditions.
func withPlaceholders(f schema.Field) schema.Field {
	f.When = maps.Clone(f.When)
	for member := range f.When {
		f.When[member] = "VALUE"
	}
	return f
}

func fieldsLine(fields []schema.Field) string {
	var advised []sample.Advised
	for _, f := range fields {
		advised = append(advised, sample.Advised{Field: f})
	}
	return fieldsText(advised, ", ")
}

// quotesSample reports whether a finding recommends a field with a condition. The value in that
// condition is a sample of the map.
func quotesSample(f status.Finding) bool {
	fields, _ := schema.ParseFields(f.Setting) // Other settings are no fields.
	return slices.ContainsFunc(fields, func(field schema.Field) bool { return len(field.When) > 0 })
}

// proposes reports whether Missing has a field for the bytes of a configuration line.
func (m *Monitor) proposes(line string) bool {
	fields, _ := schema.ParseFields(line) // Other lines are no fields.
	return len(fields) == 1 && slices.ContainsFunc(m.missing, func(f schema.Field) bool { return f.Name == fields[0].Name })
}

// Revise returns the findings of an audit for the status. It drops those about this map that Missing
// already names, and the samples in the others.
func (m *Monitor) Revise(list status.Findings, c option.MapConfig) status.Findings {
	list = slices.DeleteFunc(list, func(f status.Finding) bool {
		return f.Map == c.Name && f.Code == status.CodeMissingField && m.proposes(f.Setting)
	})
	for i, f := range list {
		if f.Map == c.Name && quotesSample(f) { // The status is public.
			list[i].Remedy = "'mapgossip suggest " + c.Target + "' says what to configure"
		}
	}
	return list
}

// Lend returns the Sampler of the earlier scans, or nil if the scan needs a new one.
func (m *Monitor) Lend() *Sampler {
	s := m.idle
	m.idle = nil
	return s
}

// Return takes the Sampler back after a complete scan. It reports whether this call has found that
// fields are missing.
func (m *Monitor) Return(s *Sampler) (found bool) {
	if len(s.missing) == 0 && s.scans < SampledScans {
		m.idle = s
		return false
	}
	m.decided = true
	m.missing = s.missing
	return len(s.missing) > 0
}
