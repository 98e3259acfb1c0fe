package advisor

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
)

// The earlier passes propose a field only with good evidence from the samples. An agent holds a map
// back by the code alone, so this pass asks the agent's own question of each proposal.

// declareProved gives each proposal a field for all bytes that the code proves to belong to one host.
// That includes the maps that the user is only offered. Where no field is known to be right, the map
// is not shared.
func declareProved(all []*candidate) {
	for _, c := range all {
		if c.samples == nil || c.Unshareable || !c.mayBeShared() {
			continue
		}
		c.declareProved()
		c.askLocalLimits()
	}
	unlinkUnshared(all)
}

// mayBeShared reports whether the map is shared, or the user is offered to share it.
func (p *Proposal) mayBeShared() bool { return p.Shared || p.Unconfirmed || len(p.Questions) > 0 }

func (c *candidate) declareProved() {
	proofs := prove(c.samples, c.shape)
	for _, p := range proofs {
		doubted := c.dropFields(p)
		if len(c.hold([]Proof{p}).open) > 0 {
			c.declare(p, doubted)
		}
		c.protectLocalTime(p)
	}
	h := c.hold(proofs)
	if schema.Effective(c.Fields) == "" { // The time that needed a refresh has turned out to be none.
		c.Refresh = 0
		delete(c.Because, "refresh")
	}
	if len(h.open) == 0 {
		return
	}
	c.withhold("its programs " + h.describe())
	c.Unshareable = true
	c.ask("an agent would hold this map back. %s", h.sentences())
}

// hold returns what an agent makes of the proposal so far.
func (c *candidate) hold(proofs []Proof) hold {
	c.takeFields()
	return newHold(c.samples, c.shape, option.Parse(c.MapConfig), proofs)
}

// dropFields removes the fields that must not answer a proof: one that the agent refuses in this key,
// a plain local field for a limit, a time that only the doubtful code suggests, and a guess of the kind same.
// It reports whether there was a field of that kind.
func (c *candidate) dropFields(p Proof) (hadSame bool) {
	proved := p.field(c.samples)
	c.Advice.Fields = slices.DeleteFunc(slices.Clone(c.Advice.Fields), func(f sample.Advised) bool {
		if !sample.Overlap(c.samples, f.Field, proved) {
			return f.Kind == schema.Same && f.Name == "value" // That line would overrule the proofs about the key, too.
		}
		hadSame = hadSame || f.Kind == schema.Same
		isRefused := p.Key && !option.HasPlainKeys(c.shape)
		isLocalLimit := isPlainLocal(f.Field) && c.sumsLimit(p)
		isGuessedTime := f.Kind == schema.Time && p.Doubt != "" && c.supportOf(f) != sample.Agreed
		return f.Kind == schema.Same || isRefused || isLocalLimit || isGuessedTime
	})
	return hadSame
}

// supportOf returns how well the sampled values fit a field.
func (c *candidate) supportOf(f sample.Advised) sample.Support {
	return sample.Examine(c.samples, sample.Probe(c.samples, f)).Support
}

func isPlainLocal(f schema.Field) bool {
	hasQualifier := f.References || f.Initial || f.Confirmed
	return f.Kind == schema.Local && !hasQualifier && f.Bits == ""
}

// sumsLimit reports whether a proof is of a limit for which the sum of all hosts is right without a
// question. It is not if programs lower or reset the counter, compare the part of one CPU, or keep a
// rate limit beside it. In an LRU map, the agent would undo a daemon's reset.
func (c *candidate) sumsLimit(p Proof) bool {
	rises := p.field(c.samples).Up && !p.Restarts && !p.Varies && p.Doubt == ""
	hasRateLimit := c.judgement.Limit.Purpose != sample.Connections
	isPlainLimit := p.Decides && rises && !hasRateLimit
	return isPlainLimit && !c.shape.Evicts() && !c.shape.IsPerCPU()
}

// declare adds the field for an open proof, if the map can have one. doubted means that the values of
// a twin contradict the proof.
func (c *candidate) declare(p Proof, doubted bool) {
	h := c.hold([]Proof{p})
	f := sample.Advised{Field: h.as(schema.Local, h.open)[0], Sure: true}
	switch proved := p.field(c.samples); {
	case p.Doubt == sample.Sequence:
		f.Field = h.as(schema.Same, h.open)[0]
		f.Reason = "programs count there, and give out the number"
		if c.Shared { // Otherwise askUnshared has a question about allocators.
			c.ask("programs give out the numbers that they count in %s, so %s", proved.Name, c.choicesFor(p))
		}
	case p.Doubt == sample.LikelyTimeOfDay:
		f = sample.Advised{Field: h.as(schema.Same, h.open)[0], Reason: "programs add a setting to the clock wherever they use it, as for a time of day"}
		c.ask("%s seems to be a time of day, and may be an uptime, so %s", proved.Name, c.choicesFor(p))
	case p.Doubt == sample.TimeOfDay && h.canTranslate(p) && c.supportOf(sample.Advised{Field: proved}) == sample.Refuted:
		f.Field = h.as(schema.Same, h.open)[0]
		f.Reason = "programs add a setting to the clock, and the values are no uptimes, but perhaps times of day"
	case p.Nature == sample.IsCounter && c.sumsLimit(p) && h.canSum([]schema.Field{proved}):
		f.Field = proved
		f.Reason = "programs count there and decide by the number, so it is a limit, which needs the sum of all hosts. For a limit on each host, write 'local'. " + notIfCleared
	case p.Nature == sample.IsCounter:
		f.Reason = "programs count there"
	case h.canTranslate(p):
		f.Field = proved
		f.Reason = "programs " + h.describe()
		f.Sure = !p.Varies
	case p.Key, p.Unwritten:
		return
	default:
		f.Reason = "programs " + h.describe() + ", in a form that no field can translate"
	}
	if c.samples.Value.Layout.Known() && f.Name != p.member().String() {
		f.Bytes = p.member().String()
	}
	c.setField(f)
	if remedy := c.doubtAbout(p, f, doubted); remedy != "" {
		c.Advice.Fields[len(c.Advice.Fields)-1].Sure = false
		c.withhold(f.Name + " needs your decision")
		c.ask("the code shows that programs %s, %s", h.describe(), remedy)
	}
}

