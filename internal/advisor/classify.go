package advisor

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/syntax"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const ofEachCPU = "statistics or scratch space of each CPU"

func newCandidate(o *observation) *candidate {
	c := &candidate{observation: o, Proposal: Proposal{Because: make(map[string]string), Withheld: make(map[string]string)}}
	c.Name = option.NameOf(o.target)
	c.Target = o.target
	c.addsUp = o.isSum()
	if t, err := mapwatch.ParseTarget(strings.TrimSuffix(o.target, "/*")); err == nil && t.Path == "" {
		c.Name = cmp.Or(syntax.DefaultName(o.target), o.shape.Name, "map")
	}
	return c
}

// classify decides whether one map should be shared, without regard to the other maps.
func classify(o *observation) *candidate {
	c := newCandidate(o)
	wrongInner := strings.HasSuffix(c.Target, "/*") && !option.CanBeInner(c.shape.Type)
	c.Unshareable = c.Frozen || wrongInner || errors.Is(c.err, mapwatch.ErrType)
	switch {
	case c.chosen && !wrongInner:
		c.classifyBySamples()
	case c.Globals:
		c.Why = "the global variables of a program"
	case c.isScratch():
		c.Why = ofEachCPU
	case c.Frozen:
		c.Why = "settings that the loader has frozen"
	case c.err != nil:
		c.Why = "it could not be read"
		if refused, is := errors.AsType[mapwatch.TypeError](c.err); is {
			c.Why = refused.Why
		} else {
			c.ask("%v", c.err)
		}
	case wrongInner:
		c.Why = "inner maps of type " + c.shape.Type + " cannot be shared as one map"
	default:
		c.classifyBySamples()
	}
	return c
}

func (c *candidate) classifyBySamples() {
	c.judgement = sample.Judge(c.samples, subjectOf(c.Name, c.shape, c.codeRead, nil))
	c.Advice = c.judgement.Advice
	if c.judgement.Purpose == sample.Quota && c.judgement.Sure {
		c.proposeQuota()
	}
	life := c.samples.Life(c.Advice)
	c.Why, c.Shared = c.whyShared(life)
	if c.chosen {
		// The questions so far ask whether to share the map, which the user has decided.
		c.Shared = true
		c.Questions = nil
	}
	if c.Shared {
		c.askGaps(life)
		c.share(life)
		c.withholdHostKeyed()
	}
}

// share marks the map as shared, and proposes the options that do not depend on other maps.
func (c *candidate) share(life sample.Life) {
	c.Shared = true
	c.takeFields()
	c.proposePerCPU()
	c.proposeLifetime(life)
	c.withholdHarmful(life)
}

