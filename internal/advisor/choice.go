package advisor

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A hold, the findings of an agent and the questions of suggest all take their lines from this file.

// notIfCleared goes with each line for a sum.
const notIfCleared = "A map that its owner clears, as after each report, cannot be summed"

// choice is some lines that answer open proofs.
type choice struct {
	purpose string // purpose says when the lines are right. It can begin a sentence.
	fields  []schema.Field
	// percpu and deletes are the values that these options need beside the fields, or "".
	percpu  option.PerCPU
	deletes option.Deletes
}

// lines returns the lines of a choice, for use in a sentence.
func (c choice) lines() string {
	text := sample.Quote(c.fields...)
	if c.percpu != "" {
		text += ", with the option 'percpu: " + string(c.percpu) + "'"
	}
	if c.deletes != "" {
		text += ", with the option 'deletes: " + string(c.deletes) + "'"
	}
	return text
}

// decision has the choices for some bytes, of which the last one has the kind same. A hold ends with
// any one choice of each decision, and the agent accepts every such combination.
type decision []choice

// sentences returns one sentence for each choice. The further choices of a decision begin with "Or".
func (h hold) sentences() string {
	var all []string
	h, replaced := h.reopenStarts()
	if len(replaced) > 0 {
		all = append(all, "First remove the line for "+h.names(replaced))
	}
	sums := false
	for _, d := range h.decisions() {
		for i, c := range d {
			sums = sums || slices.ContainsFunc(c.fields, func(f schema.Field) bool { return f.Kind == schema.Count && f.Up })
			text := c.purpose + ", write " + c.lines()
			if i > 0 {
				text = "or, " + text
			}
			all = append(all, strings.ToUpper(text[:1])+text[1:])
		}
	}
	if sums {
		all = append(all, notIfCleared)
	}
	if varying, _ := partition(h.open, func(p Proof) bool { return p.Varies }); len(varying) > 0 {
		all = append(all, "If some elements have something else in "+h.names(varying)+", append a condition such as 'when type=1' to that line")
	}
	if ends, _ := partition(h.open, func(p Proof) bool { return p.EndsBan }); len(ends) > 0 {
		all = append(all, "Note that "+h.names(ends)+liftable+": "+ownMap)
	}
	return strings.Join(all, ". ")
}

// question returns the sentences for use behind a colon. A choice replaces other lines for its bytes.
func (h hold) question() string {
	return "give these bytes the lines of one choice, and no others. " + h.sentences()
}

// reopenStarts returns the hold without the configured Time fields that may belong to one rate limit
// with an open counter, and the proofs that these fields have answered. The lines of a limit take
// their place.
func (h hold) reopenStarts() (_ hold, replaced []Proof) {
	without := h
	for _, p := range h.answered {
		isTime := func(f schema.Field) bool {
			return f.Kind == schema.Time && sample.Overlap(h.samples, f, p.field(h.samples))
		}
		if p.Starts && slices.ContainsFunc(h.config.FieldList, isTime) {
			without.config.FieldList = slices.DeleteFunc(slices.Clone(without.config.FieldList), isTime)
			replaced = append(replaced, p)
		}
	}
	without.open = slices.Concat(h.open, replaced)
	counters := ofNature(h.open, sample.IsCounter)
	hasLimit := slices.ContainsFunc(counters, func(p Proof) bool { return p.Decides })
	if !hasLimit || without.limitDecision(replaced, counters) == nil {
		return h, nil
	}
	return without, replaced
}

