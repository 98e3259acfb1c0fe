package advisor

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/node/status"
)

// An agent holds a map back while the code of the map's programs proves that bytes without a field
// have another meaning on each host. This file finds those bytes, and words the user's choices.

// Proof says that some bytes of a map are a time, an interface or a counter. It depends on no option,
// so it stays true when the configuration changes. An agent saves it in its state directory.
type Proof struct {
	Key    bool          `json:"key,omitempty"` // The bytes are in the key, and not in the value.
	At     int           `json:"at"`
	Bytes  int           `json:"bytes"`
	Nature sample.Nature `json:"nature"`
	// Line declares the bytes as what they are, such as "value.until: time".
	Line string `json:"line"`
	// Restarts is true for a counter that programs also overwrite, as at the start of a window.
	Restarts bool `json:"restarts,omitempty"`
}

func (p Proof) member() code.Member { return code.Member{Key: p.Key, At: p.At, Bytes: p.Bytes} }

// field returns the field of p.Line. A line that a later release has saved gives a local field.
func (p Proof) field() schema.Field {
	fields, err := schema.ParseFields(p.Line)
	if err != nil || len(fields) != 1 {
		return schema.Field{Name: p.member().String(), Kind: schema.Local}
	}
	return fields[0]
}

// IsExempt reports whether the configuration overrules every proof about a map.
func IsExempt(c option.Parsed) bool { return c.Profile != "" || option.IsVouchedFor(c) }

// Prove returns what the uses of one map prove. types has the meaning of option.MapOptions.Types.
func Prove(m TypedMap, types string, uses []code.Use) (proofs []Proof) {
	w, _ := newSamples(m, types) // The agent reports a wrong types file when it binds the map.
	w.Uses = uses
	for _, p := range sample.Prove(w) {
		proofs = append(proofs, Proof{Key: p.Key, At: p.At, Bytes: p.Bytes, Nature: p.Nature, Line: lineOf(p.Field), Restarts: p.Restarts})
	}
	return proofs
}

// MergeProofs returns the newer proofs, and those of the older ones that are about other bytes. A
// proof outlasts its program, whose bytes stay in the map.
func MergeProofs(older, newer []Proof) []Proof {
	kept := slices.DeleteFunc(slices.Clone(older), func(o Proof) bool {
		return slices.ContainsFunc(newer, func(n Proof) bool { return n.Key == o.Key && schema.Overlap(n.At, n.Bytes, o.At, o.Bytes) })
	})
	return slices.Concat(newer, kept)
}

// Hold returns the finding that holds a map back, if c has no field for the bytes of some proof.
func Hold(m TypedMap, c option.Parsed, proofs []Proof) (f status.Finding, held bool) {
	if len(proofs) == 0 || IsExempt(c) {
		return f, false
	}
	w, _ := newSamples(m, c.Types) // The agent reports a wrong types file when it binds the map.
	open := slices.DeleteFunc(slices.Clone(proofs), func(p Proof) bool { return sample.Declares(w, c.FieldList, p.member()) })
	if len(open) == 0 {
		return f, false
	}
	choices := choices{samples: w, config: c, shape: m.Shape()}
	return status.Finding{Code: status.CodeHeldBack, Map: c.Name,
		Evidence: "map " + c.Name + " is held back, because its programs " + describeProofs(open),
		Remedy:   "add lines to its fields on all hosts, and reload. " + strings.Join(choices.sentences(open), ". ")}, true
}

// describeProofs says what programs do with the bytes, in words that follow "programs".
func describeProofs(proofs []Proof) string {
	var clauses []string
	for _, kind := range []struct {
		nature sample.Nature
		words  string
	}{
		{sample.IsTime, "keep this host's uptime in "},
		{sample.IsInterface, "keep the index of one of this host's interfaces in "},
		{sample.IsCounter, "count in "},
	} {
		var names []string
		for _, f := range fieldsOf(proofs, kind.nature) {
			names = append(names, f.Name)
		}
		if len(names) > 0 {
			clauses = append(clauses, kind.words+phrase.Some(names))
		}
	}
	return strings.Join(clauses, ", and ")
}