// choicesFor returns the lines that a hold would offer for the bytes of a proof and of its rivals.
func (c *candidate) choicesFor(p Proof) string {
	concerned, _ := partition(prove(c.samples, c.shape), func(o Proof) bool {
		return o.member() == p.member() || slices.Contains(strings.Fields(p.Rivals), o.field(c.samples).Name)
	})
	return reopen(c.samples, c.shape, c.MapConfig, concerned).question()
}

// doubtAbout returns why the field for a proof may be wrong for some elements, and what to do, or "".
// Such a field would corrupt these elements on other hosts.
func (c *candidate) doubtAbout(p Proof, f sample.Advised, doubted bool) string {
	support := c.supportOf(f)
	switch isTranslated := f.Kind == schema.Time || f.Kind == schema.Interface; {
	case f.Kind == schema.Same:
	case p.Nature == sample.IsTime && p.Doubt != "" && support != sample.Agreed:
		return "and the values do not settle that, so " + c.choicesFor(p)
	case isTranslated && (doubted || support < sample.Silent):
		return "but the values do not look like that. If only some elements have such bytes, append a condition such as 'when type=1' to that line. " +
			"If none has, write " + sample.Quote(schema.Field{Name: f.Name, Kind: schema.Same})
	case sample.InUnion(c.samples, p.member()) && support != sample.Agreed:
		return "which belongs to a union. Append a condition such as 'when type=1' to that line, unless all elements use that member"
	}
	return ""
}

// protectLocalTime lets only an element's owner delete it if a proved time stays with each host. Other
// hosts have zero there, so their cleanup takes every element for old.
func (c *candidate) protectLocalTime(p Proof) {
	isLocal := slices.ContainsFunc(c.Advice.Fields, func(f sample.Advised) bool {
		return f.Kind == schema.Local && !f.Initial && sample.Overlap(c.samples, f.Field, p.field(c.samples))
	})
	isBucket := c.judgement.Limit.Purpose == sample.TokenBuckets && c.judgement.Limit.Sure
	isLocalTime := p.Nature == sample.IsTime && isLocal
	mayHaveCleanup := !isBucket && !c.shape.IsArray()
	if isLocalTime && mayHaveCleanup && !c.hasOwners() {
		c.proposeOwners("other hosts get zero in " + p.field(c.samples).Name + ", so their programs would delete elements that have not ended")
	}
}

// askLocalLimits adds a question for each counter that stays with its host although programs decide
// by it. askLimit covers the counters of a rate limit. Tokens without a time of refill may also be a
// quota that counts down, so they get both questions.
func (c *candidate) askLocalLimits() {
	for _, f := range c.Advice.Fields {
		isAsked := c.Shared && len(c.judgement.Limit.Times) > 0 && c.judgement.Limit.Covers(c.samples, f.Name)
		if !isPlainLocal(f.Field) || !sample.IsLimit(c.samples, f.Field) || isAsked {
			continue
		}
		for _, p := range ofNature(prove(c.samples, c.shape), sample.IsCounter) {
			if sample.Overlap(c.samples, f.Field, p.field(c.samples)) {
				c.ask("%s is a limit, because programs decide by it, and with %s each host grants the whole limit. Divide it among the hosts, or %s", f.Name, sample.Quote(f.Field), c.choicesFor(p))
			}
		}
	}
}

// unlinkUnshared removes the lines of keeps that lead to maps which are not shared after all, and
// the reference counts that have no keeper left. The agent refuses both.
func unlinkUnshared(all []*candidate) {
	for _, c := range all {
		if !c.Shared {
			continue
		}
		links := c.links
		c.links = nil
		c.Keeps = ""
		for _, l := range links {
			if slices.ContainsFunc(all, func(o *candidate) bool { return o.Name == l.to && o.Shared }) {
				c.addLink(l.to, l.key)
			} else {
				c.ask("its elements refer to elements of %s. When you share that map, add 'keeps: %s=%s'", l.to, l.to, l.key)
			}
		}
	}
	for _, c := range all {
		isKept := slices.ContainsFunc(all, func(o *candidate) bool { return o.Shared && o.keeps(c) })
		for i, f := range c.Advice.Fields {
			if f.References && !isKept {
				c.Advice.Fields[i].References = false
				c.takeFields()
			}
		}
	}
}