// decisions returns what the user must decide. Each open proof belongs to one decision.
func (h hold) decisions() []decision {
	counters, rest := partition(h.open, func(p Proof) bool { return p.Nature == sample.IsCounter })
	sequences, counters := partition(counters, func(p Proof) bool { return p.Doubt == sample.Sequence })
	rivals, rest := partition(rest, func(p Proof) bool { return p.Rivals != "" })
	translated, rest := partition(rest, h.canTranslate)
	fixed, values := partition(rest, func(p Proof) bool { return p.Key || p.Unwritten })
	interfaces := ofNature(translated, sample.IsInterface)
	sure, doubted := partition(ofNature(translated, sample.IsTime), func(p Proof) bool { return p.Doubt == "" })
	starts, times := partition(sure, func(p Proof) bool { return p.Starts })

	ofCounters := h.limitDecision(starts, counters)
	if ofCounters == nil {
		times = sure
		ofCounters = h.counterDecision(counters)
	}
	all := []decision{h.timeDecision(times)}
	for _, p := range doubted {
		all = append(all, h.timeDecision([]Proof{p}))
	}
	all = slices.Concat(all, h.rivalDecisions(rivals), []decision{
		{
			{purpose: "for the interface of the same name on each host", fields: h.declared(interfaces)},
			{purpose: "if all hosts number their interfaces alike", fields: h.as(schema.Same, interfaces)},
		},
		ofCounters,
		{
			h.withPerCPU(choice{purpose: "if each host gives out numbers of its own", fields: h.as(schema.Local, sequences)}),
			h.withPerCPU(choice{purpose: "for a sequence number that one host at a time raises, and in which the others may lag", fields: h.as(schema.Same, sequences)}),
		},
		{
			h.untranslatedChoice(values),
			{purpose: "if these bytes mean the same on all hosts, as a seed does", fields: h.as(schema.Same, values)},
		},
		{{purpose: "no field can translate " + h.names(fixed) + ", so do not replicate the map, or if these bytes mean the same on all hosts", fields: h.as(schema.Same, fixed)}},
	})
	for i := range all {
		all[i] = slices.DeleteFunc(all[i], func(c choice) bool { return len(c.fields) == 0 || h.freezes(c) })
	}
	return slices.DeleteFunc(all, func(d decision) bool { return len(d) == 0 })
}

// freezes reports whether a choice makes bytes local that only an operator or a daemon writes.
func (h hold) freezes(c choice) bool {
	return slices.ContainsFunc(h.open, func(p Proof) bool {
		isLocal := func(f schema.Field) bool { return f.Kind == schema.Local && f.Name == p.field(h.samples).Name }
		return p.Unwritten && slices.ContainsFunc(c.fields, isLocal)
	})
}

// timeDecision returns the choices for times that have the same Doubt.
func (h hold) timeDecision(times []Proof) decision {
	if len(times) == 0 {
		return nil
	}
	moment := "for the same moment on each host's clock"
	other := "if nothing depends on that moment"
	switch times[0].Doubt {
	case sample.TimeOfDay, sample.LikelyTimeOfDay:
		moment = "if programs add a timeout to the clock"
		other = "if they add the time of the boot, so that it is a time of day"
	case sample.Duration:
		moment = "if " + h.names(times) + " is a moment"
		other = "if it is a duration"
	case sample.Identifier:
		other = "if it only serves as an identifier or a seed"
	}
	return decision{{purpose: moment, fields: h.declared(times)}, {purpose: other, fields: h.as(schema.Same, times)}}
}

// rivalDecisions returns a decision for each group of numbers of which one is a moment.
func (h hold) rivalDecisions(rivals []Proof) (all []decision) {
	for len(rivals) > 0 {
		names := append(strings.Fields(rivals[0].Rivals), rivals[0].field(h.samples).Name)
		var group []Proof
		group, rivals = partition(rivals, func(p Proof) bool { return slices.Contains(names, p.field(h.samples).Name) })
		named, others := partition(group, func(p Proof) bool { return sample.NamesTime(p.field(h.samples).Name) })
		var d decision
		for _, p := range slices.Concat(named, others) {
			_, durations := partition(group, func(o Proof) bool { return o == p })
			if h.canTranslate(p) {
				d = append(d, choice{purpose: "if " + h.names([]Proof{p}) + " is a moment on this host's clock", fields: append(h.as(schema.Same, durations), p.field(h.samples))})
			}
		}
		all = append(all, append(d, choice{purpose: "if there is no such moment in " + h.names(group), fields: h.as(schema.Same, group)}))
	}
	return all
}

