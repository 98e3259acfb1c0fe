package audit

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/status"
)

// Neither host can judge host-specific bytes alone. A standby's map is empty, or has the times and
// interface indexes of the active host, whose agent usually may not read programs. So a rehearsal
// finds the suspect bytes on this host, and lets the other member examine their values.

// probeMark is part of the protocol between members. The name in an Ask can consist of a field to
// examine (the probe), this mark, and the name of a replicated map. The answer then has one Suspect,
// whose evidence is a sample.Opinion in JSON. An earlier release answers that it has no such map.
const probeMark = " of map "

// suspectBytes returns a finding that asks about bytes of a map. Each answer is a configuration
// line that resolves it.
func suspectBytes(mapName, evidence string, answers []string) status.Finding {
	return status.Finding{Map: mapName, Code: status.CodeMissingField, Severity: finding.Suspect, Evidence: "map " + mapName + ": " + evidence,
		Remedy: "add " + strings.Join(answers, ", or "), Setting: answers[0], Answers: answers, Detail: evidence}
}

const unaccounted = ", and the map's 'fields' do not account for that"

// missingField returns the finding about bytes that may be host-specific, such as a timestamp, and
// that the option fields does not declare. answers are the configuration lines to offer. If answers
// is nil, the finding recommends no setting and leaves the choice to the user.
func (m Map) missingField(f sample.Advised, answers []string) status.Finding {
	either := sample.Answers(f)
	if answers != nil {
		either = answers
	}
	found := suspectBytes(m.Name, f.Name+": "+f.Reason+unaccounted, either)
	found.Cause = f.Reason
	if f.Sure && !m.HasBuiltInProfile() {
		found.Severity = finding.Harmful
	}
	if sample.OnlyNearClock(f) {
		found.Remedy = "look it up in the program's source, and add " + sample.EitherAnswer(f)
	}
	if sample.LacksUnit(f) {
		found.Remedy = fmt.Sprintf("look it up in the program's source. For a time of the monotonic clock, add the kind time with its unit, "+
			"such as '%[1]s: time s' for seconds. Otherwise add '%[1]s: same'", f.Name)
	}
	if answers == nil {
		found.Setting = ""
		found.Answers = nil
		found.Cause = ""
		found.Remedy = "its values do not show whether it is a timestamp, so " + found.Remedy
	}
	return found
}

// examine tests whether this host's values, in the bytes that probe names, look like probe's kind:
// timestamps or interface indexes. It samples the kernel map anew, because the sampler of m can
// have the layout of replicated entries instead of the layout of elements. If watch is true,
// examine waits to see whether possible timestamps move with the clock.
func (s Setup) examine(ctx context.Context, m Map, probe schema.Field, watch bool) sample.Opinion {
	targets := []string{m.Target}
	if option.IsInner(m.Target) {
		targets, _ = s.Kernel.Inner(m.Target) // The status of the map reports this error.
	}
	var o sample.Opinion
	for _, target := range targets {
		if open, err := s.Kernel.Open(target); err == nil {
			sampler := advisor.NewSampler(open, 0, option.Parsed{}, s.view())
			sampler.ReadLong(ctx, open)
			o = sample.Examine(sampler.Samples(), probe)
			if watch && o.Kind == schema.Time && o.Support > sample.Silent {
				sampler.Watch(ctx, open)
				o.Motion = sample.Examine(sampler.Samples(), probe).Motion
			}
			open.Close()
			if o.Values != "" {
				break
			}
		}
	}
	if m.Only != "" && o.Values != "" {
		o.Values = "not shown, because the option only keeps some elements private"
	}
	return o
}

// answerProbe answers another member's request to examine the values of one field in a replicated map.
func (s Setup) answerProbe(ctx context.Context, probe, mapName string) (status.Survey, error) {
	fields, _ := schema.ParseFields(probe)
	i := slices.IndexFunc(s.Maps, func(m Map) bool { return m.Name == mapName })
	if i < 0 || len(fields) != 1 {
		return status.Survey{}, fmt.Errorf("it replicates no map %s that can have the field %s", mapName, probe)
	}
	text, err := json.Marshal(s.examine(ctx, s.Maps[i], fields[0], true))
	return status.Survey{Suspects: []status.Suspect{{Map: mapName, Evidence: string(text)}}}, err
}

