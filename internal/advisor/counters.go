package advisor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// UndeclaredCounters returns the finding that the named members of a map's value seem to be counters,
// and have no field. It has no severity, because it is a guess. names must not be empty.
func UndeclaredCounters(c option.MapConfig, shape mapwatch.Shape, names []string) finding.Finding {
	f := counterChoice(c, shape, names)
	f.Evidence = "map " + c.Name + ": " + f.Evidence
	return f
}

// counterChoice is UndeclaredCounters for a reader who already knows which map is meant.
func counterChoice(c option.MapConfig, shape mapwatch.Shape, names []string) finding.Finding {
	subject := names[0] + " seems to be a counter"
	if last := len(names) - 1; last > 0 {
		subject = strings.Join(names[:last], ", ") + " and " + names[last] + " seem to be counters"
	}
	line := func(f schema.Field) string { return "'" + names[0] + ": " + f.String() + "'" }
	sum, own := line(schema.Field{Kind: schema.Count, Up: true}), line(schema.Field{Kind: schema.Local})
	if c.PerCPU != "" {
		sum += " and 'percpu: sum'"
	}
	remedy := fmt.Sprintf("write %s for the cluster's sum, as a quota needs, or %s for each host's own count", sum, own)
	if shape.Type == mapwatch.TypeLPMTrie || option.HasCopies(c) {
		remedy = fmt.Sprintf("write %s for each host's own count; 'count up', for the cluster's sum, needs a single hash map or array", own)
	}
	if len(names) > 1 {
		remedy += ", and choose likewise for each counter"
	}
	return finding.Finding{Map: c.Name, Kind: finding.Question, Remedy: remedy,
		Evidence: subject + ". Without a field, hosts overwrite each other's counts, and counting can undo a delete"}
}

// Counters returns the names of the counters that the samples or the programs' code show, and that
// no configured field covers. The code is that of the latest call of Compare.
func (s *Sampler) Counters() []string { return sample.Counters(s.samples, s.fields) }

// AddEntry records the value of an entry that has changed, in shared form. before and after are the
// values around this host's own latest change, or empty if only other hosts have changed the entry.
func (s *Sampler) AddEntry(key, value, before, after []byte) {
	if s.view.Begin(false) != nil {
		return
	}
	now, err := s.view.Monotonic()
	if err == nil && len(value) > 0 {
		sample.AddShared(s.samples, key, value, now, s.view.Host())
	}
	if err == nil && len(after) > 0 {
		sample.AddChange(s.samples, key, before, after, now, s.view.Host())
	}
}

// Reset forgets all samples.
func (s *Sampler) Reset() { s.samples = &sample.Watched{Key: s.samples.Key, Value: s.samples.Value} }

// askCounters tells the user of each shared counter that is not summed over all hosts. That is a
// question if the counter has no field, or if the map has nothing but counters. Beside the state
// of a connection, a counter is usually a statistic, so there a comment suffices.
func askCounters(all []*candidate) {
	for _, c := range all {
		if !c.Shared || c.samples == nil {
			continue
		}
		fields, _ := schema.ParseFields(c.Fields)
		undeclared := sample.Counters(c.samples, fields)
		names := sample.Counters(c.samples, slices.DeleteFunc(fields, func(f schema.Field) bool { return f.Kind == schema.Local && !f.References && !f.Initial }))
		if len(names) == 0 {
			continue
		}
		if text := counterChoice(c.MapConfig, c.shape, names).String(); len(undeclared) > 0 || c.samples.Life(c.Advice).Counts && !c.Advice.HasKind(schema.Time) {
			c.ask("%s", text)
		} else {
			c.explain("fields", text)
		}
	}
}