// canTranslate reports whether the map can have the field of a time or an interface.
func (h hold) canTranslate(p Proof) bool {
	f := p.field(h.samples)
	isTranslatablePart := !p.Key || option.HasPlainKeys(h.shape)
	return f.Kind != schema.Local && isTranslatablePart && h.fits(f)
}

// untranslatedChoice leaves bytes of the value with each host. Other hosts then have zero there, which
// their cleanup takes for a time long ago, so their deletes must not count.
func (h hold) untranslatedChoice(values []Proof) choice {
	c := choice{purpose: "no field can translate " + h.names(values) + ", so to give other hosts zero there", fields: h.as(schema.Local, values)}
	owned := h.config.MapConfig
	owned.Deletes = option.DeletesNewest
	isDefault := h.config.Deletes == "" && h.config.IdleTimeout == 0
	mayHaveCleanup := len(ofNature(values, sample.IsTime)) > 0 && !h.shape.IsArray()
	if isDefault && mayHaveCleanup && len(option.Contradictions(owned)) == 0 {
		c.deletes = owned.Deletes
	}
	return c
}

// counterDecision offers the sum, if the map can have it for some counter, and each host's own count. A
// counter that programs lower gets no sum: it would keep what a dead host has added, and add up refills.
func (h hold) counterDecision(counters []Proof) decision {
	own := h.withPerCPU(choice{purpose: "for each host's own count", fields: h.as(schema.Local, counters)})
	sum := choice{purpose: "for the sum of all hosts' counts", fields: h.as(schema.Local, counters)}
	// Limits come first, in case the map cannot sum all counters.
	limits, others := partition(counters, func(p Proof) bool { return p.Decides })
	summed := 0
	for _, p := range slices.Concat(limits, others) {
		changed := slices.Clone(sum.fields)
		changed[slices.Index(counters, p)] = p.field(h.samples)
		if p.field(h.samples).Up && !p.Varies && h.canSum(changed) {
			sum.fields = changed
			summed++
		}
	}
	if summed == 0 {
		return decision{own, h.copiedCounts(counters)}
	}
	if summed < len(counters) {
		sum.purpose += " in as many counters as this map can sum"
	}
	if len(limits) > 0 {
		sum.purpose += ", as one limit on all hosts needs"
	}
	return decision{h.withPerCPU(sum), own, h.copiedCounts(counters)}
}

func (h hold) copiedCounts(counters []Proof) choice {
	return h.withPerCPU(choice{purpose: "if only one host at a time counts", fields: h.as(schema.Same, counters)})
}

// limitDecision returns the choices for times and counters that may be a rate limit, or else nil. The
// code does not tell a limit from a connection with a statistic, so the user must. A plain sum is no
// choice here, because each host's reset would reset all hosts.
func (h hold) limitDecision(starts, counters []Proof) (d decision) {
	if len(starts) == 0 {
		return nil
	}
	tokens := strings.Fields(starts[0].Tokens)
	inWindow := func(p Proof) bool {
		f := p.field(h.samples)
		risesUntilReset := p.Restarts && f.Up && !p.Varies
		return risesUntilReset && !slices.Contains(tokens, f.Name)
	}
	hasWindow := slices.ContainsFunc(counters, func(p Proof) bool { return p.Decides && inWindow(p) })
	if !hasWindow && len(tokens) == 0 {
		return nil
	}
	if hasWindow {
		windowed, others := partition(counters, inWindow)
		d = h.windowChoices(starts, windowed, others)
	}

	own := choice{purpose: "for a rate limit on each host, with the rate divided among the hosts"}
	if len(tokens) > 0 {
		own.purpose = "hosts cannot share a token bucket, so if the tokens of a rate limit are in " + strings.Join(tokens, " and ") + ", and each host gets a part of the rate"
	}
	own.fields = h.as(schema.Local, slices.Concat(counters, starts))
	for _, name := range tokens {
		f := schema.Field{Name: name, Kind: schema.Local, Confirmed: true}
		isOpen := func(p Proof) bool { return sample.Overlap(h.samples, f, p.field(h.samples)) }
		if !slices.ContainsFunc(h.open, isOpen) && h.fits(append(slices.Clone(own.fields), f)...) {
			own.fields = slices.Insert(own.fields, 0, f)
		}
	}
	plain := choice{purpose: "if the map holds no rate limit", fields: slices.Concat(h.declared(starts), h.as(schema.Local, counters))}
	copied := h.timeDecision(starts)[1]
	if len(counters) > 0 {
		copied = h.copiedCounts(counters)
		copied.fields = slices.Concat(h.declared(starts), copied.fields)
	}
	return append(d, h.withPerCPU(own), h.withPerCPU(plain), copied)
}

