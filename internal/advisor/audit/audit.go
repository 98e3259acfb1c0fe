package audit

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/internal/status"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// Setup is what an agent replicates at one moment.
type Setup struct {
	Kernel  mapwatch.Kernel
	Log     *slog.Logger
	Configs option.Set // in force, with patterns expanded
	Maps    []Map      // those of Configs that have a kernel map
	Local   option.Local
	LeftOut []string // pins that patterns leave out on purpose
}

// Map is a replicated map. It does not keep its kernel maps open.
type Map struct {
	option.Parsed
	ids      []uint32
	shape    mapwatch.Shape
	hasTimer bool
	sampler  *advisor.Sampler
}

// NewMap describes a map by its types and the IDs of its kernel maps. The first ID is that of a map that
// programs write. The Map owns view.
func NewMap(c option.Parsed, m advisor.TypedMap, ids []uint32, view *host.View) Map {
	_, value := m.Layouts()
	return Map{c, ids, m.Shape(), sample.HasTimer(value), advisor.NewSampler(m, ids[0], c.Types, c.FieldList, view)}
}

// OfAgent returns the Setup of an agent in another process, from its configuration and the status of its maps.
// ok is false if the kernel has other maps at these targets, and so is not the agent's.
func OfAgent(kernel mapwatch.Kernel, configured []option.MapConfig, maps []status.MapStatus) (s Setup, ok bool) {
	s = Setup{Kernel: kernel, Log: slog.New(slog.DiscardHandler)}
	var configs []option.MapConfig
	for _, m := range maps {
		i := slices.IndexFunc(configured, func(c option.MapConfig) bool { return c.Name == m.Name && !option.IsPattern(c) })
		if i < 0 {
			i = slices.IndexFunc(configured, func(c option.MapConfig) bool { return option.Matches(option.Parse(c), m.Target) })
		}
		c := option.MapConfig{Name: m.Name, Target: m.Target}
		if i >= 0 {
			c.MapOptions = configured[i].MapOptions
			c.Members = "" // the agent has the map
		}
		if c.Fields == "" && c.Profile == "" { // /v1/config has none
			c.Fields = fieldsAt(m.Fields)
		}
		// Several kernel maps together have an ID that no kernel knows.
		if d, err := kernel.Describe(m.Target); m.Bound && !option.HasCopies(c) && (err != nil || d.ID != m.ID) {
			return Setup{}, false
		}
		configs = append(configs, c)
	}
	for _, c := range configured {
		if option.IsPattern(c) {
			pins, _ := kernel.Match(c.Target) // without them, the audit may name a map that was left out
			s.LeftOut = append(s.LeftOut, pins...)
		}
	}
	s.Configs, _ = option.InForce(configs, "")
	for i, c := range s.Configs {
		c.Timer = cmp.Or(c.Timer, time.Duration(maps[i].Timer*float64(time.Second))) // it may be implied
		written := s.idsAt(c.Target)
		if len(written) == 0 {
			continue
		}
		target := c.Target
		if option.IsInner(target) {
			target = mapwatch.Target{ID: written[0]}.String()
		}
		if m, err := kernel.Open(target); err == nil { // else the agent's status says why
			s.Maps = append(s.Maps, NewMap(c, m, append(written, s.idsAt(c.Into)...), host.NewView(nil, time.Now)))
			m.Close()
		}
	}
	return s, true
}

// fieldsAt returns an option Fields that covers the places in status.MapStatus.Fields. It keeps what an audit
// compares: the bytes, times and interfaces. Of fields that share bytes, as in a union, it keeps the first.
func fieldsAt(places string) string {
	var lines []string
	end := make(map[string]int) // of the latest field, in the key and in the value
	for text := range strings.SplitSeq(places, ", ") {
		var part, kind, unit string
		var from, to int
		if n, _ := fmt.Sscanf(strings.Replace(text, "[", " [", 1), "%s [%d:%d] %s %s", &part, &from, &to, &kind, &unit); n < 4 || to <= end[part] {
			continue
		}
		from, end[part] = max(from, end[part]), to
		switch schema.Kind(kind) {
		case schema.Time:
			kind += " " + unit
		case schema.Count:
			kind = string(schema.Local)
		}
		lines = append(lines, fmt.Sprintf("%s[%d:%d]: %s", part, from, to, kind))
	}
	return strings.Join(lines, "\n")
}