// whyShared reports whether a map holds state that hosts should share, and why. It adds a question
// for the user if the evidence is weak.
func (c *candidate) whyShared(life sample.Life) (why string, isState bool) {
	elements, changes := c.samples.Len()
	windows := c.Advice.HasKind(schema.Count)
	times := windows || c.Advice.HasKind(schema.Time)
	written := c.samples.IsState() && !c.shape.IsArray() // The code shows that programs write state to the map.
	showsNothing := elements == 0 && !times && !written
	isLongArray := c.shape.IsArray() && c.shape.MaxEntries > longArray
	onlyCounts := life.Counts && !times
	daemonInserts := life.Born > 0 && c.isFilledByDaemon()
	switch key, isOfHost := c.samples.HostKey(nil); {
	case c.Advice.HostKeys:
		return "its keys contain timestamps of this host", false
	case isOfHost:
		return key.Evidence(), false
	case c.judgement.Purpose == sample.TimedBans:
		return "timed bans: each element has its end", true
	case c.judgement.Purpose == sample.Quota && c.judgement.Sure:
		return "a quota: programs decide by a counter of each client", true
	case c.judgement.Purpose == sample.TokenBuckets && c.judgement.Sure:
		return "token buckets: each host keeps its own tokens", true
	case c.judgement.Purpose == sample.List && life.Counts:
		return "a list of bans: programs only count hits in it", true
	case showsNothing && isLongArray:
		c.ask("only the first %d elements of this array were read, and they were empty: share the map if your program keeps state in later elements", sample.MostWatched)
		return fmt.Sprintf("its first %d elements were empty", sample.MostWatched), false
	case showsNothing:
		c.ask("the map was empty: run this again while your program uses it")
		return "it was empty", false
	case c.shape.IsPerCPU() && onlyCounts && daemonInserts:
		c.countEverywhere()
		return "counters that a daemon creates for each session: programs count only in existing elements", true
	case c.shape.IsPerCPU() && onlyCounts:
		return ofEachCPU, false
	case onlyCounts && (c.shape.IsArray() || hintsAtStatistics(c.Name)):
		return "statistics", false
	case !times && sample.IsStatistics(c.Name):
		if !c.shape.IsArray() {
			c.ask("its name says that it has statistics. If your program decides by them, share it")
		}
		return "statistics, as its name says", false
	case windows:
		return "rate limits: its counters are reset in each window", true
	case times && elements == 0:
		return "state: programs keep times in it", true
	case times:
		return "state: its elements have times", true
	case life.Born+life.Gone > 0:
		return "state: elements were added or deleted", true
	case written:
		return "state: programs add elements to it, or change them", true
	case changes > 0 && len(c.samples.Uses) > 0:
		c.ask("programs only count in its elements, so these look like settings. If they are connections, bans or bindings of a daemon, run this again while some begin")
		return "settings, probably: programs only count in it", false
	case changes == 0:
		c.ask("no element changed during this run, so the map looks like settings. If it has connections, bans or bindings, run this again while some begin")
		return "settings, probably: nothing changed", false
	case c.shape.IsArray():
		c.ask("its numbers change in place. If one is the counter that allocates ports or addresses, share the map, or connections of two hosts get the same one")
		return "a few numbers that change in place", false
	case life.Counts:
		c.ask("it has nothing but counters: leave it out if they are statistics")
		return "clients or connections, with counters", true
	}
	return "state: elements change", true
}

// isFilledByDaemon reports whether the programs' code is known, and inserts no elements.
func (o *observation) isFilledByDaemon() bool { return len(o.samples.Uses) > 0 && !o.programsInsert() }

// countEverywhere changes the advised fields to counts, which are summed over all hosts, if the map
// supports that.
func (c *candidate) countEverywhere() {
	falls := sample.Does(c.samples.Uses, code.Subtracts)
	counts := slices.Clone(c.Advice.Fields)
	for i, f := range counts {
		counts[i].Field = schema.Field{Name: f.Name, Kind: schema.Count, Up: true}
		counts[i].Reason = "programs count there, so each host has the sum of all. " + notIfCleared
	}
	canSum := c.shape.Type == mapwatch.TypePerCPUHash || c.shape.Type == mapwatch.TypeLRUPerCPUHash
	if !c.samples.NoCounts && canSum && !falls && sample.Fits(c.samples, counts...) {
		c.Advice.Fields = counts
	}
}

// TargetIsID is the question that a proposal gets if its target has the form id:N. A caller that
// replaces such targets drops the question.
const TargetIsID = "a map's ID differs between hosts, and changes with each reboot: pin the map, and use the pin as the target"

// askGaps adds a question for each fact that the samples of a shared map leave open.
func (c *candidate) askGaps(life sample.Life) {
	if strings.HasPrefix(c.Target, "id:") {
		c.ask(TargetIsID)
	}
	c.Questions = append(c.Questions, c.Advice.Doubts...)
	if c.slow {
		c.ask("it is large, so it was read only a few times, and fields may be missing: run this again for longer (--for 2m)")
	}
	switch _, changes := c.samples.Len(); {
	case changes > 0 || life.Born+life.Gone > 0:
	case life.Refreshed:
		c.ask("no element was added, changed or deleted during this run, so links to other maps (keeps) may be missing: run suggest again while new clients connect, or with a longer --for")
	default:
		c.ask("no element was added, changed or deleted during this run, so counters may be missing: run suggest again while new clients connect, or with a longer --for")
	}
	if life.Changed > 0 && len(c.Advice.Fields) == 0 && len(c.samples.Uses) == 0 {
		c.ask(noFields)
	}
}