// windowChoices returns a choice for each time that may start the window of some counters. A map with
// such counters can sum no others.
func (h hold) windowChoices(starts, windowed, others []Proof) (all []choice) {
	for i, start := range starts {
		window := sample.Limit{Purpose: sample.Windows, Times: []string{start.field(h.samples).Name}}
		for _, p := range windowed {
			window.Numbers = append(window.Numbers, p.field(h.samples).Name)
		}
		fields := slices.Concat(window.Fields(), h.as(schema.Local, others), h.declared(starts[:i]), h.declared(starts[i+1:]))
		if h.canSum(fields) {
			all = append(all, h.withPerCPU(choice{purpose: "for one rate limit on all hosts, in windows that " + window.Times[0] + " starts", fields: fields}))
		}
	}
	return all
}

// canSum reports whether the agent accepts the count fields among some further fields.
func (h hold) canSum(fields []schema.Field) bool {
	counts := slices.DeleteFunc(slices.Concat(h.config.FieldList, fields), func(f schema.Field) bool { return f.Kind != schema.Count })
	canFall := slices.ContainsFunc(counts, func(f schema.Field) bool { return !f.Up && f.Since == "" })
	switch {
	case h.shape.Type == mapwatch.TypeLPMTrie, h.shape.ValueBytes > mapwatch.InPlaceLimit, h.shape.Evicts() && canFall:
		return false
	case option.HasCopies(h.config.MapConfig), h.config.IsPartial():
		return false
	}
	return len(counts) <= mapwatch.CountersLimit && h.fits(fields...)
}

// withPerCPU adds the option percpu to a choice if the configured value does not suit its counters.
func (h hold) withPerCPU(c choice) choice {
	sums := slices.ContainsFunc(slices.Concat(h.config.FieldList, c.fields), func(f schema.Field) bool { return f.Kind == schema.Count })
	switch isSum := h.config.PerCPU == option.PerCPUSum; {
	case !h.shape.IsPerCPU():
	case sums && !isSum:
		c.percpu = option.PerCPUSum
	case !sums && isSum:
		c.percpu = option.PerCPUAny
	}
	return c
}

// fits reports whether the map can have some fields beside the configured ones.
func (h hold) fits(fields ...schema.Field) bool {
	_, err := schema.Compile(slices.Concat(h.config.FieldList, fields), h.samples.Key, h.samples.Value)
	return err == nil
}

// declared returns the fields that declare the bytes of some proofs as what they are.
func (h hold) declared(proofs []Proof) (fields []schema.Field) {
	for _, p := range proofs {
		fields = append(fields, p.field(h.samples))
	}
	return fields
}

// as returns a field of the kind Local or Same for each proof. A local time or interface is
// confirmed, because a rehearsal would ask about it.
func (h hold) as(kind schema.Kind, proofs []Proof) (fields []schema.Field) {
	for _, p := range proofs {
		f := p.field(h.samples)
		as := schema.Field{Name: f.Name, Kind: kind}
		if kind == schema.Local {
			as.Bits = f.Bits
			as.Confirmed = p.Nature != sample.IsCounter || p.Doubt != ""
		}
		fields = append(fields, as)
	}
	return fields
}