func fieldsOf(proofs []Proof, nature sample.Nature) (fields []schema.Field) {
	for _, p := range proofs {
		if p.Nature == nature {
			fields = append(fields, p.field())
		}
	}
	return fields
}

func lineOf(f schema.Field) string { return f.Name + ": " + f.String() }

// choices words the ways to end the hold of one map.
type choices struct {
	samples *sample.Watched
	config  option.Parsed
	shape   mapwatch.Shape

	said []string
}

// sentences returns one sentence for each choice. It offers only lines that the map can have.
func (c *choices) sentences(open []Proof) []string {
	times := fieldsOf(open, sample.IsTime)
	interfaces := fieldsOf(open, sample.IsInterface)
	counters := fieldsOf(open, sample.IsCounter)
	c.translate("For the same moment on each host's clock", times)
	c.translate("For the interface of the same name on each host", interfaces)
	c.offer("If all hosts number their interfaces alike", withKind(interfaces, schema.Same))
	c.offerSum("For the sum of all hosts' counts", counters)
	c.offer("For each host's own count", withKind(counters, schema.Local))
	c.offerLimits(open, times)
	return c.said
}

// offer adds a sentence with the fields, if the map can have all of them.
func (c *choices) offer(purpose string, fields []schema.Field) {
	if len(fields) > 0 && c.fits(fields...) {
		c.said = append(c.said, purpose+", write "+sample.Quote(fields...))
	}
}

// translate offers the fields that can be translated. Bytes of the value that cannot, such as a time
// in too few bytes, can stay with each host. Those of the key can only be copied.
func (c *choices) translate(purpose string, fields []schema.Field) {
	var translated, own, copied []schema.Field
	for _, f := range fields {
		local := schema.Field{Name: f.Name, Kind: schema.Local}
		switch {
		case f.Kind != schema.Local && c.fits(f):
			translated = append(translated, f)
		case c.fits(local):
			own = append(own, local)
		default:
			copied = append(copied, f)
		}
	}
	c.offer(purpose, translated)
	c.offer("To leave each host its own bytes where none can be translated", own)
	c.offer("A key like this one is valid on one host only, so do not replicate the map, or else", withKind(copied, schema.Same))
}

// offerSum offers count fields, which need a single hash map or array.
func (c *choices) offerSum(purpose string, fields []schema.Field) {
	hasCount := slices.ContainsFunc(fields, func(f schema.Field) bool { return f.Kind == schema.Count })
	if !hasCount || c.shape.Type == mapwatch.TypeLPMTrie || option.HasCopies(c.config.MapConfig) {
		return
	}
	before := len(c.said)
	c.offer(purpose, fields)
	if len(c.said) > before && c.shape.CPUs > 0 && c.config.PerCPU != option.PerCPUSum {
		c.said[before] += ", with the option 'percpu: sum'"
	}
}

// offerLimits offers the lines of a rate limit for a value that has one time. The code does not tell
// a limit from a connection with a statistic, so the user must.
func (c *choices) offerLimits(open []Proof, times []schema.Field) {
	if len(times) != 1 || !strings.HasPrefix(times[0].Name, "value") {
		return
	}
	window := sample.Limit{Purpose: sample.Windows, Times: []string{times[0].Name}}
	for _, p := range open {
		if p.Restarts && p.field().Up {
			window.Numbers = append(window.Numbers, p.field().Name)
		}
	}
	c.offerSum("If "+times[0].Name+" starts the window of a rate limit, leave it without a line, and for one limit on all hosts", window.Fields())
}

func (c *choices) fits(fields ...schema.Field) bool {
	_, err := schema.Compile(slices.Concat(c.config.FieldList, fields), c.samples.Key, c.samples.Value)
	return err == nil
}

func withKind(fields []schema.Field, kind schema.Kind) (changed []schema.Field) {
	for _, f := range fields {
		changed = append(changed, schema.Field{Name: f.Name, Kind: kind, Bits: f.Bits})
	}
	return changed
}
