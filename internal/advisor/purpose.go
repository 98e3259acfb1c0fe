package advisor

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

func subjectOf(name string, shape mapwatch.Shape, codeRead bool, fields []schema.Field) sample.Subject {
	return sample.Subject{Name: name, Array: shape.IsArray(), Trie: shape.Type == mapwatch.TypeLPMTrie, CodeRead: codeRead, Fields: fields}
}

// Judge says what the sampled map is for. If codeRead is true, it uses the code that the latest call
// of Compare got.
func (s *Sampler) Judge(name string, shape mapwatch.Shape, codeRead bool) sample.Judgement {
	return sample.Judge(s.samples, subjectOf(name, shape, codeRead, s.fields))
}

// PurposeFinding returns the advice for a replicated map whose counters or tokens have no field. The
// finding has no severity, because it is a guess.
func (s *Sampler) PurposeFinding(j sample.Judgement, c option.MapConfig, shape mapwatch.Shape) (f status.Finding, has bool) {
	f, has = adviceFor(s.samples, shown(j), c, shape)
	f.Evidence = "map " + c.Name + ": " + f.Evidence
	return f, has
}

// shown returns a judgement without a rate limit that is only suspected in a map of connections.
// Many numbers in a connection look like tokens, and a finding stays until it is answered.
func shown(j sample.Judgement) sample.Judgement {
	if !j.Limit.Sure && j.Purpose == sample.Connections {
		j.Limit = sample.Limit{}
	}
	return j
}

const countsGetLost = "Without a field, hosts overwrite each other's counts, and counting can undo a delete"

// The warning about a ban that shares its value with a counter has these two parts.
const (
	liftable = " seems to be the end of a ban, beside the counter that leads to it. A packet on another host can rewrite the value, and so lift the ban"
	ownMap   = "no option prevents that, so let the program keep its bans in a map of their own"
)

// adviceFor returns the advice that follows from a judgement, for a reader who knows which map is
// meant. A rate limit comes before plain counters, which are named once the limit has its fields.
func adviceFor(w *sample.Watched, j sample.Judgement, c option.MapConfig, shape mapwatch.Shape) (f status.Finding, has bool) {
	f = status.Finding{Map: c.Name, Code: status.CodeQuestion}
	switch {
	case j.Limit.Purpose != sample.Connections:
		f.Evidence = j.Limit.Evidence()
	case len(j.Counters) == 1:
		f.Evidence = j.Counters[0] + " seems to be a counter. " + countsGetLost
	case len(j.Counters) > 1:
		f.Evidence = phrase.Some(j.Counters) + " seem to be counters. " + countsGetLost
	}
	if f.Evidence != "" {
		f.Remedy = reopen(w, shape, c, asProofs(sample.Guess(w, j))).question()
	}
	switch {
	case j.Ban != "" && f.Evidence == "":
		f.Evidence = j.Ban + liftable
		f.Remedy = ownMap
	case j.Ban != "":
		f.Remedy += ". " + j.Ban + liftable + ": " + ownMap
	}
	return f, f.Evidence != ""
}

// proposeQuota declares the counters of a quota as sums. In an LRU map they stay with each host until
// the user decides, because a daemon's reset looks like an eviction there, and would be undone.
func (c *candidate) proposeQuota() {
	isLRU := c.shape.Type == mapwatch.TypeLRUHash || c.shape.Type == mapwatch.TypeLRUPerCPUHash
	for _, name := range c.judgement.Counters {
		f := sample.Advised{Field: schema.Field{Name: name, Kind: schema.Count, Up: true}, Reason: "programs count there and decide by the number, as by a quota. " + notIfCleared}
		if isLRU || c.samples.NoCounts || !sample.Fits(c.samples, f) {
			f.Field = schema.Field{Name: name, Kind: schema.Local}
		}
		c.setField(f)
	}
}

// askPurposes tells the user what follows from the purpose of each shared map.
func askPurposes(all []*candidate) {
	for _, c := range all {
		if !c.Shared || c.samples == nil {
			continue
		}
		c.askBans()
		if c.judgement.Limit.Purpose != sample.Connections {
			c.askLimit()
		}
		c.askCounters()
	}
}

// askBans says why a map of timed bans has neither deletes nor idle-timeout.
func (c *candidate) askBans() {
	if c.judgement.Purpose != sample.TimedBans || c.Deletes != "" || c.IdleTimeout > 0 {
		return
	}
	const bans = "it looks like timed bans, so a delete on any host lifts a ban on all hosts, and a ban outlives the host that wrote it"
	if c.judgement.Sure {
		c.explain("fields", bans)
	} else {
		c.ask("%s. If it holds sessions that each host's cleanup deletes before their end, write 'deletes: newest'", bans)
	}
}

// askLimit adds the question about a rate limit, unless its fields settle everything.
func (c *candidate) askLimit() {
	j := c.judgement
	if j.Limit.Purpose == sample.Windows && j.Limit.Sure && j.Ban == "" {
		return
	}
	advice, _ := adviceFor(c.samples, j, c.MapConfig, c.shape)
	c.ask("in this map, %s", advice)
}

// askCounters tells the user of each counter that is not summed over all hosts. That is a question if
// the counter has no field, or if the map is for counting. Beside other state, a counter is usually
// a statistic, so there a comment suffices.
func (c *candidate) askCounters() {
	fields, _ := schema.ParseFields(c.Fields)
	open := func(fields []schema.Field) []string {
		return slices.DeleteFunc(sample.Counters(c.samples, fields), func(name string) bool { return c.judgement.Limit.Covers(c.samples, name) })
	}
	undeclared := open(fields)
	// askLocalLimits has asked about the counters that programs decide by.
	isStatistic := func(f schema.Field) bool { return isPlainLocal(f) && !sample.IsLimit(c.samples, f) }
	j := c.judgement
	j.Counters = open(slices.DeleteFunc(fields, isStatistic))
	if j.Limit.Purpose != sample.Connections { // askLimit has named the ban.
		j.Limit = sample.Limit{}
		j.Ban = ""
	}
	advice, has := adviceFor(c.samples, j, c.MapConfig, c.shape)
	isForCounting := j.Purpose == sample.Counting || j.Purpose == sample.Quota || j.Ban != ""
	switch {
	case !has:
	case len(undeclared) > 0 || isForCounting:
		c.ask("in this map, %s", advice)
	default:
		c.explain("fields", strings.TrimPrefix(c.Because["fields"]+". "+advice.String(), ". "))
	}
}