// weigh returns the finding about bytes that may be host-specific, or nil if the values on both
// hosts leave no question.
func (s Setup) weigh(ctx context.Context, m Map, f sample.Advised, ask Ask) status.Findings {
	probe := sample.Probe(m.sampler.Samples(), f)
	o := s.examine(ctx, m, probe, false)
	own := true
	var there sample.Opinion
	switch answer, err := ask(ctx, "", probe.Name+": "+probe.String()+probeMark+m.Name); {
	case err != nil || len(answer.Suspects) != 1 || json.Unmarshal([]byte(answer.Suspects[0].Evidence), &there) != nil:
		// The other member gave no usable answer. This host's values may be copies that hold the other
		// host's times and interface indexes, so their failure to fit this host proves nothing.
		o.Support = max(o.Support, sample.Silent)
	case there.Values != "" && outweighs(there, o, probe):
		o = there
		own = false
	}
	f, open := sample.Weigh(m.sampler.Samples(), f, o)
	if !open {
		return nil
	}
	if own && sample.OnlyNearClock(f) {
		o.Motion = s.examine(ctx, m, probe, true).Motion
	}
	found := m.missingField(f, sample.SafeAnswers(m.sampler.Samples(), f, o))
	found.Values = o.Values
	if o.Values == "" && found.Severity == finding.Suspect {
		found.Remedy = "rehearse again with traffic that fills the map; or look the bytes up in the program's source, and " + found.Remedy
	}
	return status.Findings{found}
}

// outweighs reports whether another member's opinion on a probe counts instead of this host's.
func outweighs(there, here sample.Opinion, probe schema.Field) bool {
	guessesOtherUnit := here.Unit != probe.Unit && here.Support < sample.Agreed
	return there.Support >= here.Support || here.Support == sample.Silent || guessesOtherUnit
}

// weighAll returns the findings about the bytes of a map that this host or the other member suspects.
func (s Setup) weighAll(ctx context.Context, m Map, member string, theirs []status.Suspect, ask Ask) (list status.Findings) {
	all := m.sampler.Suspects()
	for _, their := range theirs {
		if their.Map != m.Name || len(their.Settings) == 0 {
			continue
		}
		fields, _ := schema.ParseFields(their.Settings[0])
		// The other member may not know the types, and so offer a field for a key of one host.
		if len(fields) == 1 && m.sampler.Samples().IsMoot(sample.Advised{Field: fields[0]}, m.FieldList) {
			continue
		}
		// The protocol has no field for a guess: its Evidence ends in these words.
		reason, isGuess := strings.CutSuffix(their.Evidence, unaccounted)
		if len(fields) == 1 && isGuess {
			w := m.sampler.Samples()
			f := sample.Advised{Field: fields[0], Reason: "on " + member + ", " + strings.TrimPrefix(reason, fields[0].Name+": ")}
			if !w.Refutes(f.Field) && !slices.ContainsFunc(all, func(o sample.Advised) bool {
				return o.Name == f.Name || o.Kind == f.Kind && sample.Overlap(w, o.Field, f.Field)
			}) {
				all = append(all, f)
			}
		} else {
			list = append(list, suspectBytes(m.Name, "on "+member+", "+their.Evidence, their.Settings))
		}
	}
	ofPart := make(map[string][]int) // ofPart has the positions of the findings about the key, and about the value.
	for _, f := range all {
		part := "value"
		if strings.HasPrefix(f.Name, "key") {
			part = "key"
		}
		for _, found := range s.weigh(ctx, m, f, ask) {
			ofPart[part] = append(ofPart[part], len(list))
			list = append(list, found)
		}
	}
	for part, about := range ofPart {
		m.offerOneLine(list, about, part)
	}
	return list
}

// offerOneLine lets the user answer all questions about a map's key, or about its value, with one
// configuration line such as "value: same". It prepends that line to the answers of the findings at
// the positions in about. It does so only if there are several, and the first answer to each either
// declares the bytes the same on all hosts or confirms a field that is already local.
func (m Map) offerOneLine(list status.Findings, about []int, part string) {
	whole := schema.Field{Name: part, Kind: schema.Same}
	if len(about) < 2 {
		return
	}
	for _, i := range about {
		f := list[i]
		first, err := schema.ParseFields(f.Setting)
		if err != nil || len(first) != 1 || f.Severity != finding.Suspect {
			return
		}
		hasField := slices.ContainsFunc(m.FieldList, func(o schema.Field) bool { return sample.Overlap(m.sampler.Samples(), o, first[0]) })
		if confirms := hasField && first[0].Confirmed; confirms {
			whole.Confirmed = true
		} else if hasField || first[0].Kind != schema.Same {
			return
		}
	}
	for _, i := range about {
		list[i].Answers = slices.Insert(list[i].Answers, 0, part+": "+whole.String())
	}
}
