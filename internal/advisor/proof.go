package advisor

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// An agent holds a map back while the code of the map's programs proves that bytes without a field
// have another meaning on each host. This file finds those bytes, and choice.go the ways out.

// Proof says that some bytes of a map are a time, an interface or a counter. It depends on no option,
// so it stays true when the configuration changes. An agent saves it in its state directory.
type Proof struct {
	Key    bool          `json:"key,omitempty"` // The bytes are in the key, and not in the value.
	At     int           `json:"at"`
	Bytes  int           `json:"bytes"`
	Nature sample.Nature `json:"nature"`
	// Line declares the bytes as what they are, such as "value.until: time".
	Line string `json:"line"`
	// Restarts is true for a counter that programs may also overwrite, as at the start of a window.
	Restarts bool `json:"restarts,omitempty"`
	sample.Role
}

func (p Proof) member() code.Member { return code.Member{Key: p.Key, At: p.At, Bytes: p.Bytes} }

// field returns the field of p.Line. It is named by its bytes if the map has lost its types since
// the proof, and local if a later release has saved the line.
func (p Proof) field(w *sample.Watched) schema.Field {
	f := schema.Field{Kind: schema.Local}
	if fields, err := schema.ParseFields(p.Line); err == nil && len(fields) == 1 {
		f = fields[0]
	}
	if place, err := schema.Locate(f, w.Key, w.Value); err != nil || place.At != p.At {
		f.Name = p.member().String()
	}
	return f
}

// IsExempt reports whether the configuration overrules every proof about a map.
func IsExempt(c option.Parsed) bool {
	knowsMap := c.Profile != "" && c.Profile != bpftraceProfile
	return knowsMap || option.IsVouchedFor(c)
}

// Prove returns what the uses of one map prove. types has the meaning of option.MapOptions.Types.
func Prove(m TypedMap, types string, uses []code.Use) []Proof {
	w, _ := newSamples(m, types) // The agent reports a wrong types file when it binds the map.
	w.SetUses(uses)
	return slices.DeleteFunc(prove(w, m.Shape()), func(p Proof) bool { return p.Doubt == sample.LikelyTimeOfDay })
}

// prove is Prove for the types and uses of some samples. It includes the bytes that suggest only asks about.
func prove(w *sample.Watched, shape mapwatch.Shape) []Proof {
	return asProofs(sample.Prove(w, subjectOf(shape.Name, shape, true, nil)))
}

func asProofs(all []sample.Proved) (proofs []Proof) {
	for _, p := range all {
		line := p.Field.Name + ": " + p.Field.String()
		proofs = append(proofs, Proof{Key: p.Key, At: p.At, Bytes: p.Bytes, Nature: p.Nature, Line: line, Restarts: p.Restarts, Role: p.Role})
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

// Hold returns the finding that holds a map back, if c has no field for the bytes of some proof, or
// if c has the profile bpftrace and no proof shows a counter.
func Hold(m TypedMap, c option.Parsed, proofs []Proof) (f status.Finding, held bool) {
	needsSum := c.Profile == bpftraceProfile && !IsExempt(c)
	if len(proofs) == 0 && !needsSum {
		return f, false
	}
	w, _ := newSamples(m, c.Types) // The agent reports a wrong types file when it binds the map.
	if needsSum && !provesSum(w, proofs) {
		return status.Finding{Code: status.CodeHeldBack, Map: c.Name, Evidence: "map " + c.Name + " is held back, because " + noSum, Remedy: noSumRemedy}, true
	}
	h := newHold(w, m.Shape(), c, proofs)
	if len(h.open) == 0 {
		return f, false
	}
	return status.Finding{Code: status.CodeHeldBack, Map: c.Name,
		Evidence: "map " + c.Name + " is held back, because its programs " + h.describe(),
		Remedy:   "add lines to its fields on all hosts, and reload. " + h.sentences()}, true
}

// hold is a configured map with its proofs. The map is held back while any is open.
type hold struct {
	samples  *sample.Watched
	shape    mapwatch.Shape
	config   option.Parsed
	open     []Proof
	answered []Proof
}

func newHold(w *sample.Watched, shape mapwatch.Shape, c option.Parsed, proofs []Proof) hold {
	h := hold{samples: w, shape: shape, config: c}
	h.answered, h.open = partition(proofs, func(p Proof) bool { return IsExempt(c) || h.isAnswered(p) })
	return h
}

// reopen returns a hold in which all of some proofs are open, whatever fields their bytes have.
func reopen(w *sample.Watched, shape mapwatch.Shape, c option.MapConfig, proofs []Proof) hold {
	h := hold{samples: w, shape: shape, config: option.Parse(c), open: proofs}
	h.config.FieldList = slices.DeleteFunc(slices.Clone(h.config.FieldList), func(f schema.Field) bool {
		return slices.ContainsFunc(proofs, func(p Proof) bool { return sample.Overlap(w, f, p.field(w)) })
	})
	return h
}

// isAnswered reports whether the bytes of a proof have a field, or a rival is declared to be the moment.
func (h hold) isAnswered(p Proof) bool {
	declaresRival := func(f schema.Field) bool {
		isRival := func(name string) bool {
			return sample.Overlap(h.samples, f, schema.Field{Name: name, Kind: schema.Same})
		}
		return f.Kind == schema.Time && slices.ContainsFunc(strings.Fields(p.Rivals), isRival)
	}
	declares := func(m code.Member) bool { return sample.Declares(h.samples, h.config.FieldList, m) }
	if isArray := p.Bytes > 8 && !p.Key; isArray { // A field for one element leaves the others open.
		return declares(code.Member{At: p.At, Bytes: 1}) && declares(code.Member{At: p.At + p.Bytes - 1, Bytes: 1})
	}
	return declares(p.member()) || slices.ContainsFunc(h.config.FieldList, declaresRival)
}

// describe says what programs do with the bytes, in words that follow "programs".
func (h hold) describe() string {
	var clauses []string
	add := func(words string, proofs []Proof) {
		if len(proofs) > 0 {
			clauses = append(clauses, words+h.names(proofs))
		}
	}
	times, doubted := partition(ofNature(h.open, sample.IsTime), func(p Proof) bool { return p.Doubt == "" })
	add("keep this host's uptime in ", times)
	add("may keep this host's uptime in ", doubted)
	add("keep the index of one of this host's interfaces in ", ofNature(h.open, sample.IsInterface))
	add("count in ", ofNature(h.open, sample.IsCounter))
	return strings.Join(clauses, ", and ")
}

// names lists the bytes of some proofs.
func (h hold) names(proofs []Proof) string {
	var names []string
	for _, p := range proofs {
		names = append(names, p.field(h.samples).Name)
	}
	return phrase.Some(names)
}

func ofNature(proofs []Proof, nature sample.Nature) []Proof {
	matching, _ := partition(proofs, func(p Proof) bool { return p.Nature == nature })
	return matching
}

// partition returns the proofs that pass a test, and the others.
func partition(proofs []Proof, test func(Proof) bool) (passing, others []Proof) {
	for _, p := range proofs {
		if test(p) {
			passing = append(passing, p)
		} else {
			others = append(others, p)
		}
	}
	return passing, others
}