const noFields = "its elements change, and no byte was seen to be a time or a counter. If there is one, run this again for longer"

// setField adds a field to the proposal, and removes any field that conflicts with it.
func (c *candidate) setField(f sample.Advised) {
	conflicts := func(o sample.Advised) bool { return !sample.Fits(c.samples, o, f) }
	c.Advice.Fields = append(slices.DeleteFunc(slices.Clone(c.Advice.Fields), conflicts), f)
	c.Questions = slices.DeleteFunc(c.Questions, func(q string) bool { return q == noFields })
	c.takeFields()
}

func (c *candidate) proposePerCPU() {
	c.PerCPU = perCPUFor(c.samples, c.Advice)
	switch c.PerCPU {
	case option.PerCPUSame:
		c.explain("percpu", "apart from local fields, all CPUs had the same value, so the agent writes it to all CPUs")
	case option.PerCPUSum:
		c.explain("percpu", "each CPU counts a part")
	case option.PerCPUAny:
		c.explain("percpu", "CPUs have different values, and the value that changed last is right for all CPUs")
		c.ask("it is a per-CPU map. If your program adds up what its CPUs have, make these bytes count up, and write percpu: sum")
	}
}

// perCPUFor returns the value of the option percpu for a sampled map with the advised fields, or ""
// if the map is not per-CPU.
func perCPUFor(w *sample.Watched, a sample.Advice) option.PerCPU {
	switch {
	case w.CPUs == 0:
		return ""
	case a.HasKind(schema.Count):
		return option.PerCPUSum
	case w.SameOnAllCPUs(a) && !sample.Inserts(w.Uses): // An insert by a program writes only one CPU's value.
		return option.PerCPUSame
	}
	return option.PerCPUAny
}

// withholdHostKeyed withholds a map that the user has chosen, if its keys belong to one host.
func (c *candidate) withholdHostKeyed() {
	key, found := c.samples.HostKey(nil)
	if !found {
		return
	}
	c.withhold(key.Evidence())
	c.Advice.Fields = slices.DeleteFunc(slices.Clone(c.Advice.Fields), func(f sample.Advised) bool { return c.samples.IsMoot(f, nil) })
	c.takeFields()
	c.Questions = nil // No answer would make the keys valid on another host.
}

// askHostKeys warns of each map whose keys belong to one host, and that is shared or offered all the
// same: the user has chosen the map, or elements of a shared map refer to it.
func askHostKeys(all []*candidate) {
	for _, c := range all {
		if c.samples == nil || (!c.Shared && !c.Unconfirmed) {
			continue
		}
		if key, found := c.samples.HostKey(nil); found {
			c.ask("%s: %s", key.Evidence(), sample.HostKeyRemedy)
		}
	}
}

// IsScratch reports whether a map is scratch space for one packet: a small per-CPU array whose
// elements programs overwrite. A short value that programs increment and put into packets is taken
// for a per-CPU port counter instead.
func IsScratch(shape mapwatch.Shape, uses []code.Use) bool {
	const mostElements, longestCounter = 8, 16
	wraps := sample.Does(uses, code.GoesRound) || sample.Does(uses, code.GoesBetween)
	isShortCounter := shape.ValueBytes <= longestCounter && sample.Does(uses, code.Adds)
	reachesPacketsOrKeys := sample.Does(uses, code.Sends) || sample.Does(uses, code.MakesKeys)
	counter := wraps || (isShortCounter && reachesPacketsOrKeys)
	overwrites := slices.ContainsFunc(uses, func(u code.Use) bool { return !u.Key && (u.Does == code.StoresOther || u.Does == code.StoresNever) })
	isSmallPerCPUArray := shape.IsPerCPU() && shape.IsArray() && shape.MaxEntries <= mostElements
	return isSmallPerCPUArray && overwrites && !counter
}

// hintsAtStatistics reports whether a part of a name suggests statistics. It also matches "state",
// so it needs other evidence.
func hintsAtStatistics(name string) bool {
	name = strings.ToLower(name)
	return slices.ContainsFunc([]string{"stat", "metric", "debug", "trace", "histogram"}, func(part string) bool { return strings.Contains(name, part) })
}