// idsAt returns the IDs of the kernel maps that a target leads to: none, one, or those in an outer map.
func (s Setup) idsAt(target string) (ids []uint32) {
	if option.IsInner(target) {
		inner, _ := s.Kernel.Inner(target)
		return idsOf(inner)
	}
	if d, err := s.Kernel.Describe(target); err == nil {
		ids = append(ids, d.ID)
	}
	return ids
}

// Options returns the findings that the options of valid maps show by themselves.
func Options(maps []option.MapConfig) (list finding.List) {
	for _, w := range option.Warnings(maps) {
		f := finding.Finding{Map: w.Map, Kind: finding.Expiry, Evidence: "map " + w.Map + ": " + w.Text}
		if w.Harmful {
			f.Severity = finding.Harmful
		}
		list = append(list, f)
	}
	return list
}

// Run returns where the configuration and the programs differ. It can block for a second per program.
//
// The error says why the code of the programs cannot be read, and wraps mapwatch.ErrPermission if this process
// may not. The list then has only findings of the kind UnusedMap, which need no code.
func Run(ctx context.Context, s Setup) (finding.List, error) {
	var replicated []uint32
	for _, m := range s.Maps {
		replicated = append(replicated, m.ids...)
	}
	pins := make(map[uint32]string) // the target of each configured map
	for _, c := range s.Configs {
		if d, err := s.Kernel.Describe(c.Target); err == nil {
			if pins[d.ID] = c.Target; !slices.Contains(replicated, d.ID) { // a reload has just added it
				replicated = append(replicated, d.ID)
			}
		}
	}
	var unused finding.List
	programs, err := s.Kernel.Programs()
	if err != nil {
		s.Log.Debug("a rehearsal does not know which maps programs use", "error", err)
	} else {
		unused = s.unusedMaps(programs, pins)
	}
	uses, err := s.Kernel.Uses(ctx, replicated)
	if err != nil {
		return unused, err
	}
	var list finding.List
	for _, m := range s.Maps {
		if m.Profile == "" { // a profile was written from the source
			list = append(list, m.compare(uses, s.Configs.IsKept(m.Name))...)
		}
	}
	return slices.Concat(list, s.unsharedMaps(ctx, replicated, uses), s.unnamedAllocators(programs, pins, uses), unused), nil
}

// compare compares the options of a map with what programs do with its elements. kept is whether the option
// keeps of some map leads to it.
func (m Map) compare(uses []code.Use, kept bool) (list finding.List) {
	add := func(kind finding.Kind, severity finding.Severity, evidence, remedy, setting string) {
		list = append(list, finding.Finding{Map: m.Name, Kind: kind, Severity: severity, Evidence: "map " + m.Name + ": " + evidence, Remedy: remedy, Setting: setting})
	}
	missing, wrong := m.sampler.Compare(uses)
	for _, f := range missing {
		severity, setting := finding.Suspect, f.Name+": "+f.String()
		if f.Sure {
			severity = finding.Harmful
		}
		add(finding.MissingField, severity, f.Reason+", and it has no field there", "add "+setting, setting)
	}
	// The option timer is wrong for a timer that deletes nothing, and for elements that others keep.
	ends := !kept && !m.shape.IsArray() && sample.Does(sample.UsesOf(uses, m.ids[0]), code.DeletesByTimer)
	if m.hasTimer && !m.AdoptsTimers() && (ends || m.IdleTimeout == 0) {
		var severity finding.Severity
		if ends {
			severity = finding.Suspect
		}
		remedy := "add idle-timeout, and timer if the agent may not read programs"
		if m.IdleTimeout > 0 {
			remedy = "idle-timeout implies timer only if the agent can read the program at its start: add timer=" + m.IdleTimeout.String()
		}
		add(finding.MissingTimer, severity, "its values have a bpf_timer. If that ends them, the old host ends connections that have moved, and the new one ends none", remedy, "")
	}
	for _, field := range wrong {
		add(finding.WrongField, finding.Harmful, fmt.Sprintf("programs use %s as a duration, which is no time", field), "remove that field", "")
	}
	return list
}
